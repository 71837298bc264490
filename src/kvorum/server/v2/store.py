"""The v2 store for the API: proposals, reads, watches, and the expiry of keys.

Writes go through Raft like every other request (InternalRaftRequest field 2). They are answered with the
event that applying them created. A read with ``quorum`` uses ReadIndex instead of its own log entry, which is
as linearizable as etcd's QGET, but cheaper. The leader proposes the expiry of keys: the entry contains the
time, so that all members remove the same keys (etcd ``server.go``: ``sync``).

Members of etcd 3.6 panic at v2 requests, and those of 3.7 ignore them. While such a member is in the cluster,
nothing is written to the v2 store. A snapshot from such a member contains no v2 tree. The member that
installs it refuses all requests for v2 keys until it has got the tree from another member
(``server/v2/recovery.py``). The first write after such a member, after a snapshot and after a start waits
until the members have compared their indexes (``server/v2/agreement.py``).
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol, final

from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.base.tables import BackendTables
from kvorum.cluster.membership import Cluster
from kvorum.cluster.v2 import V2Members, is_rebuilt
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, UNAVAILABLE, EtcdError
from kvorum.runtime import garbage
from kvorum.runtime.callbacks import settle
from kvorum.runtime.memory import Pool
from kvorum.server.integrity import WRONG_DATA
from kvorum.server.proposer import Proposer
from kvorum.server.reads.reader import Reader
from kvorum.server.timed_out import TimedOutProposals, is_timeout
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.state.apply.v2 import V2Applier, is_taken_for_attributes
from kvorum.storage.v2.errors import INVALID_FIELD, RAFT_INTERNAL, V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.hub import V2Watcher
from kvorum.storage.v2.listing import is_long, list_in_steps
from kvorum.storage.v2.node import growth_of
from kvorum.storage.v2.request import V2Request
from kvorum.storage.v2.store import LoadedTree, V2Store
from kvorum.telemetry.logging import hex_id

V2_SYNC_SECONDS: Final = 0.5
"""How often the leader looks for expired v2 keys (etcd ``server.go``: ``SyncTicker``)."""
V2_USERS_RESERVE_BYTES: Final = 32 * 1024 * 1024
"""More room for users and roles, so that root can revoke the permission of a client that has filled it."""
V2_HOLD_SECONDS: Final = 30.0
"""How long a member refuses v2 writes after another one has asked for its tree. A copy is only usable if
nothing changes until it is in place. Needed only after the last member of etcd 3.6 or later has left."""

type Outcome = V2Event | V2Error | EtcdError
"""The result of a request: an event, the store's error, or the cluster's (etcd answers that with 300)."""

type Done = Callable[[Outcome], None]

LACKS_WRITES: Final = "this member has missed v2 writes and waits for the v2 tree of another member"
"""The cause of the error while this member's tree is not complete."""
HAS_FAILED: Final = "this member has failed and is stopping"
"""The cause of the error after a failure, which may have left a part of a write in the tree."""
REGISTRY: Final = "/_etcd/registry"
"""The directory of the discovery service's tokens."""
_IN_REGISTRY: Final = f"/1{REGISTRY}/"
FULL: Final = "the v2 store is full: a snapshot could not carry more; delete v2 keys"
"""The cause of the error for a write beyond V2_TREE_JSON_BYTES."""
_LIKE_ATTRIBUTES: Final = "etcd takes this key for a member's attributes; write it with prevExist"


class TreeComparer(Protocol):
    """Compares the tree with those of the other members (``agreement.py``)."""

    def start_if_due(self) -> None:
        """Start a comparison if one is needed. It ends with ``V2Server.release_writes``."""

    async def repair(self) -> None:
        """Compare the whole trees now, and repair this member's."""


@final
class V2Server:
    """The v2 store of one member, with its proposals, reads and expiry.

    The tree below ``/0`` follows ``cluster``. ``wall_clock`` returns nanoseconds since 1970.
    """

    def __init__(
        self,
        *,
        proposer: Proposer,
        reader: Reader,
        cluster: Cluster,
        long_keys: Pool,
        wall_clock: Callable[[], int],
    ) -> None:
        position, reads, tables = proposer.position, reader.linearizable, reader.store
        self.store: Final = V2Store(
            tables, wall_clock, log_index=lambda: tables.applied.index, long_keys=long_keys
        )
        self.applier: Final = V2Applier(self.store, cluster)
        self.members: Final = V2Members(self.store)
        cluster.mirror = self.members
        self.peer_without_v2: Callable[[], int | None] = lambda: None
        """Returns the ID of a member that cannot apply v2 requests, or may be unable to; None without one."""
        self.lost_writes: Callable[[], None] = lambda: None
        """Called when a snapshot has left this member with a tree that lacks writes."""
        self.writes_total = 0
        """The writes that clients have sent to this member. The store counts those of the whole cluster."""
        self.agreement: TreeComparer | None = None
        self.waiting: list[tuple[V2Request, int, Done]] = []
        """The writes that wait for a comparison, each with its growth."""
        self.differs = False
        """Whether the tree must be replaced by that of the other members. Requests are refused until then."""
        self.replaced_at = 0
        """The log index at which that has last happened in this process."""
        self.dispute = ""
        """Why it is unknown which member has the right tree, if it is. Quorum reads fail with this cause."""
        self._is_compared = False
        self._cluster: Final = cluster
        self._position: Final = position
        self._tables: Final = tables
        self._reads: Final = reads
        self._long_reads: Final = reader.long_reads
        self._proposer: Final = proposer
        self._linearizable_read: Final = reader.linearizable_read
        self._wall_clock: Final = wall_clock
        self._next_sync_at = 0.0
        self._frozen_at = 0
        self._freeze_if_grown()
        self._proposed_bytes = 0
        """How much the writes that this member waits for may add to the tree's JSON."""
        self._timed_out: Final = TimedOutProposals(position, reads)
        self._syncing = False
        self._expire_until = 0
        """The time of the last search for expired keys."""
        self._ticked_at = self._held_until = 0.0
        self._restore_members()

    @property
    def index(self) -> int:
        """The store's index (header ``X-Etcd-Index``)."""
        return self.store.index

    @property
    def is_complete(self) -> bool:
        """Whether the tree has all writes up to the applied index. If not, requests for keys are refused."""
        return self.store.lacks_after is None

    def check_complete(self) -> None:
        """Raise V2Error, RAFT_INTERNAL, unless the tree is complete and the member's data is right."""
        if not self._position.integrity.may_read:
            raise V2Error(RAFT_INTERNAL, self._position.integrity.refusal().message)
        if self.differs:
            raise V2Error(RAFT_INTERNAL, WRONG_DATA)
        if self.store.lacks_after is not None:
            raise V2Error(RAFT_INTERNAL, LACKS_WRITES)
        if self._tables.backend.has_failed:
            raise V2Error(RAFT_INTERNAL, HAS_FAILED)

    def check_undisputed(self) -> None:
        """Raise V2Error, RAFT_INTERNAL, if a quorum read could have another result on another member."""
        if self.dispute:
            raise V2Error(RAFT_INTERNAL, self.dispute)

    def hold_writes(self, seconds: float = V2_HOLD_SECONDS) -> None:
        """Refuse writes for a while: another member copies the tree, and must not miss any meanwhile.

        Does nothing while writes are refused anyway.
        """
        if self.peer_without_v2() is None:
            self._held_until = max(self._held_until, self._ticked_at + seconds)

    def release_writes(self, failure: EtcdError | None = None) -> None:
        """Propose the writes that have waited for a comparison, or answer them with its failure."""
        self._is_compared |= failure is None and self.is_complete and self.peer_without_v2() is None
        waiting, self.waiting = self.waiting, []
        self._proposed_bytes -= sum(growth for _, growth, _ in waiting)
        for request, _, done in waiting:
            if failure is None:
                self.propose(request, done)
            else:
                done(failure)

    def propose(self, request: V2Request, done: Done) -> None:
        """Propose a PUT, POST or DELETE. ``done`` is called once, at once if the proposal fails.

        The request must not change afterwards. ``done`` may get these cluster errors: ERR_TIMEOUT,
        ERR_REQUEST_TOO_LARGE, ERR_REQUEST_TOO_MANY_REQUESTS, ERR_STOPPED, and
        UNAVAILABLE if a member cannot apply v2 requests. A write that may not fit into the tree gets
        RAFT_INTERNAL.
        """
        self.writes_total += 1
        is_refresh = request.method == "PUT" and request.refresh and request.prev_exist is not False
        growth = 0 if request.method == "DELETE" or is_refresh else growth_of(request.path, request.val)

        def applied(result: Result) -> None:
            nonlocal growth
            self._proposed_bytes -= growth
            counted, growth = growth, 0  # this is called again if ``done`` raises
            failure, outcome = result.error, result.value
            if failure is not None:
                if is_timeout(failure):
                    self._timed_out.add(counted)
                done(failure)
            elif self.store.lacks_after is not None:  # a snapshot came meanwhile, so the outcome may be wrong
                done(V2Error(RAFT_INTERNAL, LACKS_WRITES))
            else:
                assert isinstance(outcome, (V2Event, V2Error)), "only SYNC and publishing have no outcome"
                done(outcome)

        refusal = self._refusal(request, growth)
        if refusal is not None:
            done(refusal)
            return
        self._proposed_bytes += growth
        if not self._is_compared and self.agreement is not None and len(self._cluster.members) > 1:
            self.waiting.append((request, growth, done))
            self.agreement.start_if_due()
            return
        try:
            self._proposer.propose(request_numbers.V2, request.encode(), applied, request)
        except EtcdError as error:
            self._proposed_bytes -= growth
            done(error)

    def _refusal(self, request: V2Request, growth: int) -> V2Error | EtcdError | None:
        """Return why a request that adds ``growth`` bytes to the tree must not enter the log, or None."""
        if not self._position.integrity.may_read:
            return V2Error(RAFT_INTERNAL, self._position.integrity.refusal().message)
        if self.differs:
            return V2Error(RAFT_INTERNAL, WRONG_DATA)
        if self.store.lacks_after is not None:
            return V2Error(RAFT_INTERNAL, LACKS_WRITES)
        if self._ticked_at < self._held_until:
            return EtcdError(UNAVAILABLE, "another member copies the v2 tree; try again")
        lacking = self.peer_without_v2()
        if lacking is not None:
            reason = f"member {hex_id(lacking)} may run etcd 3.6 or later, without the v2 API"
            return EtcdError(UNAVAILABLE, reason)
        if is_taken_for_attributes(request):  # in any cluster: a member of etcd may join and get the log
            return V2Error(INVALID_FIELD, _LIKE_ATTRIBUTES)
        room = limits.V2_TREE_JSON_BYTES - self.store.json_bytes - growth
        if request.path.startswith("/2"):
            room += V2_USERS_RESERVE_BYTES
        elif request.path.startswith(_IN_REGISTRY):  # clients without a login must leave room for others
            room -= limits.V2_TREE_JSON_BYTES // 2
        proposed = self._proposed_bytes + self._timed_out.total
        if growth and proposed > room:
            return V2Error(RAFT_INTERNAL, FULL)
        if growth and proposed * len(self._cluster.members) > room:  # all may propose as much
            return ERR_REQUEST_TOO_MANY_REQUESTS()
        return None

    async def do(self, request: V2Request) -> V2Event:
        """Propose a request and wait for its event.

        Raises:
            V2Error: the store refused the request.
            EtcdError: the cluster failed to apply it.
        """
        waiting: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self.propose(request, partial(settle, waiting))
        outcome = await waiting
        if isinstance(outcome, V2Event):
            return outcome
        raise outcome

    def get(self, path: str, recursive: bool = False, ordered: bool = False) -> V2Event:
        """Read the current state of this member.

        Raises:
            V2Error: KEY_NOT_FOUND, NOT_DIR; RAFT_INTERNAL: the tree is not complete.
        """
        self.check_complete()
        return self.store.get(path, recursive, ordered)

    def get_if_short(self, path: str, recursive: bool, ordered: bool) -> V2Event | None:
        """Read like ``get``, but return None if ``list`` should be used."""
        self.check_complete()
        return self.store.get_if_short(path, recursive, ordered)

    def is_long(self, path: str, recursive: bool) -> bool:
        """Return whether a read returns so many nodes that ``list`` should be used."""
        return is_long(self.store, path, recursive)

    async def list(self, client: object, request: V2Request, trim: str) -> tuple[deque[bytes], int]:
        """Read a directory with very many nodes in steps. Returns the pieces of its JSON, and the index.

        Raises:
            V2Error: as ``get``.
            EtcdError: ERR_TIMEOUT, ERR_LEADER_CHANGED, ERR_STOPPED.
        """
        if request.quorum:
            await self._linearizable_read()
            self.check_undisputed()

        def begin() -> Steps[tuple[deque[bytes], int]]:
            self.check_complete()
            return list_in_steps(self.store, request.path, request.recursive, request.sorted, trim)

        return await self._long_reads.finish(client, begin)

    def peek(self, path: str) -> str | None:
        """Return a key's current value on this member, or None. Doesn't count as a read."""
        return self.store.peek(path)

    def quorum_get(self, path: str, recursive: bool, ordered: bool, done: Done) -> None:
        """Read linearizably and call ``done`` once.

        ``done`` may get these cluster errors: ERR_TIMEOUT, ERR_LEADER_CHANGED, ERR_STOPPED.
        """

        def read(error: EtcdError | None) -> None:
            if error is not None:
                done(error)
                return
            try:
                self.check_undisputed()
                outcome: Outcome = self.get(path, recursive, ordered)
            except V2Error as refusal:
                outcome = refusal
            done(outcome)

        self._reads.wait(read, len(path))

    def watch(self, path: str, recursive: bool = False, stream: bool = False, since: int = 0) -> V2Watcher:
        """Watch events from index ``since`` on (0: from now on). Set the watcher's ``wake`` to be notified.

        Raises:
            V2Error: EVENT_INDEX_CLEARED; RAFT_INTERNAL: the tree is not complete.
        """
        self.check_complete()
        return self.store.watch(path, recursive, stream, since)

    def reload(self, tables: BackendTables, loaded: LoadedTree) -> None:
        """Take the tree of a snapshot that has replaced the backend's database (``V2Store.reload``).

        A member of etcd 3.5 may have got its own tree from one of 3.6 or later. Such a tree has only the
        cluster's members, and no keys.
        """
        added_at = self.members.added_at() if self.is_complete else {}
        self.store.reload(tables, loaded)
        self._frozen_at = 0
        self._is_compared = False
        self.members.changes += 1
        if self.is_complete and is_rebuilt(added_at, self.members.added_at()):
            self.store.declare_incomplete()
        self._restore_members()
        if not self.is_complete:
            self.lost_writes()

    def _restore_members(self) -> None:
        """Write the members below ``/0`` again, if the tree lacks writes: etcd up to 3.5 reads them there.

        The first versions of Kvorum did neither this nor record that the tree lacks writes.
        """
        if self.is_complete and not self.members.has_all(self._cluster):
            self.store.declare_incomplete()
        if not self.is_complete:
            self.members.restore(self._cluster)

    def tick(self, now: float) -> None:
        """Propose to remove expired keys, if this member leads. Called on every tick with the loop's time.

        etcd proposes this as long as any key has a TTL. Here the leader proposes it only when a key has
        expired, and only one such entry at a time. If the entry is lost, the next tick proposes another.
        """
        self._freeze_if_grown()
        self._ticked_at = now
        self._is_compared = self._is_compared and self.peer_without_v2() is None
        if self.agreement is not None and (self.waiting or now >= self._next_sync_at):
            self.agreement.start_if_due()
        if not self._syncing and now >= self._next_sync_at:
            self._next_sync_at = now + V2_SYNC_SECONDS
            self._expire_until = self._wall_clock()
            self._expire()

    def _expire(self) -> None:
        """Propose to remove the keys that have expired first.

        An entry with the present time could remove very many keys, and other writes would wait for that.
        """
        if self._ticked_at < self._held_until or not self._position.is_leader:
            return
        cutoff = self.store.expiry_cutoff(self._expire_until)
        if not cutoff or not self.is_complete or self.peer_without_v2() is not None:
            return
        request = V2Request("SYNC")
        request.time = cutoff
        self._syncing = True
        try:
            self._proposer.propose(request_numbers.V2, request.encode(), self._synced, request)
        except EtcdError:
            self._syncing = False

    def _freeze_if_grown(self) -> None:
        """Exclude the nodes from garbage collection, as ``mvcc`` does with its keys.

        They form no cycles, and scanning 200,000 nodes blocks the event loop for 65 ms.
        """
        made = self.store.nodes_made
        if made - self._frozen_at >= limits.MIN_KEYS_TO_FREEZE:
            garbage.freeze()
            self._frozen_at = made

    def _synced(self, result: Result) -> None:
        self._syncing = False
        if result.error is None:
            self._expire()  # the others that had expired
