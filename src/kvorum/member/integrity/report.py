"""What a member tells operators about its checks and repairs: its metrics, and the status for ``doctor``.

The status is also served over HTTP without a login, because a login needs a quorum. Like ``Checkup/Vitals``,
it has causes, paths and addresses only for a caller that is known to be root.

The status is needed most while the disk fails or hangs. So a thread reads the little that comes from files,
and a caller gets the last result if that takes too long.
"""

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, final

lazy from google.protobuf.json_format import MessageToDict

from kvorum.advice.messages import conclusion_message, encodable, problem_messages, wait_message
from kvorum.config.settings import Config
from kvorum.member.integrity.conclusions import conclude, listens_elsewhere
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.records import EmptyJoin
from kvorum.member.integrity.shell import IntegrityChecks
from kvorum.member.integrity.states import JOIN, PROBLEMS, DataState
from kvorum.member.integrity.status import PeerStatus
from kvorum.net.http1.types import HttpRequest, HttpResponse, json_response
from kvorum.proto import checkup_pb2 as pb
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.server.node import Node
from kvorum.storage import layout
from kvorum.telemetry.metrics import Metrics
from kvorum.telemetry.problems import Problems

STATUS_PATH: Final = "/self-repair"

_MAX_CHARACTERS: Final = 4000
_FRESH_CHECKS: Final = 4
"""Election timeouts after which a silent member no longer counts as waiting."""
_FILES_WAIT_SECONDS: Final = 0.25
_OWN_ADDRESS_WAIT_SECONDS: Final = 0.25


class _PastRepairs(NamedTuple):
    """What the files say: the times of recent repairs, the size of each copy, and the last empty join."""

    times: tuple[float, ...] = ()
    copy_bytes: tuple[int, ...] = ()
    empty_join: EmptyJoin | None = None


@final
class RepairReporter:
    """Reads the state of one run of a member, before and after it has a node."""

    def __init__(self, config: Config, repair: IntegrityChecks) -> None:
        self._config: Final = config
        self._repair: Final = repair
        self._past = _PastRepairs()
        self._reading: asyncio.Future[None] | None = None
        self.node: Node | None = None

    @property
    def waits_for(self) -> str:
        """What stands in the member's way, or an empty text."""
        return "; ".join(one.why.cause for one in self._repair.waits)

    @property
    def problems(self) -> Problems:
        return self._repair.problems if self.node is None else self.node.problems

    def bind(self, metrics: Metrics) -> None:
        """Bind the metrics of self-repair. A scrape cannot wait, so it reads the files for the next one."""
        config = self._config
        self._latest_past()
        for kind in set(PROBLEMS) - {one.kind for one in self.problems.current()}:
            self.problems.clear(kind)  # so that the series exist before they are needed
        metrics.bind("kvorum_admissions_total", self._admissions)
        metrics.bind("kvorum_auto_repair_enabled", lambda: int(config.auto_repair))
        metrics.bind("kvorum_member_joining", lambda: int(self._is_joining()))
        metrics.bind("kvorum_recent_repairs", lambda: len(self._latest_past().times))
        metrics.bind("kvorum_set_aside_bytes", lambda: sum(self._latest_past().copy_bytes))

    async def answer(self, _request: HttpRequest) -> HttpResponse:
        """Answer ``/self-repair``. A member without a node cannot know whether authentication is enabled."""
        is_root = self.node is not None and not self.node.auth.store.enabled
        status = await self.status(is_root=is_root)
        status.problems.extend(
            problem_messages(self.problems.current(), self.problems.now(), is_root=is_root)
        )
        for problem in status.problems:
            if problem.kind == JOIN:
                problem.is_urgent = any(one.why.is_urgent for one in self._repair.waits)
        return json_response(MessageToDict(status, preserving_proto_field_name=True))

    async def status(self, *, is_root: bool) -> pb.RepairStatus:
        """Return the status, without the problems."""
        self._latest_past()
        if self._reading is not None:
            await asyncio.wait([self._reading], timeout=_FILES_WAIT_SECONDS)
        conclusions = await self._conclusions(is_root=is_root)
        config, own = self._config, self._repair.status()
        repairs, copies, join = self._past
        status = pb.RepairStatus(
            name=encodable(own.name),
            state=own.state,
            member_id=own.member_id,
            cluster_id=own.cluster_id if own.member_id else 0,
            leader_id=own.leader,
            last_term=own.last_term,
            last_index=own.last_index,
            is_damaged=own.is_damaged,
            auto_join=config.auto_join,
            auto_repair=config.auto_repair,
            auto_remove_after_seconds=config.auto_remove_after.seconds,
            force_new_cluster=config.force_new_cluster,
            stays_learner=own.stays_learner
            if self.node is not None and self.node.cluster.is_learner
            else config.stays_learner,
            conclusions=conclusions,
            recent_repairs=len(repairs),
            last_repair_age_seconds=max(0.0, time.time() - max(repairs)) if repairs else 0.0,
            set_aside_copies=len(copies),
            set_aside_bytes=sum(copies),
            set_aside_path=encodable(str(self._repair.set_aside.folder.absolute())) if is_root else "",
        )
        if join is not None:
            status.former_id = join.former_id
            status.empty_join_age_seconds = max(0.0, time.time() - join.at)
        for wait in self._repair.waits[:1]:
            status.advice, status.survivor = encodable(wait.why.advice), encodable(wait.why.survivor)
            status.wait.CopyFrom(wait_message(wait.why) or pb.Wait())
        for one in own.members:
            urls = map(encodable, one.client_urls if is_root else ())
            status.members.add(
                id=one.id, name=encodable(one.name), is_learner=one.is_learner, client_urls=urls
            )
        now = self._repair.problems.now()
        for peer, since, heard_at in self._repair.exchange.waiting.values() if is_root else ():
            if now - heard_at < _FRESH_CHECKS * config.election_timeout_ms / 1000:
                said = peer.name, peer.waits_for, peer.obstacle, peer.advice
                name, cause, obstacle, advice = (text[:_MAX_CHARACTERS] for text in said)
                status.waiting.add(
                    name=name, cause=cause, obstacle=obstacle, advice=advice, age_seconds=now - since
                )
        return status

    async def _conclusions(self, *, is_root: bool) -> list[pb.Conclusion]:
        repair = self._repair
        own, last = repair.status(), repair.exchange.last
        evidence = Evidence(own, last.statuses, last.callers)
        waits = [one.why for one in repair.waits]
        found = list(conclude(evidence, waits, is_clone=repair.state is DataState.CLONE))
        listener = listens_elsewhere(own, [str(url) for url in self._config.listen_peer_urls])
        if listener and not evidence.original and await self._misses_itself(own):
            found.insert(0, listener)
        return [conclusion_message(one, is_root=is_root) for one in found]

    async def _misses_itself(self, own: PeerStatus) -> bool:
        """Return whether a call to its listed address fails or reaches another process, without a timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_OWN_ADDRESS_WAIT_SECONDS):
                there = await self._repair.exchange.ask(own.entry.peer_urls if own.entry else ())
                return isinstance(there, str) or there.joins_as != own.joins_as
        return False

    def peers_with_other_token(self) -> list[int]:
        """Return the IDs of the peers with self-repair that would not admit this member."""
        own, peers = self._repair.status(), self._repair.exchange.last.statuses
        admitting = (peer for peer in peers if own.admits and peer.admits and own.has_cluster_of(peer))
        return [peer.member_id for peer in admitting if peer.token != own.token]

    def _is_joining(self) -> bool:
        config, node = self._config, self.node
        if node is None:
            return True
        is_new = node.cluster.local is None or (
            node.cluster.is_learner and not self._repair.status().stays_learner
        )
        return config.manages_membership and is_new

    def _admissions(self) -> dict[tuple[str, ...], float]:
        admission = self._repair.admission
        counts = {} if admission is None else admission.steps_total
        return {(step,): counts.get(step, 0) for step in ("add", "promote", "remove")}

    def _latest_past(self) -> _PastRepairs:
        """Return the last result, and read the files again unless a thread is still doing so."""
        if self._reading is None or self._reading.done():
            with suppress(RuntimeError):  # no thread can start
                self._reading = in_own_thread(self._read_past, "kvorum-directory", daemon=True)
        return self._past

    def _read_past(self) -> None:
        """Read the files. A part that cannot be read keeps its last value."""
        set_aside, (times, copies, join) = self._repair.set_aside, self._past
        with suppress(OSError):
            times = tuple(set_aside.recent_repairs())
        with suppress(OSError):
            copies = tuple(self._copies().values())
        with suppress(OSError):
            join = set_aside.recent_empty_join()
        self._past = _PastRepairs(times, copies, join)

    def _copies(self) -> dict[str, int]:
        """Return the size of each copy. They have few files, and the operator may delete them at any time."""
        sizes: dict[str, int] = {}
        for root in (self._repair.set_aside.folder, self._config.wal_path / layout.SET_ASIDE):
            for folder, _, names in os.walk(root):
                for number in Path(folder).relative_to(root).parts[:1]:
                    for name in names:
                        with suppress(OSError):
                            sizes[number] = sizes.get(number, 0) + os.lstat(Path(folder, name)).st_size
        return sizes
