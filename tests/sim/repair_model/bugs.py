"""Deliberate bugs in the real functions. The search must find each without the planner's assertions."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from kvorum.advice import choice
from kvorum.advice.choice import ranked
from kvorum.member.integrity import (
    advice,
    comparison,
    evidence,
    founding,
    history,
    plan_empty,
    plan_running,
    plan_start,
    planner,
)
from kvorum.member.integrity.planner import decide
from kvorum.member.integrity.self_repair import admission_planner
from kvorum.member.integrity.states import (
    DataState,
    Decision,
    Directory,
    Exit,
    Force,
    Observation,
    Restart,
    Start,
    become,
)
from kvorum.member.integrity.status import FileState, PeerStatus
from tests.sim.repair_model import events, observing
from tests.sim.repair_model.bounds import SearchBound


class PlantedBug(NamedTuple):
    """How its violation begins, a small search that finds it, and the owner, name and value of each patch."""

    breaks: str
    bound: SearchBound
    patches: tuple[tuple[object, str, object], ...]


def _bug(breaks: str, count: int, kinds: str, *patches: tuple[object, str, object]) -> PlantedBug:
    return PlantedBug(
        breaks,
        SearchBound(count, with_groups=True, with_idle=count == 1, kinds=tuple(kinds.split(", "))),
        patches,
    )


def _default_bug(breaks: str, count: int, kinds: str, *patches: tuple[object, str, object]) -> PlantedBug:
    bug = _bug(breaks, count, kinds, *patches)
    return bug._replace(bound=bug.bound._replace(with_defaults=True))


def _always(result: object) -> Any:
    return lambda *_args, **_keywords: result


def _concludes(name: str, conclusion: Callable[[evidence.Evidence], object]) -> tuple[object, str, object]:
    return evidence.Evidence, name, property(conclusion)


def _ignoring_refused_force(state: DataState, seen: Observation) -> Decision:
    decision = decide(state, seen)
    is_refused = any(isinstance(action, Exit) for action in decision.actions)
    return decide(state, replace(seen, force=Force.OFF)) if is_refused else decision


def _is_idle_beside_other(found: evidence.Evidence) -> bool:
    """Return whether another history exists, and the member's leader has logged only its empty entry."""
    own = found.own
    return bool(own.leader and found.other_history) and own.marks[-1].digest == history.EMPTY


_NO_PROOF: Final = tuple(
    (module, "missing_proof", _always("")) for module in (plan_start, plan_running, admission_planner)
)

BUGS: Final = {
    "set-aside-without-proof": _bug(
        "rule 1",
        3,
        "down: host 3, damage: host 3, rollback: host 1 and host 2",
        (evidence.Evidence, "_has_other_history", _always(False)),
        *_NO_PROOF,
    ),
    "copy-is-damage": _bug(
        "rule 1",
        1,
        "move",
        (PeerStatus, "has_usable_files", property(lambda own: own.files is FileState.INTACT)),
    ),
    "no-good-copy": _bug("rule 1", 1, "latent", (admission_planner, "_check_spare", _always(None))),
    "role-is-lost": _bug("rule 1", 2, "remove, wipe", (plan_empty, "is_permanent_learner", _always(0))),
    "refused-force-is-ignored": _bug(
        "rule 2", 1, "test cluster", (planner, "decide", _ignoring_refused_force)
    ),
    "quorum-ignores-removal": _bug(
        "rule 3",
        1,
        "drill",
        (planner, "_final_remover", lambda seen, found: None if found.can_continue else found.remover),
    ),
    "one-word-dismisses": _bug("strength", 1, "damage", (PeerStatus, "lets_return", _always(False))),
    "idle-quorum-yields": _bug("rule 3", 1, "restore", _concludes("is_left_behind", _is_idle_beside_other)),
    "no-alarm": _bug("rule 3", 1, "clone", (plan_running, "histories_beside_leader", _always(None))),
    "nobody-yields": _bug("rule 3", 2, "down, force", (planner, "_final_remover", _always(None))),
    "removal-is-ignored": _bug("rule 3", 1, "site", _concludes("is_forced_out", _always(False))),
    "clone-takes-over": _bug("rule 4", 1, "address", (plan_start, "_entry_at_other_address", _always(None))),
    "restarts-on-older-files": _bug(
        "rule 5",
        1,
        "mount",
        (planner, "_with_other_directory", _always(become(DataState.ENDED, Restart("")))),
    ),
    "never-looks-again": _bug(
        "rule 5",
        1,
        "unmount",
        (planner, "decide", lambda state, seen: decide(state, replace(seen, directory=Directory.SAME))),
    ),
    "only-positions-count": _bug("histories", 2, "down, rollback", (history, "first_conflict", _always(0))),
    "each-names-itself": _bug("advice", 2, "move, wipe", (choice, "ranked", list)),
    "worst-survivor": _bug("advice", 2, "down, move", (choice, "ranked", lambda found: ranked(found)[::-1])),
    "old-copy-is-trusted": _bug(
        "writes", 2, "down, old copy", (plan_start, "_recover", _always(become(DataState.RUNNING, Start())))
    ),
    "restore-is-a-rollback": _bug(
        "restore",
        1,
        "restore",
        *(
            (module, name, _always(0))
            for module in (comparison, evidence)
            for name in ("differ", "have_forked")
        ),
        *_NO_PROOF,
    ),
    "open-gate": _bug("restore", 1, "restore", (comparison, "may_talk", _always(1))),
    "nobody-admits": _bug("strength", 1, "wipe", (plan_empty, "admitting", _always(None))),
    "two-of-three-found": _default_bug(
        "founding: a cluster",
        2,
        "down: host 3, unmount: host 1 and host 2",
        (founding, "_are_enough", lambda _seen, *, responded, listed: 2 * responded >= listed),
    ),
    "silence-is-consent": _default_bug(
        "founding: a cluster", 2, "cut: host 3, wipe: host 3", (founding, "_silence", _always(""))
    ),
    "witness-is-ignored": _default_bug("founding: an ID", 1, "wipe", (founding, "_has_served", _always(0))),
    "no-id-is-taken": _default_bug("strength", 1, "wipe", (founding, "_unused_id", _always(None))),
    "no-advice-to-replace": _default_bug(
        "strength", 1, "wipe", (advice, "emptied", _always(advice.passing("")))
    ),
    "loss-is-ignored": _default_bug(
        "writes",
        2,
        "down, rollback",
        _concludes("loss", _always("")),
        (comparison, "_must_not_vote", _always(False)),
    ),
}


@contextmanager
def planted(bug: PlantedBug, members: int = 3) -> Iterator[None]:
    """Patch the real functions for a while."""
    events.past(members)  # it is cached, so it must come from the right code
    with ExitStack() as stack:
        stack.callback(observing.forget_results)
        for owner, name, value in (*bug.patches, (planner, "_check", _always(None))):
            stack.enter_context(patch.object(owner, name, value))
        observing.forget_results()
        yield
