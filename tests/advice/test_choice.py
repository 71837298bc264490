"""Whatever the members report, a wait ends with a way out, and its data gives its words back."""

from enum import Enum

import pytest

from kvorum.advice.choice import MemberReport, WaitCause, advise
from kvorum.advice.messages import remedies_in, wait_message
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import RemedyKind, words_of

LOG = MemberReport("b", 2, 10, is_damaged=False, is_voter=True)
EVERYTHING = {
    "named": ["n"], "option": "o", "reports": [LOG], "absent": ["c"], "is_restoring": True, "copies": ["b"],
    "clones": ["x"], "has_self_repair": True, "lacks_files": True, "may_be_new": True, "has_moved": True,
    "remembers_absent": True,
}  # fmt: skip


@pytest.mark.parametrize("parameters", [{}, EVERYTHING], ids=["nothing", "everything"])
@pytest.mark.parametrize("obstacle", Obstacle, ids=lambda one: one.name)
def test_each_wait_ends_with_a_way_out_that_says_what_it_loses(obstacle, parameters):
    found = advise(WaitCause(obstacle, "a", **parameters))
    last = found.remedies[-1]
    assert last.kind in obstacle.ways_out
    assert any(word in last.text for word in (" lost", " lose"))
    assert "{" not in found.advice + found.summary
    assert words_of(remedies_in(wait_message(found))) == found.advice


@pytest.mark.parametrize(("ways", "error"), [((), TypeError), ((RemedyKind.START,), ValueError)])
def test_a_wait_without_a_way_out_cannot_be_declared(ways, error):
    with pytest.raises(error):

        class Table(Enum):
            __init__ = Obstacle.__init__
            ROW = "it waits", (RemedyKind.START,), *ways


@pytest.mark.parametrize(
    ("other", "way", "names"),
    [
        ({}, RemedyKind.FORCE, ("b",)),
        ({"last_index": 11}, RemedyKind.FORCE, ("c",)),
        ({"last_index": 11, "is_damaged": True}, RemedyKind.REPAIR, ("c",)),
        ({"has_leader": True}, RemedyKind.RECHECK, ("c",)),
        ({"is_reading": True}, RemedyKind.RECHECK, ("c",)),
        ({"had_newer_files": True}, RemedyKind.NEWER_FILES, ("c",)),
        ({"runs_etcd": True}, RemedyKind.COMPARE, ("c",)),
    ],
)
def test_a_forced_start_is_the_way_out_only_if_there_is_no_better_one(other, way, names):
    reports = [LOG._replace(name="c", **other), LOG]
    assert advise(WaitCause(Obstacle.NO_QUORUM, reports=reports)).remedies[-1][:2] == (way, names)


def test_a_remedy_of_a_later_release_leaves_only_the_words():
    wait = wait_message(advise(WaitCause(Obstacle.NO_QUORUM, reports=[LOG])))
    wait.remedies.add(kind="FROM_THE_FUTURE")
    assert remedies_in(wait) == ()


@pytest.mark.parametrize("obstacle", [one for one in Obstacle if RemedyKind.FOUND_ANEW in one.ways_out])
def test_the_volumes_are_checked_before_an_empty_cluster_is_founded(obstacle):
    assert "volume is mounted" in advise(WaitCause(obstacle, "a")).remedies[0].text
