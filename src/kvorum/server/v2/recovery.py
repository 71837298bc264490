"""Gets the v2 tree from another member, after a snapshot that had none.

A member of etcd 3.6 or later has no v2 tree and sends none in its snapshots. A member of Kvorum that installs
such a snapshot keeps its own tree, and the database records the log index after which that tree lacks writes
(``V2Store.lacks_after``). Until the tree is complete again, also after a restart, this member refuses
requests for v2 keys (``V2Server``), and ``TreeRecovery`` works:

1. It asks all other members whether their trees are complete. Those that answer hold back v2 writes for a
   moment.
2. It gets the tree of a member that has a complete one, as records of the database, with its log index. A
   thread loads the tree.
3. It proposes a log entry without effect, which comes after that index. When this member applies the entry,
   it replaces its own tree. If entries after the index may have changed the tree, it starts again instead.
   Tree, record and consistent index are committed together, so a crash leaves the old tree or the new one.

If no other member has a complete tree, the one that lacks the fewest writes is the newest there is. Its
member declares it complete, and the others copy it. A member that does not answer may have a newer tree, so
the others wait for it, until it returns or is removed from the cluster. Members of etcd up to 3.5 have a
tree, but cannot send it. So the others wait until such a member is upgraded or removed, or until it leads and
sends a snapshot, which contains its tree.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, final

from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.forward import PeerResponse
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.errors import EtcdError
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.runtime.callbacks import settle
from kvorum.runtime.timers import pause
from kvorum.server.maintenance.peer_hashes import OTHER_CLUSTER
from kvorum.server.node import Node
from kvorum.server.snapshots.transfer import SnapshotSource
from kvorum.state import request_numbers
from kvorum.state.apply.applier import LocalWork, Result
from kvorum.storage.v2.comparison import is_unused
from kvorum.storage.v2.dump import unpack_records
from kvorum.storage.v2.store import V2Store
from kvorum.telemetry.logging import Logger, hex_id

V2_TREE_SECONDS: Final = 60.0
"""Longest time for its export, and between two pieces of it. 200,000 nodes take four seconds in all."""
V2_TREE_RETRY_SECONDS: Final = 1.0
"""Pause before a member without a complete tree asks the others again."""

STATE_PATH: Final = "/members/kvorum/v2"
TREE_PATH: Final = "/members/kvorum/v2/tree"
_ALL_WRITES: Final = b"complete"
"""The answer of a member whose tree is complete. Others answer with a log index."""
CLUSTER_HEADER: Final = "X-Etcd-Cluster-ID"
_INDEX: Final = "X-Raft-Index"

_COMPLETE: Final = 1 << 64
"""A tree without missing writes, as the log index up to which it has all of them."""
_UNKNOWN: Final = _COMPLETE + 1
"""The same for a member that does not answer, or cannot: its tree may be the newest."""
_NO_TREE: Final = -1


@final
class TreeRecovery:
    """Completes the v2 tree of this member, and answers other members that need it."""

    def __init__(self, node: Node, peers: PeerTransport, snapshots: SnapshotSource, log: Logger) -> None:
        self._node: Final = node
        self._v2: Final = node.v2
        self._cluster: Final = node.cluster
        self._peers: Final = peers
        self._snapshots: Final = snapshots
        self._log: Final = log
        self._exporting = False
        self._task: asyncio.Task[None] | None = None
        self.save_values: Callable[[V2Store, int], str] = lambda _tree, _changed_at: "none"
        """Saves the own values that another tree lacks, and returns where. Runs in a thread."""
        self.note_replaced: Callable[[], None] = lambda: None
        """Called when the tree was replaced by one that is not a later state of it."""

    def install(self, http: HttpServer) -> None:
        """Register the routes at the peer port."""
        http.route("GET", STATE_PATH, self._send_state)
        http.route("GET", TREE_PATH, self._send_tree)

    def start(self) -> None:
        """Complete the tree in the background, if it lacks writes. Later calls do nothing meanwhile."""
        if not self._v2.is_complete and (self._task is None or self._task.done()):
            self._task = asyncio.get_running_loop().create_task(self._run())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        has_warned = False
        while not await self._try():
            if not has_warned:
                has_warned = True
                self._log.warn(
                    "requests for v2 keys are refused: this member has missed v2 writes, and no other member"
                    " has sent a complete v2 tree yet"
                )
            await pause(self._node.timers, V2_TREE_RETRY_SECONDS)

    async def _try(self) -> bool:
        """Ask the other members once. Returns whether the tree is complete now."""
        store = self._v2.store
        own = store.lacks_after
        if own is None:
            return True
        others = self._cluster.others()
        trees = await asyncio.gather(*map(self._complete_up_to, others))
        for at, member in enumerate(others):
            if trees[at] != _COMPLETE or (fetched := await self.fetch(member)) is None:
                continue
            if is_unused(fetched[0]) and not is_unused(store):
                trees[at] = _NO_TREE  # the member has run etcd 3.7, which has discarded its keys
            elif await self._save_own_values(fetched[0]) and await self._replace(*fetched):
                self._log.info("got the v2 tree of another member", remote_peer_id=hex_id(member.id))
                return True
        newest = max(zip(trees, [member.id for member in others], strict=True), default=(_NO_TREE, 0))
        if newest > (own, self._cluster.local_id) or not await self._declare_complete(own, others):
            return False
        self._log.warn(
            "kept the v2 tree of this member: no other member can send a newer one. If this member has missed"
            " v2 writes, they are lost"
        )
        return True

    # --- the other members --------------------------------------------------------------------------------

    def _send_state(self, request: HttpRequest) -> HttpResponse:
        """Answer with the log index after which the tree lacks writes, or ``complete``."""
        if request.header(CLUSTER_HEADER) != hex_id(self._cluster.id):
            return error_response(412, OTHER_CLUSTER)
        self._v2.hold_writes()
        lacks = self._v2.store.lacks_after
        return HttpResponse(200, _ALL_WRITES if lacks is None else b"%d" % lacks)

    async def _send_tree(self, request: HttpRequest) -> HttpResponse:
        if request.header(CLUSTER_HEADER) != hex_id(self._cluster.id):
            return error_response(412, OTHER_CLUSTER)
        if self._exporting:
            return error_response(503, "another member copies the v2 tree")
        self._exporting = True
        try:
            index, tree = await self._snapshots.v2_tree()
        except (OSError, ValueError) as error:
            self._log.warn("cannot export the v2 tree for another member", error=error)
            return error_response(503, str(error))
        finally:
            self._exporting = False
        return HttpResponse(200, tree, ((_INDEX, str(index)), ("Content-Type", "application/octet-stream")))

    async def _complete_up_to(self, member: MemberInfo) -> int:
        """Return the log index up to which a member's tree has all writes, or one of the constants above."""
        response = await self._get(
            member, STATE_PATH, limits.PEER_VERSION_SECONDS, limits.PEER_RESPONSE_BYTES
        )
        if response is None or response.status == 404:  # only members of Kvorum answer
            return _NO_TREE if self._peers.applies_v2(member.id) is False else _UNKNOWN
        if response.status == 200 and response.body == _ALL_WRITES:
            return _COMPLETE
        is_index = response.status == 200 and len(response.body) <= 20 and response.body.isdigit()
        return int(response.body) if is_index else _UNKNOWN

    async def fetch(self, member: MemberInfo) -> tuple[V2Store, int] | None:
        """Return a member's complete tree with its log index, or None if it sends none that is recent."""
        response = await self._get_tree(member)
        if response is None or response.status != 200:
            return None
        try:
            index = int(response.header(_INDEX))
            if index < self._v2.store.changed_at:
                return None
            tree = await asyncio.to_thread(lambda: V2Store(unpack_records(response.body), time.time_ns))
        except Exception as error:
            self._log.warn("invalid v2 tree", remote_peer_id=hex_id(member.id), error=repr(error))
            return None
        return (tree, index) if tree.lacks_after is None else None

    async def _get_tree(self, member: MemberInfo) -> PeerResponse | None:
        """Get a member's tree. Returns None if the transfer fails, or if the member stops answering.

        The member sends nothing while it exports a large tree. So only a second request shows that it hangs.
        If only its export hangs, the transfer fails after V2_TREE_SECONDS.
        """
        transfer = asyncio.create_task(self._get(member, TREE_PATH, V2_TREE_SECONDS, limits.V2_TREE_BYTES))
        try:
            while True:
                await asyncio.wait([transfer], timeout=V2_TREE_RETRY_SECONDS)
                if transfer.done() or await self._complete_up_to(member) != _COMPLETE:
                    return transfer.result() if transfer.done() else None
        finally:
            transfer.cancel()

    async def _get(
        self, member: MemberInfo, path: str, timeout_seconds: float, max_bytes: int
    ) -> PeerResponse | None:
        for url in member.peer_urls:
            try:
                return await self._peers.client.request(
                    "GET",
                    url,
                    path,
                    headers=((CLUSTER_HEADER, hex_id(self._cluster.id)),),
                    timeout_seconds=timeout_seconds,
                    max_bytes=max_bytes,
                    is_transfer=path == TREE_PATH,
                )
            except (OSError, ValueError) as error:
                self._log.debug(
                    "no answer about the v2 tree", remote_peer_id=hex_id(member.id), error=str(error)
                )
        return None

    # --- this member --------------------------------------------------------------------------------------

    async def _save_own_values(self, tree: V2Store) -> bool:
        """Save what ``tree`` lacks, unless it is a later state of the own tree. Returns False on failure."""
        store = self._v2.store
        if store.lacks_after == 0 and not is_unused(store):
            try:
                saved = await asyncio.to_thread(self.save_values, tree, store.changed_at)
            except (OSError, RuntimeError) as error:  # the latter if an entry changes the tree meanwhile
                self._log.warn("cannot save the v2 values that only this member has", error=error)
                return False
            self._log.warn("saved the v2 values that only this member has", replaced_values=saved)
        return True

    async def _replace(self, tree: V2Store, index: int) -> bool:
        """Replace the own tree by one from a log index, unless later entries may have changed it."""
        store = self._v2.store

        def replace() -> Steps[None]:
            if store.lacks_after is not None and store.is_newest(tree, index):
                differed = store.lacks_after == 0
                yield from store.replace_in_steps(tree)
                if differed:
                    self.note_replaced()

        return await self.between_entries(replace)

    async def _declare_complete(self, lacks_after: int, others: Sequence[MemberInfo]) -> bool:
        """Declare the own tree complete, unless it lacks more now or some members were not asked."""
        store, asked = self._v2.store, {self._cluster.local_id, *(member.id for member in others)}

        def declare() -> Steps[None]:
            if store.lacks_after == lacks_after and asked.issuperset(self._cluster.members):
                store.declare_complete()
            yield

        return await self.between_entries(declare)

    async def between_entries(self, begin: Callable[[], Steps[None]]) -> bool:
        """Run steps that change the tree between two log entries. Returns whether it is complete then."""
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        try:
            self._node.proposer.propose(
                request_numbers.RANGE, b"", partial(settle, applied), LocalWork(begin)
            )
        except EtcdError:
            return False
        await applied
        return self._v2.is_complete
