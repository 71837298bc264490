"""Gives all members the same v2 index and the same v2 tree.

etcd 3.6 and later keep no v2 index: each of their snapshots has a new tree with only the members. A converted
member therefore has an index that depends on its last snapshot, and one that replays the log has yet another.
With different indexes, a write with ``prevIndex`` succeeds on only some members.

A member compares itself with the others before it proposes its first v2 write, and, if its tree is in use,
whenever a member has started or left. A cluster without v2 clients thus gets no v2 requests into its log, at
which etcd 3.6 would panic.

1. The first look compares the indexes, and the hashes of small trees. Other members go on writing. If the
   trees are unused and a member does not answer, the index is announced in the log.
2. If trees that are in use differ, all members refuse v2 writes while they hash their whole trees, and
   ``right_members`` chooses one.
3. Log entries raise the index of that tree to the highest of all members (``storage/v2/comparison.py``).
4. Each member with another tree saves the values that only it has, and copies the chosen tree. After step 3,
   this cannot lower its index.

No step stores its progress, so a member that crashes begins again. Members of etcd apply step 3, but are
not compared.
"""

import asyncio
import json
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, final

from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.peer.transport import PeerTransport
from kvorum.errors import ERR_STOPPED, UNAVAILABLE, EtcdError
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse, error_response
from kvorum.runtime.callbacks import settle
from kvorum.runtime.timers import pause
from kvorum.server.driver import Driver
from kvorum.server.maintenance.peer_hashes import OTHER_CLUSTER
from kvorum.server.v2.recovery import CLUSTER_HEADER, V2_TREE_SECONDS, TreeRecovery
from kvorum.server.v2.store import LACKS_WRITES
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.storage import small_files
from kvorum.storage.layout import V2_REPLACED_PREFIX
from kvorum.storage.v2 import comparison
from kvorum.storage.v2.comparison import TreeSummary
from kvorum.storage.v2.request import V2Request
from kvorum.storage.v2.store import V2Store
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import Logger, hex_id

PATH: Final = "/members/kvorum/v2/compare"
_LOOK, _HASH, _HOLD, _REPAIR = "look", "hash", "hold", "repair"
"""What one member asks of another."""
_POLL_SECONDS: Final = 1.0
"""How long a member that hangs delays the first v2 write, unless the election timeout is longer."""
_HOLD_SECONDS: Final = 3.0
"""How long a member refuses v2 writes for another one, which repeats its request meanwhile."""
_RETRY_SECONDS: Final = 5.0
_LONGEST_RETRY_SECONDS: Final = 600.0
_ATTEMPTS: Final = 6
_SWAPS_AT_ONCE: Final = 500


class _UnrepairedError(Exception):
    """The trees differ, and this member cannot end that now."""


@final
class TreeAgreement:
    """The comparisons and repairs of one member. The values of a replaced tree are saved in ``folder``."""

    def __init__(
        self, driver: Driver, recovery: TreeRecovery, peers: PeerTransport, folder: Path, log: Logger
    ) -> None:
        self._node: Final = driver.node
        self._v2: Final = driver.node.v2
        self._snapshots: Final = driver.snapshots
        self._recovery: Final = recovery
        self._peers: Final = peers
        self._folder: Final = folder
        self._log: Final = log
        self._task: asyncio.Task[None] | None = None
        self._is_running = self._is_suspected = self._is_confirmed = False
        self._members_seen = self._unused_at = -1
        self._retry_at, self._retry_seconds = 0.0, _RETRY_SECONDS

    def start(self, http: HttpServer) -> None:
        """Answer the other members, and begin to compare."""
        http.route("POST", PATH, self._answer, max_body_bytes=limits.PEER_PROBE_BYTES, long_poll=True)
        self._node.problems.clear("v2-differs")
        self._v2.agreement, self._is_running = self, True
        self._recovery.save_values = self._save_values
        self._recovery.note_replaced = self._note_replaced

    def stop(self) -> None:
        self._is_running = False
        if self._task is not None:
            self._task.cancel()
        self._v2.release_writes(ERR_STOPPED())

    def start_if_due(self) -> None:
        v2 = self._v2
        if self._task is not None or not self._is_running:
            return
        self._recovery.start()  # an announcement may have left the tree incomplete
        if self._members_seen != v2.members.changes:
            self._members_seen, self._unused_at, self._is_confirmed = v2.members.changes, -1, False
            self._retry_at, self._retry_seconds = 0.0, _RETRY_SECONDS
        if not (v2.waiting or self._is_suspected):
            is_early = self._node.timers.time() < self._retry_at or not v2.is_complete
            if self._is_confirmed or is_early or self._unused_at == v2.index:
                return
            if comparison.is_unused(v2.store) and not (v2.differs or v2.dispute):
                self._unused_at = v2.index
                return
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def repair(self) -> None:
        """Compare the whole trees, and return when this member has done what it can about a difference."""
        self._is_suspected = True
        self.start_if_due()
        while self._task is not None:
            await asyncio.wait([self._task])
            self.start_if_due()

    # --- one comparison -----------------------------------------------------------------------------------

    async def _run(self) -> None:
        node, v2 = self._node, self._v2
        is_suspected, self._is_suspected, self._is_confirmed = self._is_suspected, False, False
        failure: EtcdError | None = None
        try:
            if v2.is_complete:  # or else ``TreeRecovery`` is at work
                if is_suspected or v2.differs or v2.dispute or not await self._agree_on_index():
                    await self._agree_on_tree()
                if self._is_confirmed:
                    v2.dispute = ""
                    node.problems.clear("v2-differs")
        except EtcdError as error:
            failure = error
        except Exception as error:  # otherwise the repair would fail unnoticed
            cause = error if isinstance(error, _UnrepairedError | OSError) else repr(error)
            node.problems.report("v2-differs", cause)
        finally:
            self._task = None
        self._retry_at = node.timers.time() + self._retry_seconds
        self._retry_seconds = min(2 * self._retry_seconds, _LONGEST_RETRY_SECONDS)
        v2.release_writes(failure)

    async def _agree_on_index(self) -> bool:
        """Do step 1, and step 3 if no tree is in use. Returns False if a difference remains."""
        store = self._v2.store
        for attempt in range(_ATTEMPTS):
            with comparison.recording_indexes(store) as index_at:
                own, trees = await self._summaries(_LOOK)
            if all(
                tree.v2_index == index_at(tree.log_index)
                and (tree.v2_index != own.v2_index or tree.nodes == own.nodes)
                for tree in trees.values()
            ):
                self._confirm(trees)
                if (self._is_confirmed or attempt) and await self._announce_index(trees):
                    return True
            elif all(tree.is_unused for tree in trees.values()):
                leads = [tree.v2_index - index_at(tree.log_index) for tree in trees.values()]
                await self._raise_index(store.index + min(leads), max(leads) - min(leads))
        return False

    async def _agree_on_tree(self) -> None:
        """Do steps 2 to 4. Raises _UnrepairedError, EtcdError and OSError."""
        v2, cluster = self._v2, self._node.cluster
        with self._holding_writes():
            for _ in range(_ATTEMPTS):
                own, trees = await self._summaries(_HASH)
                if v2.store.changed_at > own.log_index or not all(tree.nodes for tree in trees.values()):
                    continue
                right = comparison.right_members(trees, self._voters())
                if not right:
                    names = ", ".join(hex_id(one) for one, tree in trees.items() if tree.nodes != own.nodes)
                    v2.dispute = f"the v2 keys of {names} differ, and no majority is known to agree"
                    raise _UnrepairedError(v2.dispute)
                wrong = [one for one in cluster.others() if one.id in trees and one.id not in right]
                if cluster.local_id not in right:
                    v2.differs = True
                    v2.store.hub.close_watchers()
                lowest = min(trees[one].v2_index for one in right)
                lag = max(tree.v2_index for tree in trees.values()) - lowest
                if lag and v2.peer_without_v2() is None:
                    await self._raise_index(lowest, lag)
                elif cluster.local_id not in right:
                    await self._copy([one for one in cluster.others() if one.id in right])
                else:
                    self._confirm(trees)
                    v2.differs &= not self._is_confirmed
                    await asyncio.gather(*(self._ask(one, _REPAIR) for one in wrong))
                    return
        raise _UnrepairedError("the v2 tree keeps changing, or no member can send the right one")

    def _voters(self) -> set[int]:
        return {one.id for one in self._node.cluster.voters() if self._peers.applies_v2(one.id) is not False}

    def _confirm(self, trees: dict[int, TreeSummary]) -> None:
        """End the retries if a majority has answered. Each of the others compares itself."""
        voters = self._voters()
        self._is_confirmed = 2 * len(voters.intersection(trees)) > len(voters)

    async def _summaries(self, action: str) -> tuple[TreeSummary, dict[int, TreeSummary]]:
        """Return this member's summary, and those of all that answer, which are not older.

        On return, this member has applied all entries that the summaries reflect.
        """
        node = self._node
        await node.reader.catch_up()
        generation, others = node.store.generation, node.cluster.others()
        was_complete = self._v2.is_complete
        own = await self._summary(0, action)
        answers = await asyncio.gather(*(self._summary_of(one, action, own.log_index) for one in others))
        trees = {one.id: tree for one, tree in zip(others, answers, strict=True) if tree is not None}
        await node.reader.catch_up()
        if node.store.generation != generation:
            raise EtcdError(UNAVAILABLE, "this member has just received a snapshot; try again")
        if not (was_complete and self._v2.is_complete):  # such a tree has no vote
            raise EtcdError(UNAVAILABLE, LACKS_WRITES)
        return own, {**trees, node.cluster.local_id: own}

    async def _summary(self, log_index: int, action: str) -> TreeSummary:
        """Describe the own tree once it has an entry. A check hashes it only if that takes one step."""
        node, store = self._node, self._v2.store
        while node.position.applied_index < log_index or node.store.must_wait():
            await pause(node.timers, limits.HASH_POLL_SECONDS)
        summary = TreeSummary(node.store.applied.index, store.index, comparison.is_unused(store))
        with closing(comparison.hash_tree(store)) as steps:
            while store.index == summary.v2_index and store.changed_at <= summary.log_index:
                try:
                    next(steps)
                except StopIteration as end:
                    return summary._replace(values=end.value[0], nodes=end.value[1])
                if action == _LOOK:
                    break
                await asyncio.sleep(0)
        return summary

    async def _announce_index(self, trees: dict[int, TreeSummary]) -> bool:
        """Log the index if a member has not confirmed it. Returns False if it may have changed meanwhile."""
        node, v2 = self._node, self._v2
        is_first_write = v2.waiting and comparison.is_unused(v2.store) and v2.peer_without_v2() is None
        if not is_first_write or node.cluster.members.keys() <= trees.keys():
            return True
        own = await self._summary(0, _LOOK)
        request = comparison.announcement(own.v2_index, own.log_index, of_majority=self._is_confirmed)
        return own.is_unused and await self._propose([request]) is None

    async def _propose(self, requests: list[V2Request]) -> object:
        """Propose requests, and return the outcome of the last one. Raises EtcdError."""
        for request in requests:
            applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
            self._node.proposer.propose(request_numbers.V2, request.encode(), partial(settle, applied))
        result = await applied
        if result.error is not None:
            raise result.error
        return result.value

    async def _raise_index(self, index: int, lag: int) -> None:
        """Raise the members that have ``index`` or more, until they are level with those ``lag`` ahead."""
        self._log.info("raising the v2 index of the members that lag", lowest=index, highest=index + lag)
        while lag and self._v2.peer_without_v2() is None:
            count = min(lag, _SWAPS_AT_ONCE)
            await self._propose(comparison.raising_requests(index, count))
            index, lag = index + count + 2, lag - count

    async def _copy(self, sources: list[MemberInfo]) -> None:
        """Replace the own tree by that of the first member that sends it, unless an entry changes it."""
        store = self._v2.store
        changed_at = store.changed_at
        for source in sources:
            if (fetched := await self._recovery.fetch(source)) is not None:
                break
        else:
            return
        tree, log_index = fetched
        if tree.index < store.index:
            return
        saved = await asyncio.to_thread(self._save_values, tree, changed_at)

        def replace() -> Steps[None]:
            if store.changed_at == changed_at and store.is_newest(tree, log_index):
                yield from store.replace_in_steps(tree)
                self._note_replaced()
                self._log.warn(
                    "replaced the v2 tree, which differed from that of the other members",
                    remote_peer_id=hex_id(source.id),
                    replaced_values=saved,
                )

        await self._recovery.between_entries(replace)

    def _note_replaced(self) -> None:
        """Keep the archive and the other members from replaying the log, which leads to the old tree."""
        index = self._v2.replaced_at = self._node.store.applied.index
        self._snapshots.drop_log(index)

    def _save_values(self, tree: V2Store, changed_at: int) -> str:
        """Write the values that ``tree`` lacks to a file, and return its path or "none". Runs in a thread."""
        lines = comparison.values_only_in(self._v2.store, tree)
        if not lines:
            return "none"
        path = self._folder / f"{V2_REPLACED_PREFIX}{changed_at}"
        small_files.replace(OsDisk(), path, lambda _unfinished: lines)
        return str(path)

    # --- the other members --------------------------------------------------------------------------------

    @contextmanager
    def _holding_writes(self) -> Iterator[None]:
        async def renew() -> None:
            while True:
                asked = (self._ask(one, _HOLD) for one in self._node.cluster.others())
                await asyncio.gather(pause(self._node.timers, _HOLD_SECONDS / 3), *asked)
                self._v2.hold_writes(_HOLD_SECONDS)

        self._v2.hold_writes(_HOLD_SECONDS)
        self._v2.release_writes()  # to be refused: the users that admitted them may be the wrong ones
        task = asyncio.create_task(renew())
        try:
            yield
        finally:
            task.cancel()

    async def _summary_of(self, member: MemberInfo, action: str, log_index: int) -> TreeSummary | None:
        if action == _HASH and await self._summary_of(member, _LOOK, log_index) is None:
            return None  # v2 writes must not wait long for a member that hangs
        try:
            fields = json.loads(await self._ask(member, action, log_index))
            position = int(fields["log_index"]), int(fields["v2_index"])
            hashes = str(fields["values"]), str(fields["nodes"])
            return TreeSummary(*position, bool(fields["is_unused"]), *hashes)
        except ValueError, TypeError, KeyError, OverflowError, RecursionError:
            return None

    async def _ask(self, member: MemberInfo, action: str, log_index: int = 0) -> bytes:
        """Return the member's response, or nothing if it does not answer or cannot compare."""
        seconds = {_HASH: V2_TREE_SECONDS, _LOOK: self._node.options.election_seconds}.get(action, 0.0)
        request = partial(
            self._peers.client.request,
            headers=((CLUSTER_HEADER, hex_id(self._node.cluster.id)),),
            body=json.dumps({"to": member.id, "action": action, "log_index": log_index}).encode(),
            timeout_seconds=max(seconds, _POLL_SECONDS),
        )
        for url in member.peer_urls:
            with suppress(OSError, ValueError):
                if (response := await request("POST", url, PATH)).status == 200:
                    return response.body
        return b""

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        cluster = self._node.cluster
        if request.header(CLUSTER_HEADER) != hex_id(cluster.id):
            return error_response(412, OTHER_CLUSTER)
        try:
            asked = json.loads(request.body)
            to, action, log_index = asked["to"], asked["action"], int(asked["log_index"])
        except ValueError, TypeError, KeyError, OverflowError, RecursionError:
            return error_response(400, "error unmarshalling request")
        if to != cluster.local_id or action not in (_LOOK, _HASH, _HOLD, _REPAIR):
            return error_response(400, "the request is for another member or another release")
        if action != _LOOK:
            self._v2.hold_writes(_HOLD_SECONDS)
        if action in (_HOLD, _REPAIR):
            self._is_suspected |= action == _REPAIR
            return HttpResponse(200, b"")
        summary = await self._summary(log_index, action)
        if not self._v2.is_complete:
            return error_response(503, "this member has missed v2 writes")
        return HttpResponse(200, json.dumps(summary._asdict()).encode(), (APPLICATION_JSON,))
