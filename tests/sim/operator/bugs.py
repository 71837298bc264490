"""The deliberate bugs that only an operator's work shows, with their patches.

Each rule of self-repair has a bug that a checker must find:

- Rule 1: ``join-without-proof``, found by ``lost-write``.
- Rule 2: ``drop-a-refused-force``, found by ``force-ignored``.
- Rule 3: ``serve-after-removal``, found by ``serves-removed``, and ``yield-to-another-history``, found by
  ``foreign-data``.
- Rule 4: ``claim-a-former-address``, found by ``foreign-data``.
- Rule 5: ``overlook-a-mount``, found by ``older-files``.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvorum.advice import choice
from kvorum.cluster.peer.gate import PeerGate
from kvorum.features.scrub import record
from kvorum.member.integrity import comparison, evidence, exchange, monitor, plan_start, planner
from kvorum.member.integrity.records import MemberRecords
from kvorum.member.integrity.self_repair import admission_planner
from kvorum.member.integrity.states import DataState, ReadFiles, become
from kvorum.member.integrity.watch import Watch
from kvorum.member.migrate import force_new_cluster
from kvorum.member.peer_callbacks import PeerCallbacks
from kvorum.sim.bugs.bug_patches import Function, do_nothing
from kvorum.sim.bugs.injected_bugs import Bug
from kvorum.storage import own_directory
from tests.sim.operator.profile import OPERATOR_DEFAULTS, OperatorProfile
from tests.sim.storms.bugs.bug_patches import always_false, always_true

_bug: Final = partial(Bug, base=OperatorProfile())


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
        self._parts.peer_gate.ignored.clear()

    return heard


def _start_as_usual(original: Function) -> Function:
    def force(*arguments: object) -> object:
        decision = original(*arguments)
        return become(DataState.CHECKING, ReadFiles()) if decision.state is DataState.ENDED else decision

    return force


def _call_former_members(original: Function) -> Function:
    async def observe(watch: Watch) -> object:
        repair = watch._checks
        if repair.status().leader:
            await repair.exchange.ask_all(
                [tuple(map(str, urls)) for urls in repair.config.initial_members().values()]
            )
        return await original(watch)

    return observe


def _forget_fork(original: Function) -> Function:
    return lambda member_id, *, may_return, **_fork: original(member_id, may_return=may_return)


def _only_without_repair(original: Function) -> Function:
    def removed_from_cluster(callbacks: PeerCallbacks, reporter: int) -> None:
        process: Any = asyncio.get_running_loop()
        if process._environment.self_repair is None:
            original(callbacks, reporter)

    return removed_from_cluster


def _none_property(_original: Function) -> Any:
    return property(lambda _self: None)


_FOLLOW_SURVIVOR: Final = (
    (force_new_cluster, "removing", _forget_fork),
    (evidence, "differ", always_false),
    (evidence.Evidence, "_has_other_history", always_false),
)
"""Members take a forced start for an automatic removal by their own history."""

OPERATOR_BUGS: Final = {
    "ignore-unreadable-verdict": _bug(
        "a member that cannot read the scrubber's verdict serves its data again",
        ((record, "load", _ignore_damage),),
        ("wrong-data",), 10, _doing("lose_verdict"),
    ),
    "never-look-again": _bug(
        "a member that waits does not notice that its volume has been mounted",
        ((MemberRecords, "listing", do_nothing),),
        ("full-strength",), 20, _doing("mount_late"),
    ),
    "open-gate": _bug(
        "members exchange Raft's messages although they have different histories",
        ((PeerGate, "admits", always_true), (monitor.Monitor, "heard", _ignore_nobody)),
        ("restore-undone", "lost-write", "two-histories", "full-strength"), 20,
        _doing("restore", founded_as_etcd=True, members=5),
    ),
    "compare-only-positions": _bug(
        "members take entries with the same term and index for the same entries",
        ((comparison, "first_conflict", always_false),),
        ("two-histories",), 20, _doing("roll_back_unseen"),
    ),
    "advise-itself": _bug(
        "each member names itself as the best survivor",
        ((choice, "ranked", lambda _original: list),),
        ("same-advice",), 20, _doing("never_mount", members=5),
    ),
    "join-without-proof": _bug(
        "a member sets its files aside for a quorum that lacks some of their writes",
        (
            *_FOLLOW_SURVIVOR,
            *((module, "missing_proof", always_false) for module in (planner, plan_start, admission_planner)),
        ),
        ("lost-write",), 20, _doing("force"),
    ),
    "drop-a-refused-force": _bug(
        "a member whose --force-new-cluster is refused starts as if it did not have the flag",
        ((planner, "_force", _start_as_usual), (planner, "_check", do_nothing)),
        ("force-ignored",), 10, _doing("force_a_copy", paired=True, idle=True),
    ),
    "yield-to-another-history": _bug(
        "members set their logs aside, and follow the copy from a recovery drill",
        _FOLLOW_SURVIVOR,
        ("foreign-data",), 10, _doing("drill", paired=True, idle=True),
    ),
    "serve-after-removal": _bug(
        "the old majority keeps serving beside a survivor that was forced",
        (
            (PeerCallbacks, "removed_from_cluster", _only_without_repair),
            (evidence.Evidence, "remover", _none_property),
        ),
        ("serves-removed",), 10, _doing("lose_site", paired=True, idle=True),
    ),
    "claim-a-former-address": _bug(
        "a cluster takes in the empty host at an address of its old --initial-cluster",
        (
            (Watch, "_observe", _call_former_members),
            (exchange, "_may_list", always_true),
            (evidence, "caller_counts", always_true),
        ),
        ("foreign-data",), 10, _doing("reuse_host", paired=True, idle=True),
    ),
    "overlook-a-mount": _bug(
        "a member takes the volume that was mounted over its files for its own",
        ((own_directory.OwnDirectory, "replacement", do_nothing),),
        ("older-files",), 10, _doing("mount_over", paired=True),
    ),
    "distrust-every-copy": _bug(
        "members that were all moved to new disks wait for an operator, although all of them respond",
        ((plan_start, "_most_complete_voter", do_nothing),),
        ("serves-less",), 20, _doing("move", paired=True, idle=True),
    ),
}  # fmt: skip
