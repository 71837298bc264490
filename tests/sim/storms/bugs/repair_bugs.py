"""The deliberate bugs in self-repair: at least one for each checker of ``checkers/self_repair.py``."""

from functools import partial
from typing import Any, Final

from kvorum.features.maintenance.removal import RemoveUnreachable
from kvorum.member.integrity import plan_empty, planner
from kvorum.member.integrity.evidence import Evidence
from kvorum.member.integrity.monitor import Monitor
from kvorum.member.integrity.records import MemberRecords
from kvorum.member.integrity.self_repair import admission_planner
from kvorum.member.integrity.self_repair.set_aside import SetAside
from kvorum.member.integrity.start_check import StartCheck
from kvorum.member.integrity.status import PeerStatus, Promise
from kvorum.member.integrity.watch import Watch
from kvorum.raft.rawnode import RawNode
from kvorum.sim.bugs.bug_patches import do_nothing
from kvorum.sim.bugs.injected_bugs import Bug
from tests.sim.storms.bugs import repair_patches as patches
from tests.sim.storms.bugs.bug_patches import always_false, always_true
from tests.sim.storms.profile import StormProfile

_bug: Final = partial(Bug, base=StormProfile())
_NO_RULES: Final = (planner, "_check", do_nothing)
"""For bugs at which the planner's assertions would stop the member before a checker finds them."""


def _storm(*repair_faults: str, **changes: Any) -> dict[str, Any]:
    return {
        "self_repair": True, "streams": True, "seconds": 10.0, "clients": 1, "readers": 0, "watchers": 0,
        "leases": 0, "think_seconds": 0.2, "patience_seconds": 0.5, "repair_faults": repair_faults,
        "repair_fault_seconds": 0.7, **changes,
    }  # fmt: skip


REPAIR_BUGS: Final = {
    "trust-a-copy": _bug(
        "a member continues under its ID with a copy of its files, if no peer objects",
        ((MemberRecords, "identity", patches.trust_copies),),
        ("lost-promise",), 20, _storm("old_copy", harms_majority=True, faults=("blackout", "isolate")),
    ),
    "recover-without-floor": _bug(
        "members with old copies vote for each other, although another one has a longer log",
        ((RawNode, "distrust_disk", patches.forget_floor),),
        ("lost-promise",), 20, _storm("old_copy", harms_majority=True, repair_fault_seconds=0.4),
    ),
    "ignore-witnesses": _bug(
        "a member continues under its ID although another one knows that it had a longer log",
        ((Promise, "broken_by", always_false), (Watch, "_has_lost_entries", always_false)),
        ("lost-promise", "full-strength"), 20, _storm("volume_snapshot", seconds=20.0),
    ),
    "former-leader-returns-at-once": _bug(
        "a leader that has lost its last entries takes part in the election of its successor",
        ((Evidence, "awaits_successor", patches.false_property),),
        ("lost-promise",), 20, _storm("volume_snapshot", seconds=20.0, think_seconds=0.05),
    ),
    "found-without-all": _bug(
        "a blank member founds a cluster although a listed member does not answer",
        ((plan_empty, "_found", patches.ignore_silence), _NO_RULES),
        ("founding",), 20, _storm("wipe", faults=("isolate",), fault_lasts=2.0, leader_share=0.0),
    ),
    "found-beside-archive": _bug(
        "blank members found an empty cluster beside an archive with history",
        ((plan_empty, "_found", patches.ignore_archive),),
        ("founding",), 10, _storm("wipe", harms_majority=True, history=True, repair_fault_seconds=0.3),
    ),
    "force-by-itself": _bug(
        "a member that reaches no other one at its start continues alone",
        ((StartCheck, "_read_files", patches.force_when_alone),),
        ("forced-quorum",), 10, _storm(faults=("blackout",), fault_seconds=3.0),
    ),
    "force-again": _bug(
        "a forgotten --force-new-cluster takes effect at the next start without a quorum",
        ((MemberRecords, "identity", patches.forget_forced_start),),
        ("forced-quorum",), 10, _storm("wipe", harms_majority=True, seconds=5.0, repair_fault_seconds=0.3),
    ),
    "admit-a-twin": _bug(
        "a process with the name of a living member replaces it",
        ((admission_planner, "_check_dead", do_nothing), (PeerStatus, "named", do_nothing)),
        ("twin",), 10, _storm("twin"),
    ),
    "repair-together": _bug(
        "a member is added while another one is still a learner",
        ((admission_planner, "_check_turn", do_nothing),),
        ("one-at-a-time",), 10, _storm("wipe", members=5, repair_fault_seconds=0.2, fault_lasts=0.2),
    ),
    "repair-for-ever": _bug(
        "a member whose disk fails again and again is repaired each time",
        ((SetAside, "limit_of_repairs", always_false),),
        ("repair-limit",), 10, _storm("failing_disk", seconds=20.0, fault_lasts=0.1),
    ),
    "keep-all-copies": _bug(
        "a member never deletes the files that it has set aside",
        ((SetAside, "prune", do_nothing),),
        ("copies",), 10, _storm("failing_disk", seconds=20.0, fault_lasts=0.1),
    ),
    "change-that-etcd-refuses": _bug(
        "a repair uses the second form of membership changes, at which a member of etcd panics",
        ((RawNode, "propose_conf_change", patches.propose_second_form),),
        ("etcd-entries",), 10, _storm("wipe"),
    ),
    "remove-below-three": _bug(
        "--auto-remove-after removes one of three voters",
        ((RemoveUnreachable, "_may_go", always_true),),
        ("three-voters",), 10, _storm(faults=("kill",), fault_lasts=5.0, remove_after_seconds=2.0),
    ),
    "return-after-removal": _bug(
        "a member that an operator has removed joins again by itself",
        (
            (Evidence, "must_rejoin", patches.return_after_any_removal),
            (admission_planner, "_predecessors", patches.forget_former_id),
        ),
        ("stays-removed",), 10, _storm("operator_removes"),
    ),
    "promise-before-sync": _bug(
        "a member gives up its ID after a power cut, because it has promised entries before their sync",
        ((Monitor, "describe", patches.promise_unsynced_entries),),
        ("keeps-id",), 20, _storm(faults=("stall", "power_cut"), fault_seconds=0.7, seconds=15.0),
    ),
    "stay-a-learner": _bug(
        "a member that has joined never asks for its promotion",
        ((Watch, "_ask_for_promotion", patches.skip_coroutine),),
        ("full-strength",), 10, _storm("wipe", seconds=5.0, think_seconds=2.0),
    ),
}  # fmt: skip
