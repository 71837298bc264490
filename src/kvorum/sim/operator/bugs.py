"""The deliberate bugs that only an operator's work shows, with their patches."""

from contextlib import suppress
from typing import Any, Final

from kvorum.cluster.peer.gate import PeerGate
from kvorum.member.scrub import record
from kvorum.member.self_repair import admission_planner, advice, evidence, monitor, planner
from kvorum.member.self_repair.records import RepairRecords
from kvorum.sim.bugs.bug import Bug
from kvorum.sim.bugs.bug_patches import Function, always_false, do_nothing
from kvorum.sim.bugs.repair_patches import always_true
from kvorum.sim.profile import OPERATOR_DEFAULTS


def _doing(*tasks: str, **changes: Any) -> dict[str, Any]:
    return {**OPERATOR_DEFAULTS, "operator_tasks": tasks, **changes}


def _ignore_damage(original: Function) -> Function:
    def load(*arguments: object) -> object:
        with suppress(ValueError):
            return original(*arguments)
        return None

    return load


def _ignore_nobody(original: Function) -> Function:
    def heard(self: monitor.Monitor, *statuses: object) -> None:
        original(self, *statuses)
        self.parts.peer_gate.ignored.clear()

    return heard


OPERATOR_BUGS: Final = {
    "ignore-unreadable-verdict": Bug(
        "a member that cannot read the scrubber's verdict serves its data again",
        ((record, "load", _ignore_damage),),
        ("wrong-data",), 10, _doing("lose_verdict"),
    ),
    "never-look-again": Bug(
        "a member that waits does not notice that its volume has been mounted",
        ((RepairRecords, "listing", do_nothing),),
        ("full-strength",), 20, _doing("mount_late"),
    ),
    "open-gate": Bug(
        "members exchange Raft's messages although they have different histories",
        ((PeerGate, "admits", always_true), (monitor.Monitor, "heard", _ignore_nobody)),
        ("restore-undone", "lost-write", "two-histories"), 20,
        _doing("restore", founded_as_etcd=True, accidents=1.0),
    ),
    "compare-only-positions": Bug(
        "members take entries with the same term and index for the same entries",
        ((evidence, "first_conflict", always_false),),
        ("two-histories",), 20, _doing("roll_back_unseen"),
    ),
    "advise-itself": Bug(
        "each member names itself as the best survivor",
        ((advice, "ranked", lambda _original: list),),
        ("same-advice",), 20, _doing("never_mount", members=5),
    ),
    "join-without-proof": Bug(
        "a member sets its files aside for a quorum that lacks some of their writes",
        ((planner, "missing_proof", always_false), (admission_planner, "missing_proof", always_false)),
        ("lost-write",), 20, _doing("force"),
    ),
}  # fmt: skip
