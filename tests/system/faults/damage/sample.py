"""The directories that the trials damage, and all that a client sees of them."""

import random
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPException
from pathlib import Path

import grpc

from kvorum.proto import rpc_pb2 as pb
from kvorum.storage.mvcc.backend import has_unsynced_commits
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.clients.v2_keys import v2_get, v2_set
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.tools.utl.repair.conftest import copy, database_of, purge_log

FLAGS = (
    "--enable-v2",
    "--bcrypt-cost=4",
    "--snapshot-count=150",
    "--heartbeat-interval=10",
    "--election-timeout=100",
)
PASSWORD = "secret"


class RefusedError(Exception):
    """A request has failed."""


class Session:
    """A client that does not wait for a member which has ended. Its methods raise RefusedError."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self._client = Client(member.endpoint, 60, wait_for_ready=False)
        self._metadata = []
        self.token = ""

    def close(self) -> None:
        self._client.close()

    def set_timeout(self, seconds: float) -> None:
        """Limit the wait for each later request."""
        self._client.timeout_seconds = seconds

    def call(self, method: str, message: str = "", **fields):
        """Call ``Service/Method``. ``message`` begins the names of its messages, if the method does not."""
        name = message or method.partition("/")[2]
        request, response = getattr(pb, f"{name}Request")(**fields), getattr(pb, f"{name}Response")
        try:
            return self._client.call(f"etcdserverpb.{method}", request, response, self._metadata)
        except grpc.RpcError as error:
            raise RefusedError(error.details()) from None

    def stream(self, method: str, request, response) -> Iterator:
        stub = self._client.channel.unary_stream(f"/etcdserverpb.{method}", None, response.FromString)
        call = stub(
            request.SerializeToString(), timeout=self._client.timeout_seconds, metadata=self._metadata
        )
        try:
            yield from call
        except grpc.RpcError as error:
            raise RefusedError(error.details()) from None
        finally:
            call.cancel()

    def auth(self, method: str, **fields):
        return self.call(f"Auth/{method}", f"Auth{method}", **fields)

    def log_in(self, password: str = PASSWORD) -> None:
        self.token = self.call("Auth/Authenticate", name="root", password=password).token
        self._metadata = [("token", self.token)]

    def put(self, key: bytes, value: bytes, **fields) -> int:
        return self.call("KV/Put", key=key, value=value, **fields).header.revision

    def commit(self) -> None:
        self.call("Maintenance/Hash")

    def keys(self, prefix: bytes, **fields) -> dict:
        found = self.call("KV/Range", key=prefix + b"/", range_end=prefix + b"0", **fields)
        assert found.count == len(found.kvs), "a wrong count"
        return {kv.key: kv for kv in found.kvs}

    def events(self, first: int, last: int) -> Iterator:
        watch = pb.WatchCreateRequest(
            key=b"\0", range_end=b"\0", start_revision=first, prev_kv=first % 2 == 1
        )
        for response in self.stream("Watch/Watch", pb.WatchRequest(create_request=watch), pb.WatchResponse):
            if response.canceled:
                raise RefusedError(response.cancel_reason)
            yield from (event for event in response.events if event.kv.mod_revision <= last)
            if response.events and response.events[-1].kv.mod_revision >= last:
                return

    def leases(self) -> dict:
        ids = [lease.ID for lease in self.call("Lease/LeaseLeases").leases]
        return {one: self.call("Lease/LeaseTimeToLive", ID=one).grantedTTL for one in ids}

    def users(self) -> dict:
        return {one.encode(): [*self.auth("UserGet", name=one).roles] for one in self.auth("UserList").users}

    def roles(self) -> dict:
        return {one.encode(): [*self.auth("RoleGet", role=one).perm] for one in self.auth("RoleList").roles}

    def v2(self) -> dict:
        try:
            folder = v2_get(self.member, "/v2", self._client.timeout_seconds, self.token) or {}
            return {node["key"]: node for node in folder.get("nodes", ())}
        except (AssertionError, OSError, HTTPException) as error:
            raise RefusedError(str(error)) from None

    def members(self) -> dict:
        found = self.call("Cluster/MemberList")
        return {one.ID: (found.header.cluster_id, *one.peerURLs) for one in found.members}

    def observe(self, history: range) -> tuple[dict, dict]:
        """Return the answers and the errors by name. A watch may have both."""
        views = {name: getattr(self, name) for name in ("leases", "users", "roles", "v2", "members")}
        views |= {"keys": partial(self.keys, b"key"), "keys last": partial(self.keys, b"last")}
        seen, errors = {}, {}
        for revision in history[:: len(history) // 2 | 1]:
            name = f"watch {revision + 1}"
            views = {
                name: partial(seen.setdefault(name, []).extend, self.events(revision + 1, history.stop)),
                **views,
            }
            views[f"old {revision}"] = partial(
                self.keys, b"key", revision=revision, sort_target="VALUE", limit=999
            )
            views["hash"] = lambda: self.call("Maintenance/HashKV", revision=history.stop).hash
        for name, view in views.items():
            try:
                seen.setdefault(name, view())
            except RefusedError as error:
                errors[name] = str(error)
        return seen, errors


@dataclass(frozen=True)
class Sample:
    """The directories of one member, whose log is whole or purged."""

    stopped: Path
    killed: Path
    """The keys "last/" are only in its log."""
    killed_after_commit: Path
    backup: Path
    earlier: list[bytes]
    """Versions of the database, whose pages a lost write may leave."""
    history: range
    truth: dict


def save_backup(session: Session, path: Path) -> Path:
    pieces = session.stream("Maintenance/Snapshot", pb.SnapshotRequest(), pb.SnapshotResponse)
    path.write_bytes(b"".join(piece.blob for piece in pieces))
    return path


def _write(session: Session, dice: random.Random, phase: int) -> int:
    session.call("Lease/LeaseGrant", ID=phase + 1, TTL=100_000 + phase)
    name = f"name{phase % 3}"
    with suppress(RefusedError):  # they exist
        session.auth("RoleAdd", name=name)
        session.auth("UserAdd", name=name, password=PASSWORD)
    session.auth("RoleGrantPermission", name=name, perm={"key": b"%d" % phase})
    if phase in (3, 4):
        session.auth("UserRevokeRole", name=name, role=name)
    else:
        session.auth("UserGrantRole", user=name, role=name)
    for _ in range(60):
        kind, keys = (
            dice.random(),
            [b"key/%d" % one for one in dice.sample(range(150), dice.randrange(2, 20))],
        )
        if kind < 0.6:
            session.put(keys[0], dice.randbytes(9000 if kind < 0.02 else dice.randrange(300)))
        elif kind < 0.7:
            session.call("KV/DeleteRange", key=keys[0])
        elif kind < 0.8:
            session.call("KV/Txn", success=[op_put(key, dice.randbytes(90)) for key in keys])
        else:
            v2_set(session.member, f"/v2/{dice.randrange(50)}", session.token, value=dice.randbytes(60).hex())
    revision = session.put(b"key/leased%d" % phase, b"", lease=phase + 1)
    session.commit()
    return revision


def build(work: Path, seed: int) -> list[Sample]:
    """Return a sample with the whole log, and one with a purged log."""
    dice, earlier, revisions = random.Random(seed), [], []
    with Member(process.kvorum(), work / "whole", flags=FLAGS) as member:
        session = Session(member)
        session.auth("UserAdd", name="root", password=PASSWORD)
        session.auth("UserGrantRole", user="root", role="root")
        session.call("Auth/AuthEnable")
        session.log_in()
        for phase in range(6):
            revisions.append(_write(session, dice, phase))
            earlier.append(database_of(member.data_dir).read_bytes())
            if phase == 3:
                session.call("KV/Compact", "Compaction", revision=revisions[2], physical=True)
        backup = save_backup(session, work / "backup")
        session.close()
    purge_log(copy(work / "whole", work / "purged"))
    history = range(revisions[2], revisions[-1])
    return [_finish(work / name, backup, earlier, history) for name in ("whole", "purged")]


def _finish(root: Path, backup: Path, earlier: list[bytes], history: range) -> Sample:
    with Member(process.kvorum(), root, flags=(*FLAGS, "--backend-batch-interval=1h")) as member:
        session = Session(member)
        session.log_in()
        for number in range(5):
            session.put(b"last/%d" % number, b"acknowledged")
        truth, errors = session.observe(history)
        assert not errors, errors
        member.pause()
        killed = copy(root, root.with_name(f"{root.name}-killed"))
        member.resume()
        session.commit()
        session.close()
        wait_until(lambda: not has_unsynced_commits(str(database_of(root))), "the sync of the database")
        member.pause()
        killed_after_commit = copy(root, root.with_name(f"{root.name}-committed"))
    return Sample(root, killed, killed_after_commit, backup, earlier, history, truth)
