"""Runs the tasks that the flags ask for, and answers the other members' questions."""

import asyncio
from dataclasses import dataclass
from typing import Final, final

from kvorum.cluster.forward import PeerHttpClient
from kvorum.cluster.reconfig_check import Connections
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.tasks import Tasks
from kvorum.features.maintenance.leadership import TakeLeadership
from kvorum.features.maintenance.learners import PromoteLearners
from kvorum.server.maintenance.notes import PATH, Note, PeerNotes
from kvorum.features.maintenance.removal import RemoveUnreachable
from kvorum.features.maintenance.space import Defragment, DisarmNoSpace
from kvorum.features.maintenance.task import MaintenanceTask
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics


@final
@dataclass(frozen=True)
class MaintenanceOptions:
    """The flags of automatic maintenance."""

    auto_defrag: bool
    promotes_learners: bool
    stays_learner: bool
    """Whether the operator has explicitly set ``--auto-promote-learners=false``."""
    leader_priority: int
    manages_membership: bool
    remove_after_seconds: float
    """0 for never."""
    compacts_near_quota: bool = False


@final
class AutomaticMaintenance:
    """The tasks of one member."""

    def __init__(
        self,
        node: Node,
        raft: RawNode,
        client: PeerHttpClient,
        connections: Connections,
        options: MaintenanceOptions,
        log: Logger,
    ) -> None:
        self._node: Final = node
        self._options: Final = options
        self._log: Final = log
        peers = PeerNotes(client, node.options.election_seconds)
        self.defragment: Final = Defragment(node, peers, log)
        self.disarm: Final = DisarmNoSpace(node, peers, log)
        self.disarm.ends_manual_alarms = options.auto_defrag
        self.learners: Final = PromoteLearners(node, peers, log, raft)
        self.leadership: Final = TakeLeadership(node, peers, log, raft, options.leader_priority)
        self.removal: Final = RemoveUnreachable(
            node, peers, log, raft, connections, options.remove_after_seconds
        )
        self._is_enabled: Final[dict[MaintenanceTask, bool]] = {
            self.defragment: options.auto_defrag,
            self.disarm: options.auto_defrag or options.compacts_near_quota,
            self.learners: options.promotes_learners,
            self.leadership: options.leader_priority > 0,
            self.removal: options.manages_membership,
        }
        self._tasks: Final[list[asyncio.Task[None]]] = []

    def begin(self, http: HttpServer) -> None:
        """Serve this member's note on the peer port, and start the tasks."""
        http.route("GET", PATH, self._answer)
        spawn = Tasks(self._log).spawn
        self._tasks.extend(spawn(task.run()) for task, is_on in self._is_enabled.items() if is_on)

    def stop(self) -> None:
        """Begin no further action."""
        while self._tasks:
            self._tasks.pop().cancel()

    def bind(self, metrics: Metrics) -> None:
        """Bind the metrics of automatic maintenance."""
        tasks = self._is_enabled
        metrics.bind("kvorum_care_actions_total", lambda: {(one.action,): one.done_total for one in tasks})
        metrics.bind("kvorum_care_failures_total", lambda: {(one.action,): one.failed_total for one in tasks})

    def _answer(self, _request: HttpRequest) -> HttpResponse:
        node, now = self._node, self._node.timers.time()
        note = Note(
            node.position.member_id,
            self.leadership.claim if self._tasks else 0,
            node.background_jobs.defragmenter.is_running,
            self._options.stays_learner,
            tuple((leader, round((now - at) * 1000)) for leader, at in node.position.former_leaders),
        )
        return HttpResponse(200, note.encode(), (APPLICATION_JSON,))
