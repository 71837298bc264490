"""Each cell of the table that turns causes into permissions."""

import runpy
from itertools import combinations
from pathlib import Path

import pytest

from kvorum.errors import DATA_LOSS, UNAVAILABLE
from kvorum.server.integrity import NOT_CAUGHT_UP, TABLE, WRONG_DATA, Cause, Integrity
from kvorum.telemetry.problem_kinds import FILES_ARE_DELETED, KINDS

RAFT = {"vote", "acknowledge", "campaign"}
ALL = RAFT | {"authenticate", "read", "read_linearizably", "keep_leading", "upload"}
EXPECTED = {
    Cause.UNCHECKED: set(),
    Cause.EMPTY: set(),
    Cause.EMPTIED: set(),
    Cause.COPY: set(),
    Cause.LOST_LOG: set(),
    Cause.DUPLICATE_ID: set(),
    Cause.OTHER_HISTORY: set(),
    Cause.RETIRED: set(),
    Cause.CATCHING_UP: RAFT | {"keep_leading"},
    Cause.DAMAGED: ALL - {"keep_leading"},
    Cause.WRONG_DATA: RAFT | {"authenticate"},
    Cause.WRONG_USERS: RAFT,
    Cause.DELETED_FILES: {"authenticate", "read", "upload"},
    Cause.REPLACED_DIRECTORY: ALL,
}


def having(*causes):
    integrity = Integrity()
    for cause in causes:
        integrity.update(cause, holds=True)
    return integrity


def allowed(integrity):
    return {name for name in ALL if getattr(integrity, f"may_{name}")}


@pytest.mark.parametrize("cause", Cause)
def test_a_cause_takes_its_permissions_until_it_ends(cause):
    integrity = having(cause)
    assert allowed(integrity) == EXPECTED[cause]
    integrity.update(cause, holds=False)
    assert allowed(integrity) == allowed(Integrity()) == ALL


def test_the_strictest_cause_wins():
    for first, second in combinations(Cause, 2):
        assert allowed(having(first, second)) == EXPECTED[first] & EXPECTED[second]


@pytest.mark.parametrize(
    ("causes", "code", "text"),
    [
        ([Cause.CATCHING_UP], UNAVAILABLE, NOT_CAUGHT_UP),
        ([Cause.DELETED_FILES, Cause.CATCHING_UP], UNAVAILABLE, FILES_ARE_DELETED),
        ([Cause.WRONG_DATA, Cause.DELETED_FILES], DATA_LOSS, WRONG_DATA),
    ],
)
def test_a_refusal_names_the_most_serious_cause(causes, code, text):
    error = having(*causes).refusal()
    assert (error.code, error.message) == (code, text)


def test_each_cause_that_can_last_is_an_urgent_problem():
    lasting = set(Cause) - {Cause.UNCHECKED, Cause.CATCHING_UP}
    assert all(KINDS[TABLE[cause].problem].is_urgent for cause in lasting)


def test_the_manual_has_the_table():
    script = runpy.run_path(str(Path(__file__).parents[2] / "scripts/pages/integrity_doc.py"))
    assert script["fresh_page"]() == script["PAGE"].read_text(), "run scripts/pages/integrity_doc.py"
