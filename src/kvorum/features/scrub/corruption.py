"""Compares the keys of all members, and raises the alarm CORRUPT for a member whose keys are different.

There are three checks:

- ``check_before_start``: a member with data compares itself with the others before it serves clients. It does
  not start if it differs. (Feature gate ``InitialCorruptCheck``.)
- ``check_now``: the leader compares all members at its current revision. (``--corrupt-check-time``.)
- ``check_compactions``: the leader compares the hashes that all members stored at the last compactions. This
  costs little. (Feature gate ``CompactHashCheck``.)

While the alarm is active, no member applies operations on keys (``state/apply/alarms.py``). So the alarm must
have no other cause than damaged data. Two hashes are comparable only if both members have compacted at the
same revision. ``storage/mvcc/maintenance/hash.py`` lists the other exceptions, and ``hashes.py`` the
releases of etcd that report a wrong hash. Source: etcd ``server/etcdserver/corrupt.go``.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import closing
from typing import Final, final

from kvorum.base.duration import Duration
from kvorum.errors import EtcdError
from kvorum.features.scrub.hashes import HashRequests, Vote, without_wrong_hashes
from kvorum.proto.rpc_pb2 import AlarmRequest, AlarmType
from kvorum.runtime.timers import pause
from kvorum.server.damage import CorruptionError
from kvorum.server.maintenance.peer_hashes import (
    COMPACTED,
    FUTURE_REVISION,
    OTHER_CLUSTER,
    NoHash,
    PeerHash,
    PeerHashes,
    PeerRequests,
)
from kvorum.server.maintenance.precedence import ATTEMPTS
from kvorum.server.node import Node
from kvorum.state import request_numbers
from kvorum.storage.mvcc.maintenance.hash import HashKvJob, HashKvResult
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger, hex_id

_NO_HASH: Final = {
    FUTURE_REVISION: "cannot fetch hash from slow remote peer",
    COMPACTED: "cannot fetch hash from remote peer; local member is behind",
    OTHER_CLUSTER: "cluster ID mismatch",
}
_LASTING_FAILURES: Final = 2
"""So many incomplete checks in a row are a problem. A single one may meet a restart."""
_SLOWER_FACTOR: Final = 10
"""How much longer than the leader a member may take for its hash, which may wait for other hashes."""
WHOLE_CLUSTER: Final = 0
"""The member ID of the alarm if there is no majority with equal data."""


def find_corrupt(hashes: Mapping[int, int], members: Collection[int]) -> list[int]:
    """Return the IDs in ``hashes`` that a majority outvotes, or WHOLE_CLUSTER if they differ without one.

    As in etcd, all ``members`` vote, including learners.
    """
    vote = Vote(hashes, members)
    if len(vote.groups) < 2:
        return []
    return [one for one in hashes if one not in vote.majority] if vote.majority else [WHOLE_CLUSTER]


@final
class CorruptionChecks:
    def __init__(self, node: Node, client: PeerRequests, log: Logger, *, timeout_seconds: float) -> None:
        self._node: Final = node
        self._position: Final = node.position
        self._cluster: Final = node.cluster
        self._store: Final = node.store
        self._timers: Final = node.timers
        self._client: Final = client
        self._log: Final = log
        self._timeout: Final = Duration.from_seconds(timeout_seconds)
        self._peers: Final = PeerHashes(client, self._cluster.id, log, timeout_seconds=timeout_seconds)
        self._local: Final = {"local-member-id": hex_id(self._position.member_id)}
        self._checked_revision = 0
        """The last compaction whose hash was equal on all members."""

    async def run_periodically(self, interval: Duration) -> None:
        """Call ``check_now`` at each interval while this member leads, until cancelled."""
        self._log.info("enabled corruption checking", self._local, interval=interval)
        await self._run(interval, self.check_now, "corruption-check")

    async def run_after_compactions(self, interval: Duration) -> None:
        """Call ``check_compactions`` at each interval while this member leads, until cancelled."""
        await self._run(interval, self.check_compactions, "compaction-hash-check")

    async def _run(self, interval: Duration, check: Callable[[], Awaitable[list[NoHash]]], kind: str) -> None:
        failures = 0
        while True:
            await pause(self._timers, interval.seconds)
            try:
                missing = await check() if self._position.is_leader else []
                cause = "; ".join(f"no hash from {one.member.name}: {one.reason}" for one in missing)
            except EtcdError as error:
                self._log.warn("failed to check hash KV", error=error)
                cause = error.message
            failures = failures + 1 if cause else 0
            self._node.problems.update(kind, cause if failures >= _LASTING_FAILURES else "")

    async def _hash(self) -> HashKvResult:
        return await self._node.background_jobs.hashes.hash_kv(0)

    def _by_member(self, own: HashKvResult, peers: Sequence[PeerHash]) -> dict[int, int]:
        return {self._position.member_id: own.hash} | {peer.member.id: peer.hash for peer in peers}

    def _member_ids(self, asked: Sequence[PeerHash | NoHash]) -> list[int]:
        """Return the cluster as it was when it was asked, since members may have left."""
        return [self._position.member_id, *(peer.member.id for peer in asked)]

    def _raise_alarm(self, member_id: int) -> None:
        """Raise the alarm for a member, without waiting for its entry to be applied. Raises EtcdError."""
        alarm = AlarmRequest(
            action=AlarmRequest.AlarmAction.ACTIVATE, memberID=member_id, alarm=AlarmType.CORRUPT
        )
        self._node.proposer.propose(request_numbers.ALARM, alarm.SerializeToString(), lambda _result: None)

    # --- before the start -----------------------------------------------------------------------------------

    async def check_before_start(self) -> None:
        """Compare this member with those that answer.

        Raises:
            CorruptionError: a member that has compacted at the same revision has other keys.
            EtcdError: this member has no hash.
        """
        log, local = self._log, self._local
        log.info("starting initial corruption check", local, timeout=self._timeout)
        own = await self._hash()
        differs = False
        for peer in await self._peers.ask(self._cluster.others(), own.hash_revision):
            fields = {
                **local,
                "local-member-revision": own.hash_revision,
                "local-member-compact-revision": own.compact_revision,
                "local-member-hash": own.hash,
                "remote-peer-id": hex_id(peer.member.id),
                "remote-peer-endpoints": list(peer.member.peer_urls),
            }
            if isinstance(peer, NoHash):
                if peer.reason in _NO_HASH:
                    log.warn(_NO_HASH[peer.reason], fields, error=peer.reason)
                continue
            fields |= {
                "remote-peer-revision": peer.revision,
                "remote-peer-compact-revision": peer.compact_revision,
                "remote-peer-hash": peer.hash,
            }
            if _differ(own, peer):
                differs = True
                log.warn("found different hash values from remote peer", fields)
            elif peer.compact_revision != own.compact_revision:
                log.warn("found different compact revision values from remote peer", fields)
        if differs:
            raise CorruptionError(f"{hex_id(self._position.member_id)} found data inconsistency with peers")
        log.info("initial corruption checking passed; no corruption", local)

    # --- periodically -------------------------------------------------------------------------------------

    async def check_now(self) -> list[NoHash]:
        """Compare all members at this member's revision, and raise the alarm for those that differ.

        If there is no majority with equal keys, a follower gets the alarm, as in etcd.

        Returns:
            The members that have sent no hash.

        Raises:
            EtcdError: there is no leader, or the member stops.
        """
        log = self._log
        own, asked = await self._hash_everywhere()
        answers = [peer for peer in asked if isinstance(peer, PeerHash)]
        await self._node.reader.linearizable_read()
        # This member has now applied everything that the others had applied when they answered.
        corrupt = [peer.member.id for peer in answers if self._is_ahead(peer)]
        if (self._store.revision, self._store.compact_revision) == (own.hash_revision, own.compact_revision):
            again = await self._hash()
            if again[1:] == own[1:] and again.hash != own.hash:
                fields = {"revision": own.hash_revision, "hash-1": own.hash, "hash-2": again.hash}
                log.warn("found hash mismatch", fields)
                corrupt.append(self._position.member_id)
        different = [peer for peer in answers if _differ(own, peer)]
        for peer in different:
            log.warn(
                "same compact revision then hashes must match",
                {
                    "leader-compact-revision": own.compact_revision,
                    "leader-hash": own.hash,
                    "follower-compact-revision": peer.compact_revision,
                    "follower-hash": peer.hash,
                    "follower-peer-id": hex_id(peer.member.id),
                },
            )
        if different:
            comparable = [peer for peer in answers if peer.compact_revision == own.compact_revision]
            found = find_corrupt(self._by_member(own, comparable), self._member_ids(asked))
            corrupt += [different[0].member.id] if found == [WHOLE_CLUSTER] else found
        for member_id in dict.fromkeys(corrupt):
            self._raise_alarm(member_id)
        log.info("finished peer corruption check", {"number-of-peers-checked": len(answers)})
        return [peer for peer in asked if isinstance(peer, NoHash)]

    async def _hash_everywhere(self) -> tuple[HashKvResult, list[PeerHash | NoHash]]:
        """Return the hashes of all members. Begin again if a compaction has come between them."""
        timers = self._timers
        began = timers.time()
        own = await self._hash()
        seconds = self._timeout.seconds + _SLOWER_FACTOR * (timers.time() - began)
        peers = PeerHashes(self._client, self._cluster.id, self._log, timeout_seconds=seconds)
        with closing(HashRequests[PeerHash | NoHash]()) as requests:

            def ask_others(revision: int) -> None:
                requests.send(
                    self._cluster.others(), lambda one: peers.ask_when_applied(one, revision, timers)
                )

            def hash_at_once(store: Store) -> HashKvJob:
                """Ask when this member's hash begins, because it may never fit between two compactions."""
                ask_others(store.revision)
                return store.hash_kv_job()

            ask_others(own.hash_revision)
            asked = await requests.responses()
            for _ in range(ATTEMPTS - 1):
                if not any(self._has_compacted_since(own, peer) for peer in asked):
                    break
                own = await self._node.background_jobs.hashes.run(hash_at_once)
                asked = await requests.responses()
        reason = "a compaction has come between the hashes at each attempt"
        return own, [
            NoHash(one.member, reason) if self._has_compacted_since(own, one) else one for one in asked
        ]

    def _has_compacted_since(self, own: HashKvResult, peer: PeerHash | NoHash) -> bool:
        if isinstance(peer, NoHash):
            return peer.reason == COMPACTED and own.compact_revision < self._store.compact_revision
        return own.compact_revision < peer.compact_revision <= self._store.compact_revision

    def _is_ahead(self, peer: PeerHash) -> bool:
        """Return whether a follower had revisions or compactions that this leader does not have even now."""
        revision, compact_revision = self._store.revision, self._store.compact_revision
        follower = {"follower-peer-id": hex_id(peer.member.id)}
        if peer.revision > revision:
            self._log.warn(
                "revision from follower must be less than or equal to leader's",
                {"leader-revision": revision, "follower-revision": peer.revision, **follower},
            )
            return True
        if peer.compact_revision > compact_revision:
            revisions = {
                "leader-compact-revision": compact_revision,
                "follower-compact-revision": peer.compact_revision,
            }
            self._log.warn(
                "compact revision from follower must be less than or equal to leader's",
                {**revisions, **follower},
            )
            return True
        return False

    # --- after compactions --------------------------------------------------------------------------------

    async def check_compactions(self) -> list[NoHash]:
        """Compare the hashes of the last compactions, the newest first, until all members have the same one.

        A member has no hash of a compaction that it has not finished, or that happened before its start. Then
        the compaction before it is compared as well.

        Returns:
            The members that have sent no hash for another reason than these.

        Raises:
            EtcdError: an alarm cannot be proposed.
        """
        log = self._log
        log.info("starting compact hash check", self._local, timeout=self._timeout)
        hashes = self._store.compactions.hashes
        unchecked = sorted((at for at in hashes if at > self._checked_revision), reverse=True)
        compared = 0
        silent: dict[int, NoHash] = {}
        for revision in unchecked:
            own = hashes.get(revision)
            members = self._cluster.others()
            if own is None or not own.is_comparable or not members:
                continue
            compared += 1
            peers = await self._peers.ask(members, revision)
            for peer in peers:
                if isinstance(peer, NoHash) and peer.reason not in (COMPACTED, FUTURE_REVISION):
                    silent[peer.member.id] = peer
            if await self._check_compaction(own, revision, peers):
                break
        log.info("finished compaction hash check", {"number-of-hashes-checked": compared})
        return list(silent.values())

    async def _check_compaction(
        self, own: HashKvResult, revision: int, peers: Sequence[PeerHash | NoHash]
    ) -> bool:
        """Compare the hash of one compaction. Returns whether older ones need no comparison."""
        log = self._log
        leader = {
            "leader-id": hex_id(self._position.member_id),
            "leader-revision": revision,
            "leader-compact-revision": own.compact_revision,
            "leader-hash": own.hash,
        }
        comparable: list[PeerHash] = []
        for peer in peers:
            if isinstance(peer, PeerHash) and peer.compact_revision == own.compact_revision:
                comparable.append(peer)
                continue
            reason = (
                f"the peer's CompactRevision {peer.compact_revision} doesn't match leader's CompactRevision"
                f" {own.compact_revision}"
                if isinstance(peer, PeerHash)
                else "no response"
            )
            fields = {"leader-id": leader["leader-id"], "peer-id": hex_id(peer.member.id), "reason": reason}
            log.warn("Skipped peer's hash", {"number-of-peers": len(peers), **fields})
        comparable = await without_wrong_hashes(own.hash, comparable, self._client, log)
        hashes = self._by_member(own, comparable)
        corrupt = find_corrupt(hashes, self._member_ids(peers))
        for member_id in corrupt:
            self._raise_alarm(member_id)
            ids = {"peer-ids": hex_id(member_id), "peer-hash": hashes.get(member_id)}
            log.error("Detected compaction hash mismatch", {**leader, **ids})
        counts = {"number-of-peers-checked": len(comparable), "revision": revision}
        if corrupt:
            return True
        if len(comparable) < len(peers):
            log.warn("skipped revision in compaction hash check; was not able to check all peers", counts)
            return False
        log.info("successfully checked hash on whole cluster", counts)
        self._checked_revision = max(self._checked_revision, revision)
        return True


def _differ(own: HashKvResult, peer: PeerHash) -> bool:
    """Return whether two members that should have the same hash have different ones."""
    return own.is_comparable and peer.compact_revision == own.compact_revision and peer.hash != own.hash
