"""The model checker of self-repair finds no violation in the real functions, and finds each planted bug."""

import subprocess
import sys

import pytest

from kvorum.member.integrity.states import DataState
from tests.sim.repair_model import events, logs, members, observing
from tests.sim.repair_model.__main__ import main
from tests.sim.repair_model.bounds import SearchBound, usual_bound
from tests.sim.repair_model.bugs import BUGS, planted
from tests.sim.repair_model.logs import Item
from tests.sim.repair_model.search import ModelSearch, trapped


def searched(bound: SearchBound) -> ModelSearch:
    search = ModelSearch(bound)
    found = next(search.violations(), None)
    assert found is None, found.describe()
    assert not search.unmatched, f"no event begins with {sorted(search.unmatched)}"
    return search


def run(arguments: str) -> None:
    """Search in another process, which returns its memory. ``-rP`` shows the number of states."""
    command = [sys.executable, "-m", "tests.sim.repair_model", *arguments.split()]
    assert subprocess.call(command) == 0


def test_raft_mixes_two_logs_that_have_used_the_same_term() -> None:
    common = events.past()[0].hosts[0].disk.log
    ours, theirs, later = (Item(3, "write", (number,)) for number in range(3))
    assert logs.replicated(common.plus(ours), common.plus(theirs).plus(later)) is common.plus(ours).plus(
        later
    )


def test_a_prefix_that_selects_no_event_fails_its_test() -> None:
    with pytest.raises(AssertionError, match=r"no event begins with \['wiped'\]"):
        searched(SearchBound(1, kinds=("wipe: host 2", "wiped")))


def test_each_of_the_five_rules_has_a_planted_bug() -> None:
    assert {f"rule {number}" for number in range(1, 6)} <= {bug.breaks for bug in BUGS.values()}


def test_a_quorum_that_yields_while_idle_is_found_only_with_idle_terms() -> None:
    bug = BUGS["idle-quorum-yields"]
    with planted(bug):
        searched(bug.bound._replace(with_idle=False))
        assert next(ModelSearch(bug.bound).violations()).rule.startswith("rule 3: a member of a serving")


def test_only_a_cycle_without_an_exit_is_a_trap() -> None:
    assert trapped({1: [2], 2: [1, 3], 3: [], 4: [5], 5: [4], 6: [4], 7: [0]}) == {4, 5, 6}


@pytest.mark.long
def test_one_event_breaks_nothing_and_the_skipped_state_makes_no_difference() -> None:
    compared = set()
    for world in searched(usual_bound(1)).worlds:
        for host in world.hosts:
            if host.is_up and host.state is members.AFTER_READING.get(host.disk.files):
                checking = host._replace(state=DataState.CHECKING)
                assert observing.status_of(checking) == observing.status_of(host)
                assert (
                    observing.decision_of(world, checking).actions
                    == observing.decision_of(world, host).actions
                )
                compared.add(host.disk.files)
    assert compared == set(members.AFTER_READING)


@pytest.mark.parametrize(
    "kinds",
    [
        pytest.param(("down: host 3, and", "unmount: host 1 and host 2 booted"), id="two emptied of three"),
        pytest.param(("wipe: host 2", "rollback: host 3 to before a write"), id="emptied and rolled back"),
    ],
)
@pytest.mark.long
def test_default_members_survive_two_accidents(kinds: tuple[str, ...]) -> None:
    searched(SearchBound(2, with_groups=True, with_idle=False, with_defaults=True, kinds=kinds))


@pytest.mark.long
@pytest.mark.parametrize("with_defaults", [False, True])
def test_two_restored_members_that_lose_their_volumes_do_not_join_the_third(with_defaults: bool) -> None:
    kinds = "restore: begins, with a new token", "unmount: host 1 and host 2 booted"
    searched(SearchBound(2, with_groups=True, with_idle=False, with_defaults=with_defaults, kinds=kinds))


def test_a_default_member_that_is_emptied_is_replaced_as_it_advises() -> None:
    searched(SearchBound(1, with_defaults=True, kinds=("wipe: host 1",)))


@pytest.mark.long
def test_one_event_breaks_nothing_among_default_members() -> None:
    searched(SearchBound(1, with_groups=True, with_defaults=True))


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_two_events_on_single_hosts_break_nothing() -> None:
    run("--events 2 --no-groups --no-idle --reduced")


@pytest.mark.slow
def test_stale_statuses_break_nothing() -> None:
    searched(SearchBound(1, with_stale=True, with_split_joins=True))


@pytest.mark.slow
def test_five_members_repair_one_and_survive_a_drill() -> None:
    searched(SearchBound(1, members=5, kinds=("wipe: host 1", "drill: host 2")))


@pytest.mark.slow
def test_a_replacement_joins_although_a_learner_has_died_before_its_promotion() -> None:
    searched(SearchBound(2, is_anytime=True, kinds=("wipe", "replace")))


@pytest.mark.slow
def test_a_replacement_is_heard_by_a_majority_that_has_forgotten_it() -> None:
    searched(
        SearchBound(2, with_groups=True, kinds=("replace", "rollback: host 1 and", "old copy: host 1 and"))
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "kinds",
    [
        pytest.param(
            ("clone: of host 3", "cut: host 3", "wipe: host 1"), id="ends no member without a quorum"
        ),
        pytest.param(("clone: of host 1", "down: host 1", "old copy: host 2"), id="responds for no voter"),
        pytest.param(("clone: of host 1", "remove: host 1", "wipe: host 2"), id="stops no forced survivor"),
    ],
)
def test_a_clone(kinds: tuple[str, ...]) -> None:
    searched(SearchBound(3, with_idle=False, kinds=kinds))


@pytest.mark.long
def test_a_member_whose_mistyped_name_was_corrected_keeps_its_id() -> None:
    kinds = "latent: all have the same damage, and host 1", "name: host 1", "force: host 3"
    searched(usual_bound(3)._replace(kinds=kinds))


@pytest.mark.slow
def test_a_forced_member_does_not_displace_a_restored_quorum_with_a_shorter_log() -> None:
    searched(
        SearchBound(
            3, with_idle=False, kinds=("restore: begins, with the old", "cut: host 3", "force: host 3")
        )
    )


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(name: str) -> None:
    bug = BUGS[name]
    with planted(bug):
        assert any(found.rule.startswith(bug.breaks) for found in ModelSearch(bug.bound).violations())


@pytest.mark.long
def test_the_command_prints_a_shortest_trace(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--events", "1", "--bug", "copy-is-damage"]) == 1
    printed = capsys.readouterr().out
    assert " states, " in printed
    assert "loses its ID\n  1. move: host 2 to a new disk\n  2. host 2 decides: replacing, Join\n" in printed


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    "arguments", ["--events 1 --members 5 --no-groups", "--events 2 --anytime --no-idle --no-mistakes"]
)
def test_a_large_bound_breaks_nothing(arguments: str) -> None:
    """`make sim` runs the usual bounds for two and three events."""
    run(arguments)
