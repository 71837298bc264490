"""The Maintenance service: alarms, status, checksums, snapshots, leader transfer and downgrade.

Source: etcd ``server/etcdserver/api/v3rpc/maintenance.go``.
"""

import asyncio
import hashlib
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, final

from google.protobuf.message import Message

from kvorum import ETCD_VERSION, errors
from kvorum.api.gate import Gate
from kvorum.api.v3.blocking_calls import BlockingCalls
from kvorum.api.v3.interceptors.request_checks import SNAPSHOT
from kvorum.api.v3.service import Methods, Responder, Writes, only_request, parse, parse_streamed
from kvorum.base import limits
from kvorum.cluster.leader_transfer import LeaderTransfer
from kvorum.cluster.membership import Cluster
from kvorum.errors import RESOURCE_EXHAUSTED, UNKNOWN, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.rpc_pb2 import (
    AlarmRequest,
    AlarmType,
    DefragmentRequest,
    DefragmentResponse,
    DowngradeInfo,
    DowngradeRequest,
    DowngradeResponse,
    HashKVRequest,
    HashKVResponse,
    HashRequest,
    HashResponse,
    MoveLeaderRequest,
    MoveLeaderResponse,
    SnapshotRequest,
    SnapshotResponse,
    StatusRequest,
    StatusResponse,
)
from kvorum.proto.wire import varint
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.position import MemberPosition
from kvorum.server.snapshots.transfer import SnapshotSource, TransferError
from kvorum.server.versions.downgrade import Downgrade
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import NONE, name_of
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import FILES_ARE_DELETED

BLOB_BYTES: Final = 32 * 1024
"""Data in one response of ``Maintenance.Snapshot`` (etcd ``v3rpc/maintenance.go``:
``snapshotSendBufferSize``)."""

_BLOB_TAG: Final = b"\x1a"
_ROOM_POLL_SECONDS: Final = 0.25
_SNAPSHOT_FAILED: Final = "failed to send a database snapshot to a client"
_KNOWN_ALARMS: Final = (None, "3.0.0", "3.4.0", "3.5.0")
"""Cluster versions with members of etcd 3.5, which panic at an alarm of an unknown type, at every start.

The first two are those of a new cluster until all members have answered.
"""


@final
class _Download:
    """A Snapshot call, and how fast its client reads."""

    def __init__(self, call: StreamCall) -> None:
        self.call: Final = call
        self.sent_bytes = 0
        self._started: Final = asyncio.get_running_loop().time()

    def is_slow(self) -> bool:
        """Return whether the download may be ended in favour of another one."""
        seconds = asyncio.get_running_loop().time() - self._started - limits.PEER_SNAPSHOT_TRIAL_SECONDS
        return 0 <= seconds * limits.PEER_SNAPSHOT_BYTES_PER_SECOND >= self.sent_bytes


@final
@dataclass(kw_only=True, eq=False)
class StatusService:
    gate: Gate
    responder: Responder
    writes: Writes
    cluster: Cluster
    position: MemberPosition

    def install(self, server: Methods) -> None:
        server.unary("/etcdserverpb.Maintenance/Alarm", self.alarm)
        server.unary("/etcdserverpb.Maintenance/Status", self.status)

    def alarm(self, call: UnaryCall, body: bytes) -> None:
        """List, raise or disarm alarms. Changes need root. As in etcd, even a list goes through the log."""
        request = parse(AlarmRequest, body)
        if request.action != AlarmRequest.AlarmAction.GET and self.gate.users.enabled:
            self.gate.check_root(call)
        is_new = request.action == AlarmRequest.AlarmAction.ACTIVATE
        if is_new and len(self.writes.quota.alarms) >= limits.MAX_ALARMS:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        if is_new and request.alarm not in AlarmType.values() and self.cluster.version in _KNOWN_ALARMS:
            raise errors.ERR_NOT_CAPABLE
        if is_new and request.alarm == AlarmType.NONE:  # only members of etcd 3.4 would store it
            request.action = AlarmRequest.AlarmAction.DEACTIVATE
        self.writes.propose(call, request_numbers.ALARM, request)

    def status(self, call: UnaryCall, body: bytes) -> None:
        """Return version, leader, Raft's indexes, sizes and errors, as this member knows them."""
        parse(StatusRequest, body)
        position, quota, cluster = self.position, self.writes.quota, self.cluster
        leader, term = position.leader_and_term
        response = StatusResponse(
            version=ETCD_VERSION,
            leader=leader,
            raftIndex=position.committed_index,
            raftAppliedIndex=position.applied_index,
            raftTerm=term,
            dbSize=quota.size_bytes,
            dbSizeInUse=quota.in_use_bytes,
            isLearner=cluster.is_learner,
            storageVersion=cluster.storage_version,
            dbSizeQuota=quota.limit_bytes or -1,
            downgradeInfo=DowngradeInfo(
                enabled=cluster.downgrade_target is not None, targetVersion=cluster.downgrade_target or ""
            ),
        )
        if not position.integrity.may_acknowledge:
            response.errors.append(FILES_ARE_DELETED)
        if not leader:
            response.errors.append("etcdserver: no leader")
        response.errors.extend(
            f"memberID:{raised.memberID} alarm:{name_of(raised.alarm)}" for raised in quota.alarms.of(NONE)
        )
        self.responder.reply(call, self.responder.revision, response.SerializeToString())


@final
@dataclass(kw_only=True, eq=False)
class MaintenanceService:
    gate: Gate
    responder: Responder
    cluster: Cluster
    background_jobs: BackgroundJobs
    downgrades: Downgrade
    blocking_calls: BlockingCalls
    log: Logger
    leader_transfer: LeaderTransfer | None
    snapshots: SnapshotSource | None
    _downloads: list[_Download] = field(default_factory=list)

    def install(self, server: Methods) -> None:
        self._add_task(server, "Defragment", DefragmentRequest, self.defragment)
        self._add_task(server, "Hash", HashRequest, self.hash)
        self._add_task(server, "HashKV", HashKVRequest, self.hash_kv)
        server.unary("/etcdserverpb.Maintenance/Downgrade", self.downgrade)
        if self.snapshots is not None:
            server.stream(SNAPSHOT, partial(self.snapshot, self.snapshots), "server_stream")
        if self.leader_transfer is not None:
            move_leader = partial(self.move_leader, self.leader_transfer)
            self._add_task(server, "MoveLeader", MoveLeaderRequest, move_leader)

    def _add_task[M: Message](
        self,
        server: Methods,
        name: str,
        kind: type[M],
        answer: Callable[[UnaryCall, M], Coroutine[Any, Any, bytes]],
    ) -> None:
        def start(call: UnaryCall, body: bytes) -> None:
            self.blocking_calls.start(call, answer(call, parse(kind, body)), result_of=asyncio.Task.result)

        server.unary(f"/etcdserverpb.Maintenance/{name}", start)

    async def defragment(self, call: UnaryCall, request: DefragmentRequest) -> bytes:
        """Free the unused pages of this member's database. The response has no header, as in etcd."""
        await self.background_jobs.defragmenter.run()
        return DefragmentResponse().SerializeToString()

    async def hash(self, call: UnaryCall, request: HashRequest) -> bytes:
        """Return a checksum of the whole backend. Only members of the same implementation can be compared."""
        revision = self.responder.revision
        response = HashResponse(hash=await self.background_jobs.hashes.hash_backend(call.connection))
        return self.responder.header(revision) + response.SerializeToString()

    async def hash_kv(self, call: UnaryCall, request: HashKVRequest) -> bytes:
        """Return a checksum of all keys up to a revision. It is equal on all healthy members."""
        result = await self.background_jobs.hashes.hash_kv(request.revision, call.connection)
        response = HashKVResponse(
            hash=result.hash, compact_revision=result.compact_revision, hash_revision=result.hash_revision
        )
        return self.responder.header(result.revision) + response.SerializeToString()

    async def snapshot(self, snapshots: SnapshotSource, call: StreamCall) -> None:
        """Send the database as a bbolt file, followed by its SHA-256 in the last blob, as etcd does."""
        parse_streamed(SnapshotRequest, await only_request(call))
        while snapshots.is_full:
            await self._make_room()
        self.gate.check_root(call)  # the client may have sent its request long after it opened the stream
        try:
            outgoing = await snapshots.open()
        except (OSError, TransferError) as error:
            self.log.warn(_SNAPSHOT_FAILED, error=error, client=call.peer)
            raise EtcdError(UNKNOWN, str(error)) from None
        download = _Download(call)
        self._downloads.append(download)
        tail = SnapshotResponse(version=self.cluster.storage_version).SerializeToString()
        try:
            digest = hashlib.sha256()
            remaining = outgoing.size
            async for piece in outgoing.pieces():
                digest.update(piece)
                messages, view = [], memoryview(piece)
                for at in range(0, len(piece), BLOB_BYTES):
                    blob = view[at : at + BLOB_BYTES]
                    remaining -= len(blob)
                    head = SnapshotResponse(remaining_bytes=remaining).SerializeToString()
                    # Protobuf would copy the blob three times.
                    messages.append(b"".join((head, _BLOB_TAG, varint(len(blob)), blob, tail)))
                while not call.write_batch(messages):
                    await call.drained()
                download.sent_bytes += len(piece)
            await call.write(SnapshotResponse(blob=digest.digest()).SerializeToString() + tail)
        except OSError as error:
            self.log.warn(_SNAPSHOT_FAILED, error=error, client=call.peer)
            raise EtcdError(UNKNOWN, str(error)) from None
        finally:
            self._downloads.remove(download)
            outgoing.close()

    async def _make_room(self) -> None:
        """End the oldest download whose client reads too slowly, if there is one, and wait for a moment."""
        slow = next((download.call for download in self._downloads if download.is_slow()), None)
        if slow is not None:
            slow.close(RESOURCE_EXHAUSTED, "etcdserver: the snapshot was read too slowly")
        await asyncio.sleep(_ROOM_POLL_SECONDS)

    async def move_leader(
        self, leader_transfer: LeaderTransfer, call: UnaryCall, request: MoveLeaderRequest
    ) -> bytes:
        """Transfer leadership. Answers when the other member leads, without a header, as in etcd."""
        await leader_transfer.move_leader(request.targetID)
        return MoveLeaderResponse().SerializeToString()

    def downgrade(self, call: UnaryCall, body: bytes) -> None:
        """Validate, enable or cancel a downgrade of the cluster."""
        request = parse(DowngradeRequest, body)
        action, actions = request.action, DowngradeRequest.DowngradeAction
        # Only short versions are valid. While a call waits for a leader, it must not keep a long text.
        target = "" if action == actions.CANCEL else request.version

        async def answer() -> bytes:
            if action == actions.VALIDATE:
                version = await self.downgrades.validate(target)
            elif action == actions.ENABLE:
                version = await self.downgrades.enable(target)
            elif action == actions.CANCEL:
                version = await self.downgrades.cancel()
            else:
                raise EtcdError(UNKNOWN, "etcdserver: unknown method")
            header = self.responder.header(self.responder.revision)
            return header + DowngradeResponse(version=version).SerializeToString()

        self.blocking_calls.start(call, answer(), result_of=asyncio.Task.result)
