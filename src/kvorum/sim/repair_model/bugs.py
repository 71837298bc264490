"""Deliberate bugs in the real functions. The search must find each without the planner's assertions."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from kvorum.base.survivors import ranked
from kvorum.member.self_repair import admission_planner, advice, evidence, history, planner
from kvorum.member.self_repair.planner import decide
from kvorum.member.self_repair.states import Directory
from kvorum.member.self_repair.status import FileState
from kvorum.sim.repair_model import events, observing
from kvorum.sim.repair_model.search import SearchBound


class PlantedBug(NamedTuple):
    """How its violation begins, a small search that finds it, and the owner, name and value of each patch."""

    breaks: str
    bound: SearchBound
    patches: tuple[tuple[object, str, object], ...]


def _bug(breaks: str, count: int, kinds: str, *patches: tuple[object, str, object]) -> PlantedBug:
    return PlantedBug(breaks, SearchBound(count, with_groups=True, kinds=tuple(kinds.split(", "))), patches)


def _always(result: object) -> Any:
    return lambda *_args, **_keywords: result


_NO_PROOF: Final = (planner, "missing_proof", _always("")), (admission_planner, "missing_proof", _always(""))

BUGS: Final = {
    "set-aside-without-proof": _bug("rule 1", 3, "down, force", *_NO_PROOF),
    "copy-is-damage": _bug("rule 2", 1, "move", (planner, "_UNUSABLE", (FileState.DAMAGED, FileState.COPY))),
    "one-word-dismisses": _bug(
        "rule 3",
        2,
        "cut, force",
        (
            evidence.Evidence,
            "is_dismissed",
            property(lambda self: any(self.own.member_id in one.returning for one in self.peers)),
        ),
    ),
    "only-positions-count": _bug("histories", 2, "down, rollback", (history, "first_conflict", _always(0))),
    "no-good-copy": _bug("rule 5", 1, "latent", (admission_planner, "_check_spare", _always(None))),
    "role-is-lost": _bug(
        "rule 5", 2, "remove, wipe", (planner, "is_permanent_learner", lambda _member: False)
    ),
    "never-looks-again": _bug(
        "rule 6",
        1,
        "unmount",
        (planner, "decide", lambda state, seen: decide(state, replace(seen, directory=Directory.SAME))),
    ),
    "each-names-itself": _bug("rule 8", 2, "move, wipe", (advice, "ranked", list)),
    "worst-survivor": _bug("rule 8", 2, "down, move", (advice, "ranked", lambda found: ranked(found)[::-1])),
    "old-copy-is-trusted": _bug("writes", 2, "down, old copy", (planner, "_DOUBTED", ())),
    "restore-is-a-rollback": _bug(
        "restore",
        1,
        "restore",
        (evidence, "differ", _always(0)),
        (evidence, "_have_parted", _always(0)),
        *_NO_PROOF,
    ),
    "open-gate": _bug("restore", 1, "restore", (evidence, "may_talk", _always(1))),
    "nobody-yields": _bug("histories", 2, "cut, force", (evidence, "_weight", _always((1,)))),
    "nobody-admits": _bug("strength", 1, "wipe", (planner, "_admitting", _always(None))),
}


@contextmanager
def planted(bug: PlantedBug) -> Iterator[None]:
    """Patch the real functions for a while."""
    events.past()  # it is cached, so it must come from the right code
    with ExitStack() as stack:
        stack.callback(observing.forget_results)
        for owner, name, value in (*bug.patches, (planner, "_check", _always(None))):
            stack.enter_context(patch.object(owner, name, value))
        observing.forget_results()
        yield
