"""Many calls that wait for the same lock or election hold up nothing, whatever wakes them."""

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from bench.harness.load import generator
from bench.harness.load.h2load import LoadError

from kvorum.proto import v3election_pb2 as epb
from kvorum.proto import v3lock_pb2 as lpb
from kvorum.runtime import scheduler
from tests.features.locks.turns import Party
from tests.net.grpc.grpc_kit import prefixed
from tests.support.client import Client, op_put
from tests.support.counting.turns import watched_turns
from tests.support.inside import Inside, running_inside
from tests.support.lanes import one_step_a_turn
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.interpreted]

CALLS: Final = 1000
LOCKS: Final = 500


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    with running_inside(tmp_path) as inside:
        yield inside


def begin(inside: Inside, path: str, body: bytes, calls: int = CALLS) -> threading.Thread:
    """Begin many calls on one connection. The thread ends with the first call that fails."""

    def call_all() -> None:
        with contextlib.suppress(LoadError):
            bodies = (prefixed(body) for _ in range(calls))
            generator.run(inside.endpoint, path, bodies, connections=1, in_flight=calls)

    calling = threading.Thread(target=call_all)
    calling.start()
    return calling


def test_locks(inside: Inside) -> None:
    body = lpb.LockRequest(name=b"lock").SerializeToString()
    with Client(inside.endpoint) as client:
        with watched_turns(inside) as turns:
            calling = begin(inside, "/v3lockpb.Lock/Lock", body, LOCKS)
            wait_until(lambda: inside.node.key_observers.size == LOCKS - 1, "the calls")
        turns.check(calls=40_000)
        with watched_turns(inside) as turns:
            assert client.delete(b"lock/", b"lock0").deleted == LOCKS
            wait_until(lambda: not inside.node.key_observers.size, "the end of the calls")
            calling.join()
        turns.check(calls=50_000)  # one step deletes all keys


def test_observers_of_an_election(inside: Inside) -> None:
    body = epb.LeaderRequest(name=b"election").SerializeToString()
    begin(inside, "/v3electionpb.Election/Observe", body)
    wait_until(lambda: inside.node.key_observers.size == CALLS, "the calls")
    with Client(inside.endpoint) as client:
        with watched_turns(inside) as turns:
            client.put(b"election/1", b"first")
            client.put(b"election/1", b"second")
            client.delete(b"election/1")
            client.put(b"election/2", b"third")
        turns.check(calls=40_000)


def test_observers_are_not_told_of_other_candidates(inside: Inside) -> None:
    begin(inside, "/v3electionpb.Election/Observe", epb.LeaderRequest(name=b"election").SerializeToString())
    wait_until(lambda: inside.node.key_observers.size == CALLS, "the calls")
    with Client(inside.endpoint) as client, watched_turns(inside) as turns:
        client.txn(success=[op_put(b"election/%d" % number, b"") for number in range(128)])
        assert client.delete(b"election/", b"election0").deleted == 128
    turns.check(calls=40_000)


def test_observers_share_a_long_value(inside: Inside) -> None:
    begin(inside, "/v3electionpb.Election/Observe", epb.LeaderRequest(name=b"election").SerializeToString())
    wait_until(lambda: inside.node.key_observers.size == CALLS, "the calls")
    with Client(inside.endpoint) as client:
        client.put(b"election/1", b"short")
        with watched_turns(inside) as turns:
            client.put(b"election/1", bytes(1_400_000))
            for _ in range(20):
                client.put(b"other", b"")
        turns.check(calls=40_000)
    assert turns.builtins["FromString"] < CALLS / 10, "no observer parses the value"


def test_a_campaign_does_not_wait_for_observers(inside: Inside, monkeypatch: pytest.MonkeyPatch) -> None:
    """The values wake all observers of another election, and their lane makes no progress."""
    begin(inside, "/v3electionpb.Election/Observe", epb.LeaderRequest(name=b"election").SerializeToString())
    wait_until(lambda: inside.node.key_observers.size == CALLS, "the calls")
    one_step_a_turn(monkeypatch, "events", rest_turns=10**9)
    monkeypatch.setattr(scheduler, "REST_SECONDS", 1000.0)
    with Client(inside.endpoint) as client:
        for number in range(10):
            client.put(b"election/1", b"%d" % number)
        party = Party(client)
        party.grant(1)
        assert party.campaign(b"other", 1, b"").answer()[0] == "elected"
    queues = scheduler.scheduler_of(inside.loop).events.waiting.queues
    waiting = inside.call(lambda: sum(map(len, queues.values())))
    assert 0 < waiting <= 2 * CALLS, "the observers still wait, but not once for each value"


def test_a_value_reaches_many_observers_in_several_turns(inside: Inside) -> None:
    """Each of these observers takes as long as some Observe calls."""

    def observe() -> None:
        for _ in range(3 * CALLS):
            inside.node.key_observers.observe_key(
                b"election/1", lambda *_: heard.append(sum(abs(at) for at in range(10)))
            )

    heard: list[int] = []
    inside.call(observe)
    with Client(inside.endpoint) as client, watched_turns(inside) as turns:
        client.put(b"election/1", b"by a put")
        client.txn(success=[op_put(b"election/1", b"by a transaction")])
    assert len(heard) == 6 * CALLS
    turns.check(calls=40_000)
