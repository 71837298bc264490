"""The planner by example, for empty members with ``--auto-join``."""

from dataclasses import replace

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.member.integrity.states import DataState
from kvorum.member.integrity.status import FileState
from tests.member.integrity.situations import IDS, decision, empty, example, founder, listing, runs, url

QUORUM = runs("a", "a"), runs("b", "a")
AGREES = {"may_found": True}
OTHER = runs("d", "d", cluster_id=8, members=listing("d"))
LEARNER_C = MemberInfo(IDS["c"], (url("c"),), "c", ("http://any",), is_learner=True)
AS_LEARNER = "stays_learner=True, replaces"
FLAGS = {"listed_urls": [(url("b"),), (url("c"),)], "derived_id": IDS["a"]}


def knowing(*members):
    return [replace(status, members=(*listing("ab"), *members)) for status in QUORUM]


# fmt: off
EXAMPLES = [
    # A founding.
    example("the first name chooses a random ID once all agree", "RUNNING Found",
            empty("a"), empty("b", **AGREES), empty("c", **AGREES), says="cluster_id=0"),
    example("it first listens for calls", "EMPTY", empty("a"), empty("b", **AGREES), age=0),
    example("and waits for the others' agreement", "FOUNDING", empty("a"), empty("b", **AGREES), empty("c")),
    example("it repeats what another one waits for", "FOUNDING Wait",
            empty("a"), empty("b", waits_for="its archive"), says="b waits: its archive"),
    example("the others wait for that choice", "FOUNDING", empty("b"), empty("a", **AGREES)),
    example("and take it", "RUNNING Found",
            empty("b"), founder("a", is_pristine=True), empty("c", **AGREES), says="cluster_id=7"),
    example("an agreement is not withdrawn for the archive", "RUNNING Found",
            empty("a"), empty("b", **AGREES), state=DataState.FOUNDING, archive_obstacle="a timeline"),
    example("the state existing never founds", "EMPTY Wait",
            empty("a"), empty("b", **AGREES), only_joins=True, says="is existing"),
    example("nor do different flags", "EMPTY Wait",
            empty("a"), empty("b", founds=8, **AGREES), says="b would not bootstrap"),
    example("nor files that were set aside", "EMPTY Wait",
            replace(empty("a"), files=FileState.MOVED), empty("b", **AGREES)),
    example("a majority founds with its flag, under etcd's ID", "RUNNING Found",
            empty("a", founds=5), empty("b"), silent="c", with_majority=True, **FLAGS, says="cluster_id=5"),

    # A cluster exists.
    example("an added member takes its ID", "EMPTY TakeId",
            empty("c"), *knowing(MemberInfo(9, (url("c"),))), only_joins=True),
    example("a new name listens for its own cluster first", "EMPTY", empty("d"), *QUORUM, age=0),
    example("a listed member joins although most of its flags are silent", "EMPTY Join",
            empty("c"), runs("b", "b", members=(*listing("b"), LEARNER_C)), silent="ad"),
    example("a leader at another address admits members if it has peers", "EMPTY Join",
            empty("c"), runs("a", "a", at="d"), QUORUM[1]),
    example("a cluster grows from its first member", "EMPTY Join",
            empty("c"), OTHER, silent="b", listed_names="dbc"),
    example("a restored cluster need not list it", "EMPTY Join",
            empty("c"), replace(OTHER, is_restored=True), silent="b", listed_names="bcd"),
    example("nor one beside which no member is silent", "EMPTY Join", empty("c"), OTHER, listed_names="cd"),
    example("it needs a voter with the flags", "EMPTY Wait",
            empty("c"), *(replace(status, admits=False) for status in QUORUM), says="one of the flags"),
    example("a learner with them cannot take over", "EMPTY Wait", empty("d"),
            *(replace(status, admits=False) for status in knowing(LEARNER_C)),
            runs("c", "a", members=(*listing("ab"), LEARNER_C)), says="one of the flags"),
    example("a damaged follower does not ask itself", "RUNNING Wait", runs("c", "a", is_damaged=True),
            *(replace(status, admits=False) for status in QUORUM), says="one of the flags"),
    example("a learner returns as one", "EMPTY Join", empty("c"), *knowing(LEARNER_C), says=AS_LEARNER),
    example("also one that has no name yet", "EMPTY Join",
            empty("c"), *knowing(replace(LEARNER_C, name="")), says=AS_LEARNER),
    example("and one whose address is spelled differently", "EMPTY Join",
            empty("c", at="d"), *knowing(LEARNER_C), aliases=[url("c")], says=AS_LEARNER),
]
# fmt: on


@pytest.mark.parametrize(("statuses", "observed", "expected", "says"), EXAMPLES)
def test_an_empty_member_founds_or_joins(statuses, observed, expected, says):
    outcome, told = decision(*statuses, **observed)
    assert outcome == expected, told
    assert says in told
