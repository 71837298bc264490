"""The events of real members, and runs of the simulator."""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import psutil
import pytest

from kvorum.client import Client, Status
from kvorum.console import limits
from kvorum.console.calls import ConsoleError
from kvorum.console.pages.raft import EventOrder, MemberClock, StatusStates
from kvorum.features.console.raft_trace import MAX_STREAMS
from tests.client.root import enable_root
from tests.support import process
from tests.support.clients.console import Console, has_ended
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.long

LONG_SEED = 4985
"""Its recording has 5 MB."""


class Seen:
    """The events of a stream so far."""

    def __init__(self, messages: Iterator[Any]) -> None:
        self._messages = messages
        self.events: list[Any] = []

    def wait(self, field: str, fits: Callable[[Any], object] = bool, member: str = "") -> Any:
        """Return the first event with a field that fits."""
        deadline = time.monotonic() + 2 * WAIT_SECONDS
        while time.monotonic() < deadline:
            for event in self.events:
                if field in event and member in ("", event.get("member")) and fits(event[field]):
                    return event
            self.events += next(self._messages)["events"]
        raise AssertionError(f"no such {field} in {self.events[-20:]}")


def test_a_write_moves_the_indexes(console: Console, member: Member, client: Client) -> None:
    with console.stream("raft") as messages:
        seen = Seen(messages)
        before = seen.wait("state")["state"]
        client.put("colour", "green")
        after = seen.wait("state", lambda state: state["applied"] > before["applied"])["state"]
    assert seen.events[0]["members"] == [{"id": after["leader"], "name": member.name, "is_learner": False}]
    assert (after["role"], after["term"]) == ("leader", client.maintenance.status().raft_term)
    assert after.get("needs_kvorum", False) == (member.program.name != "kvorum")


def test_an_election_after_the_only_endpoint_has_died(tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 3) as cluster:
        first = cluster.members[0]
        ids = [f"{cluster.id_of(one):x}" for one in cluster.members]
        with Console("--endpoints", first.endpoint) as console, console.stream("raft") as messages:
            seen = Seen(messages)
            for one in ids:
                seen.wait("state", member=one)
            cluster.lead(first)
            term = max(status.raftTerm for status in cluster.statuses().values())
            first.kill()
            seen.wait("condition", "silent".__eq__, ids[0])
            won = seen.wait("state", lambda state: state["role"] == "leader" and state["term"] > term)
            vote = {"type": "MsgVoteResp", "to": won["member"], "term": won["state"]["term"], "reject": False}
            seen.wait("sent", lambda sent: any(vote.items() <= one.items() for one in sent))
            first.start()
            seen.wait("state", lambda state: state["term"] >= vote["term"], ids[0])


def test_streams_are_bounded_and_end_with_the_member(kvorum: Member) -> None:
    with Console("--endpoints", kvorum.endpoint) as console, ExitStack() as stack:
        pages = [Seen(stack.enter_context(console.stream("raft"))) for _ in range(MAX_STREAMS)]
        assert all("terms" in page.wait("state")["state"] for page in pages)
        with console.stream("raft") as messages:
            last = Seen(messages)
            assert "too many" in last.wait("state")["state"]["refusal"]
            stack.close()
            last.wait("state", lambda state: "terms" in state)
            kvorum.stop()
            last.wait("problem", "etcdserver: server stopped".__eq__)


@pytest.mark.slow
def test_both_calls_need_a_login_but_no_permission(kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        client.users.add("ada", "lovelace")
        with console.stream("raft") as messages:
            Seen(messages).wait("state")
            enable_root(kvorum.endpoint)
            assert console.call("raft")["error"] == "login"
            assert console.call("simulate", seed=7, bug="")["error"] == "login"
            login = console.log_in("ada", "lovelace")
            with console.stream("simulate", login=login, seed=7, bug="vote-twice") as run:
                assert list(run)[-1]["events"][-1]["verdict"]["checker"] == "election-safety"
            assert list(messages)[-1]["error"] == "login"
        assert console.call("simulate", login=login, seed=7, bug="x --help")["error"] == "invalid"


@pytest.mark.slow
def test_one_simulator_runs_and_ends_with_its_call_or_its_console(kvorum: Member) -> None:
    """The recording is longer than the buffers, so the run cannot end while the test does not read."""
    with Console("--endpoints", kvorum.endpoint) as console, ExitStack() as stack:
        parent = psutil.Process(console.process.pid)
        first = stack.enter_context(console.stream("simulate", seed=LONG_SEED, bug=""))
        next(first)
        with console.stream("simulate", seed=LONG_SEED, bug="") as second:
            (child,) = parent.children()
            assert child.nice() == min(parent.nice() + limits.SIMULATOR_NICENESS, 19)
            stack.close()
            next(second)
            assert has_ended(child)
            (child,) = parent.children()
            database = wait_until(
                lambda: next((one.path for one in child.open_files() if "kvorum-sim-" in one.path), None),
                "a file",
            )
            console.stop(signal.SIGKILL)
            wait_until(lambda: has_ended(child), "the end of the simulator")
    assert not Path(database).parent.exists()


def test_the_fastest_response_gives_the_difference_of_the_clocks() -> None:
    clock = MemberClock()
    responses = (5000, 13), (5010, 21), (5020, 39)
    assert [clock.difference(*times) for times in responses] == [-4987, -4989, -4989]


def test_events_are_sorted_and_not_dropped_silently() -> None:
    order = EventOrder()
    for at in (3, 2, 1):
        order.add(at)
    assert order.take(2)["events"] == [{"at": 1}, {"at": 2}]
    for _ in range(limits.RAFT_WAITING_EVENTS):
        order.add(4)
    with pytest.raises(ConsoleError, match="too slowly"):
        order.take(5)


@pytest.mark.parametrize(("winner", "role"), [(1, "leader"), (3, "follower")])
def test_a_new_leader_of_etcd_is_not_shown_with_the_old_term(winner, role):
    states = StatusStates()
    roles = [
        states.state_of(Status(1, leader, "3.7.0", 1, term, 9, 9, 0, 0, False, ()))["role"]
        for leader, term in [(0, 5), (2, 5), (0, 5), (2, 5), (winner, 5), (winner, 6)]
    ]
    assert roles == ["leaderless", "follower", "leaderless", "follower", "leaderless", role]
