"""Long-lived streams end when the member stops, or loses the leader that the client requires."""

import threading
from collections.abc import Callable, Iterator
from typing import Any, final

import grpc
import pytest

from kvorum.api.v3.long_lived_streams import LongLivedStreams
from kvorum.errors import DATA_LOSS, ERR_NO_LEADER, ERR_STOPPED, EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.server.integrity import WRONG_DATA, Cause, Integrity
from tests.net.grpc.grpc_kit import SECONDS, RawClient, Running, channel, running
from tests.support.waiting import wait_until


@final
class Member:
    """A member whose leader and time the test controls."""

    election_seconds = 1.0
    stalled_seconds = 0.0

    def __init__(self) -> None:
        self.integrity = Integrity()
        self.leader = 1
        self.timers = self
        self.due: list[Callable[[], None]] = []

    def time(self) -> float:
        return 0.0

    def call_later(self, delay: float, callback: Callable[[], None]) -> object:
        assert delay == self.election_seconds
        self.due.append(callback)
        return None

    def election_timeout(self) -> None:
        due, self.due = self.due, []
        for callback in due:
            callback()


@pytest.fixture
def server() -> Iterator[Running]:
    with running() as server:
        yield server


class World:
    """A server with one streaming method, which runs until the stream ends."""

    def __init__(self, server: Running) -> None:
        self.server = server
        self.member = Member()
        self.standing = LongLivedStreams(
            self.member, self.member, self.member.election_seconds, lambda: self.member.stalled_seconds
        )
        server.ask(lambda: server.server.stream("/v3lockpb.Test/Stand", self.stand))

    async def stand(self, call: StreamCall) -> None:
        with self.standing.track(call):
            call.send_headers()
            while await call.read() is not None:
                pass

    def election_timeouts(self, count: int) -> None:
        for _ in range(count):
            self.server.ask(self.member.election_timeout)

    def open(self, client: grpc.Channel, *metadata: tuple[str, str]) -> Any:
        """Open a stream."""
        done = threading.Event()
        call = client.stream_stream("/v3lockpb.Test/Stand")(_until(done), timeout=SECONDS, metadata=metadata)
        call.done_requests = done
        return call


def _until(done: threading.Event) -> Iterator[bytes]:
    done.wait(SECONDS)
    yield from ()


def ended_with(call: Any, error: EtcdError) -> None:
    assert (call.code().value[0], call.details()) == (error.code, error.message)
    call.done_requests.set()


def test_a_stream_is_refused_if_the_data_turns_out_wrong_before_its_handler_runs(server: Running) -> None:
    world = World(server)
    world.member.integrity.update(Cause.WRONG_DATA, holds=True)
    with channel(server) as client:
        ended_with(world.open(client), EtcdError(DATA_LOSS, WRONG_DATA))


def test_streams_that_require_a_leader_end_after_three_election_timeouts(server: Running) -> None:
    world = World(server)
    with channel(server) as client:
        asked = world.open(client, ("hasleader", "true"))
        other = world.open(client)
        for call in (asked, other):
            call.initial_metadata()  # wait until the handler runs
        world.member.leader = 0
        world.election_timeouts(2)
        world.member.leader = 2
        world.election_timeouts(1)
        world.member.leader = 0
        world.election_timeouts(2)
        assert asked.is_active()
        ended_with(world.open(client, ("hasleader", "true")), ERR_NO_LEADER())
        world.election_timeouts(1)
        ended_with(asked, ERR_NO_LEADER())
        assert not world.member.due, "nobody wants to know any more"
        assert other.is_active()
        other.done_requests.set()
        assert other.code() == grpc.StatusCode.OK


def test_all_streams_end_when_the_member_stops(server: Running) -> None:
    world = World(server)
    with channel(server) as client:
        calls = [world.open(client), world.open(client, ("hasleader", "true"))]
        for call in calls:
            call.initial_metadata()
        server.ask(world.standing.stop)
        for call in calls:
            ended_with(call, ERR_STOPPED())
        ended_with(world.open(client), ERR_STOPPED())


def test_many_streams_without_a_leader_end_in_several_turns(server: Running) -> None:
    world = World(server)
    calls: list[StreamCall] = []

    async def stand(call: StreamCall) -> None:
        calls.append(call)
        await world.stand(call)

    def lose_leader() -> int:
        world.member.leader = 0
        for _ in range(3):
            world.member.election_timeout()
        return sum(call.task is None for call in calls)

    server.ask(lambda: server.server.stream("/test.Svc/Many", stand))
    with RawClient(server) as client:
        streams = [
            client.request("/test.Svc/Many", b"", {"hasleader": "true"}, ended=False) for _ in range(300)
        ]
        wait_until(lambda: len(calls) == len(streams), "all streams are open")
        assert 0 < server.ask(lose_leader) < len(streams)
        assert {client.finish(stream)["grpc-message"] for stream in streams} == {ERR_NO_LEADER.message}
