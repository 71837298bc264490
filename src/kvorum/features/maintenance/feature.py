"""The entry point of automatic maintenance: runs the tasks that the flags ask for."""

import asyncio
from typing import Final, final

from kvorum.cluster.peer.transport import PeerTransport
from kvorum.config.settings import Config
from kvorum.features.host import Host
from kvorum.features.maintenance.leadership import TakeLeadership
from kvorum.features.maintenance.learners import PromoteLearners
from kvorum.features.maintenance.removal import RemoveUnreachable
from kvorum.features.maintenance.space import Defragment, DisarmNoSpace
from kvorum.features.maintenance.task import MaintenanceTask
from kvorum.features.off import MAINTENANCE_ACTIONS, MAINTENANCE_FAILURES
from kvorum.net.http1.server import HttpServer
from kvorum.raft.rawnode import RawNode
from kvorum.runtime.tasks import Tasks
from kvorum.server.maintenance.notes import PeerNotes, serve_note
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import RETRIES, Kind

_LEADER_RETRIES: Final = "The leader retries by itself. Check the voters."

KINDS: Final = {
    "defragment": Kind(
        "Automatic defragmentation fails",
        f"It needs free disk space for a copy of the data. {RETRIES}",
    ),
    "disarm-nospace": Kind(
        "The member cannot disarm its NOSPACE alarm",
        "It retries by itself, or run kvorumctl doctor for the steps.",
    ),
    "promote-learner": Kind("The automatic promotion of a learner fails", _LEADER_RETRIES),
    "remove-member": Kind("The automatic removal of an unreachable member fails", _LEADER_RETRIES),
    "take-leadership": Kind(
        "The member with the higher --leader-priority cannot take the leadership",
        "It retries by itself. Check its disk, and its network to the other members.",
    ),
}


def install(host: Host) -> AutomaticMaintenance:
    maintenance = AutomaticMaintenance(host.config, host.node, host.raft, host.peers, host.log)
    maintenance.install(host.ports.peer_http)
    tasks, bind = maintenance.tasks, host.metrics.bind
    bind(MAINTENANCE_ACTIONS, lambda: {(one.action,): one.done_total for one in tasks})
    bind(MAINTENANCE_FAILURES, lambda: {(one.action,): one.failed_total for one in tasks})
    host.services.add("automatic maintenance", start=maintenance.start, stop=maintenance.stop)
    return maintenance


@final
class AutomaticMaintenance:
    def __init__(
        self, config: Config, node: Node, raft: RawNode, transport: PeerTransport, log: Logger
    ) -> None:
        self._config: Final = config
        self._node: Final = node
        self._log: Final = log
        node.problems.add_kinds(KINDS)
        peers = PeerNotes(transport.client, node.options.election_seconds)
        self.defragment: Final = Defragment(node, peers, log)
        self.disarm: Final = DisarmNoSpace(node, peers, log)
        self.disarm.ends_manual_alarms = config.auto_defrag
        self.learners: Final = PromoteLearners(node, peers, log, raft)
        self.leadership: Final = TakeLeadership(node, peers, log, raft, config.leader_priority)
        self.removal: Final = RemoveUnreachable(
            node, peers, log, raft, transport, config.auto_remove_after.seconds
        )
        self.tasks: Final[dict[MaintenanceTask, bool]] = {
            self.defragment: config.auto_defrag,
            self.disarm: config.auto_defrag or config.auto_compaction_near_quota,
            self.learners: config.auto_promote_learners,
            self.leadership: config.leader_priority > 0,
            self.removal: config.manages_membership,
        }
        """Each task, and whether it is on. ``Config.has_maintenance`` must hold if one is."""
        self._running: Final[list[asyncio.Task[None]]] = []

    def install(self, http: HttpServer) -> None:
        """Serve the note from which the other members learn this one's priority."""

        def priority() -> int:
            return self.leadership.claim if self._running else 0

        serve_note(http, self._node, priority, stays_learner=self._config.stays_learner)

    def start(self) -> None:
        spawn = Tasks(self._log).spawn
        self._running.extend(spawn(task.run()) for task, is_on in self.tasks.items() if is_on)

    def stop(self) -> None:
        while self._running:
            self._running.pop().cancel()
