"""The client's HTTP/2 engine against the library h2 as the server, and against hostile bytes."""

import random
import struct
from collections.abc import Iterator
from typing import final

import h2.config
import h2.connection
import h2.events
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.base.limits import RESET_CREDIT
from kvorum.errors import OK, RESOURCE_EXHAUSTED, UNAVAILABLE, UNKNOWN
from kvorum.net.http2 import frames
from kvorum.net.http2.client import FRAME_BYTES, STREAM_WINDOW, UNSENT_CALLS, ClientCall, ClientEngine, End
from kvorum.net.http2.frames import encode_fields

HEADERS = encode_fields([(":method", "POST"), (":scheme", "http"), (":path", "/a.B/C"), (":authority", "x")])
ANSWER = [(":status", "200"), ("content-type", "application/grpc")]


@final
class Recorded(ClientCall):
    """A call that records what it gets."""

    __slots__ = ("end", "messages")

    def __init__(self, max_message_bytes: int = 1 << 30) -> None:
        super().__init__(max_message_bytes)
        self.messages: list[bytes] = []
        self.end: End | None = None

    def message(self, data: bytes) -> None:
        assert self.end is None
        self.messages.append(data)

    def ended(self, end: End) -> None:
        assert self.end is None, "ended twice"
        self.end = end


def prefixed(message: bytes) -> bytes:
    return struct.pack(">BI", 0, len(message)) + message


@final
class Pair:
    """An engine and an h2 server, which exchange bytes in pieces of random sizes."""

    def __init__(self, seed: int = 0, settings: dict[int, int] | None = None) -> None:
        self.random = random.Random(seed)
        self.engine = ClientEngine()
        self.server = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        self.server.initiate_connection()
        if settings:
            self.server.update_settings(settings)
        self.received: dict[int, bytearray] = {}
        self.ended: list[int] = []
        self.exchange()

    def exchange(self) -> None:
        """Carry bytes in both directions until both sides are silent."""
        while True:
            sent = b"".join(self.engine.out)
            self.engine.out.clear()
            for piece in self._pieces(sent):
                self._handle(self.server.receive_data(piece))
            answer = self.server.data_to_send()
            for piece in self._pieces(answer):
                self.engine.receive(piece)
                self.engine.check_invariants()
            if not sent and not answer:
                return

    def answer(self, stream_id: int, messages: list[bytes], status: str = "0", text: str = "") -> None:
        """Answer a call. The messages are cut into frames without regard to their bounds."""
        self.server.send_headers(stream_id, ANSWER)
        body = b"".join(map(prefixed, messages))
        while body:
            room = min(self.server.local_flow_control_window(stream_id), self.server.max_outbound_frame_size)
            size = min(len(body), self.random.randint(1, 40_000), room)
            assert size, "the engine has closed its window"
            self.server.send_data(stream_id, body[:size])
            body = body[size:]
            self.exchange()
        trailers = [("grpc-status", status), *([("grpc-message", text)] if text else [])]
        self.server.send_headers(stream_id, trailers, end_stream=True)
        self.exchange()

    def _pieces(self, data: bytes) -> Iterator[bytes]:
        while data:
            size = self.random.choice((1, 9, 100, 20_000, len(data)))
            yield data[:size]
            data = data[size:]

    def _handle(self, events: list[h2.events.Event]) -> None:
        for event in events:
            if isinstance(event, h2.events.RequestReceived):
                self.received[event.stream_id] = bytearray()
            elif isinstance(event, h2.events.DataReceived):
                self.received[event.stream_id] += event.data
                self.server.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, h2.events.StreamEnded):
                self.ended.append(event.stream_id)


@given(
    seed=st.integers(0, 1 << 30),
    requests=st.lists(st.integers(0, 200_000), min_size=1, max_size=5),
    answers=st.lists(st.integers(0, 300_000), max_size=4),
    window=st.sampled_from((1, 1000, 65_535, 1_000_000)),
    calls=st.integers(1, 5),
)
@pytest.mark.long
def test_messages_of_any_size_arrive_whole(
    seed: int, requests: list[int], answers: list[int], window: int, calls: int
) -> None:
    pair = Pair(
        seed,
        {frames.SETTINGS_INITIAL_WINDOW_SIZE: max(window, 1000), frames.SETTINGS_MAX_CONCURRENT_STREAMS: 2},
    )
    sent = [bytes([number]) * size for number, size in enumerate(requests)]
    wanted = [bytes([number + 100]) * size for number, size in enumerate(answers)]
    open_calls = [Recorded() for _ in range(calls)]
    for call in open_calls:
        pair.engine.start(call, HEADERS, sent[0], last=len(sent) == 1)
        for message in sent[1:]:
            pair.engine.send(call, message)
        pair.engine.finish(call)
    pair.exchange()
    for number in range(calls):
        stream_id = 2 * number + 1
        assert stream_id in pair.ended
        assert pair.received[stream_id] == b"".join(map(prefixed, sent))
        pair.answer(stream_id, wanted)
    for call in open_calls:
        assert call.messages == wanted
        assert call.end == End(OK, "")


@pytest.mark.parametrize("size", [16_384, 16_385, 32_768, 40_000])
@pytest.mark.parametrize("message", [None, b"request"])
def test_headers_may_be_longer_than_a_frame(size: int, message: bytes | None) -> None:
    too_much = len(HEADERS + encode_fields([("token", "x" * size)])) - size
    headers = HEADERS + encode_fields([("token", "x" * (size - too_much))])
    assert len(headers) == size
    pair = Pair()
    pair.engine.start(Recorded(), headers, message, last=True)
    pair.exchange()
    assert pair.ended == [1]
    assert pair.received[1] == (prefixed(message) if message else b"")


def test_an_answer_makes_up_for_one_reset_only() -> None:
    """The member counts in this way, and closes a connection with too many resets."""
    pair = Pair()
    answered, *cancelled = calls = [Recorded() for _ in range(4)]
    for call in calls:
        pair.engine.start(call, HEADERS, b"request", last=True)
    for call in cancelled:
        pair.engine.cancel(call)
    pair.exchange()
    pair.answer(answered.id, [b"answer"])
    assert pair.engine.resets == len(cancelled) - 1


def test_calls_that_time_out_together_cause_no_more_resets_than_a_member_allows() -> None:
    engine = ClientEngine()
    calls = [Recorded() for _ in range(RESET_CREDIT + 1)]
    watch = Recorded()
    for call in (*calls, watch):
        engine.start(call, HEADERS, b"", last=call is not watch)
    engine.out.clear()
    for call in (*calls, watch):
        engine.cancel(call)
    assert len(engine.out) < RESET_CREDIT
    assert engine.out[0] == frames.rst_stream_frame(calls[0].id, frames.CANCEL)
    assert engine.out[-1] == frames.rst_stream_frame(watch.id, frames.CANCEL)


@pytest.mark.parametrize("is_paused", [False, True])
def test_requests_that_time_out_before_they_are_sent_cause_few_resets(is_paused: bool) -> None:
    """The connection's window is used up, or the transport's buffer is full."""
    engine = ClientEngine()
    engine.set_paused(is_paused)
    calls = [Recorded() for _ in range(3 * RESET_CREDIT)]
    for call in calls:
        engine.start(call, HEADERS, bytes(3000), last=True)
    for call in calls:
        engine.cancel(call)
    assert engine.resets < RESET_CREDIT // 4


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.long
def test_calls_that_wait_for_room_begin_in_their_order(is_paused: bool) -> None:
    pair = Pair(settings={frames.SETTINGS_MAX_CONCURRENT_STREAMS: 10_000})
    pair.engine.set_paused(is_paused)
    messages = [b"%0500d" % number for number in range(3 * UNSENT_CALLS)]
    for message in messages:
        pair.engine.start(Recorded(), HEADERS, message, last=True)
    assert pair.engine.waiting
    pair.engine.set_paused(False)
    pair.exchange()
    assert len(pair.ended) == len(messages)
    assert [*pair.received.values()] == [*map(prefixed, messages)]


def test_a_slow_reader_stops_its_own_call_only() -> None:
    pair = Pair()
    slow, quick = Recorded(), Recorded()
    for call in (slow, quick):
        pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.send_headers(1, ANSWER)
    sent = 0
    while room := pair.server.local_flow_control_window(1):
        message = prefixed(b"x" * min(16_000, room - 5)) if room > 5 else b"\0" * room
        pair.server.send_data(1, message)
        sent += len(message)
        pair.exchange()
    assert STREAM_WINDOW <= sent <= 3 * STREAM_WINDOW
    pair.answer(3, [b"fast"])
    assert quick.messages == [b"fast"]
    for message in slow.messages:
        pair.engine.read(slow, len(message))
    pair.exchange()
    assert pair.server.local_flow_control_window(1) > 0


def test_a_status_ends_the_call() -> None:
    pair = Pair()
    calls = [Recorded() for _ in range(3)]
    for call in calls:
        pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.answer(1, [], "9", "a%C3%A4 100%25")
    pair.server.send_headers(3, [(":status", "503"), ("content-type", "text/html")])
    pair.server.send_headers(5, [*ANSWER, ("grpc-status", "x")], end_stream=True)
    pair.exchange()
    assert calls[0].end == End(9, "aä 100%")
    assert calls[1].end == End(UNAVAILABLE, "the server does not speak gRPC: HTTP status 503")
    assert calls[2].end is not None
    assert calls[2].end.code == UNKNOWN


def test_a_message_above_the_limit_ends_the_call() -> None:
    pair = Pair()
    call = Recorded(max_message_bytes=10)
    pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.send_headers(1, ANSWER)
    pair.server.send_data(1, prefixed(b"x" * 11))
    pair.exchange()
    assert call.end == End(RESOURCE_EXHAUSTED, "grpc: received message larger than max (11 vs. 10)")


def test_a_closing_connection_says_which_calls_were_not_handled() -> None:
    pair = Pair(settings={frames.SETTINGS_MAX_CONCURRENT_STREAMS: 2})
    handled, refused, waiting = Recorded(), Recorded(), Recorded()
    for call in (handled, refused, waiting):
        pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.close_connection(last_stream_id=1)
    pair.engine.receive(pair.server.data_to_send())
    assert pair.engine.draining
    assert refused.end is not None
    assert refused.end.unprocessed
    assert waiting.end is not None
    assert waiting.end.unprocessed
    assert handled.end is None
    pair.engine.lost("gone")
    assert handled.end == End(UNAVAILABLE, "gone", unprocessed=False)


def test_calls_beyond_the_limit_of_the_member() -> None:
    """They are sent when the member raises its limit. Those that were given up take no memory."""
    pair = Pair(settings={frames.SETTINGS_MAX_CONCURRENT_STREAMS: 1})
    calls = [Recorded() for _ in range(5)]
    for call in calls:
        pair.engine.start(call, HEADERS, b"", last=True)
    for call in calls[1:4]:
        pair.engine.cancel(call)
    assert len(pair.engine.waiting) == 1
    pair.server.update_settings({frames.SETTINGS_MAX_CONCURRENT_STREAMS: 2})
    pair.exchange()
    assert pair.ended == [1, 3]
    pair.answer(3, [b"x"])
    assert calls[4].messages == [b"x"]


def test_an_informational_answer_precedes_the_real_one() -> None:
    pair = Pair()
    call = Recorded()
    pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.send_headers(1, [(":status", "103"), ("link", "x")])
    pair.answer(1, [b"x"])
    assert (call.messages, call.end) == ([b"x"], End(OK, ""))


def test_a_cancelled_call_is_reset_and_hears_no_more() -> None:
    pair = Pair()
    call = Recorded()
    pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.engine.cancel(call)
    sent = b"".join(pair.engine.out)
    assert sent == frames.rst_stream_frame(1, frames.CANCEL)
    pair.engine.receive(frames.frame(frames.DATA, frames.END_STREAM, 1, prefixed(b"late")))
    assert (call.messages, call.end) == ([], None)


def test_a_call_that_cannot_be_cancelled_is_sent_whole_or_cancelled() -> None:
    """A large transaction on a slow line must not be sent to its end after its timeout."""
    pair = Pair()
    whole, part = Recorded(), Recorded()
    for call, size in ((whole, 10), (part, 100_000)):
        call.can_cancel = False
        pair.engine.start(call, HEADERS, bytes(size), last=True)
        pair.engine.out.clear()
        pair.engine.cancel(call)
    assert b"".join(pair.engine.out) == frames.rst_stream_frame(3, frames.CANCEL)
    assert not whole.closed


def test_data_without_trailers_is_an_error() -> None:
    pair = Pair()
    call = Recorded()
    pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.send_headers(1, ANSWER)
    pair.server.send_data(1, prefixed(b"half")[:-1], end_stream=True)
    pair.exchange()
    assert call.end == End(UNAVAILABLE, "the member ended the call without a status")


def test_the_empty_answer_of_a_stopping_etcd_means_unavailable() -> None:
    """Reads and watches then continue at another member. A write may have happened."""
    pair = Pair()
    call = Recorded()
    pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.send_headers(1, [(":status", "200"), ("content-length", "0")], end_stream=True)
    pair.exchange()
    assert call.end == End(UNAVAILABLE, "the member ended the call without a status", unprocessed=False)


def any_frame() -> st.SearchStrategy[bytes]:
    kinds = st.sampled_from([*range(10), 200])
    payload = st.one_of(
        st.binary(max_size=40), st.binary(min_size=8, max_size=8), st.binary(min_size=4, max_size=4)
    )
    return st.builds(frames.frame, kinds, st.integers(0, 255), st.sampled_from((0, 1, 3, 2, 99)), payload)


@given(pieces=st.lists(st.one_of(any_frame(), st.binary(max_size=30)), max_size=30))
def test_hostile_bytes_only_end_the_connection(pieces: list[bytes]) -> None:
    engine = ClientEngine()
    calls = [Recorded(), Recorded()]
    for call in calls:
        engine.start(call, HEADERS, b"request", last=True)
    for piece in pieces:
        engine.receive(piece)
        engine.check_invariants()
    engine.lost("end")
    assert all(call.end is not None for call in calls)


@pytest.mark.parametrize("size", [FRAME_BYTES + 1, (1 << 24) - 1])
def test_a_frame_above_the_announced_size_ends_the_connection(size: int) -> None:
    engine = ClientEngine()
    engine.receive(frames.FRAME_HEADER.pack(size << 8, 0, 1))
    assert "frame larger" in engine.failure


@pytest.mark.parametrize("size", [STREAM_WINDOW // 2, STREAM_WINDOW, STREAM_WINDOW + 1])
def test_the_window_stays_open_for_the_end_of_a_response(size: int) -> None:
    pair, call = Pair(), Recorded()
    pair.engine.start(call, HEADERS, b"", last=True)
    pair.exchange()
    pair.server.send_headers(call.id, ANSWER)
    body = prefixed(bytes(size - 5))
    for at in range(0, size, 1 << 18):
        pair.server.send_data(call.id, body[at : at + (1 << 18)])
        pair.engine.receive(pair.server.data_to_send())
        pair.exchange()
    assert call.messages
    assert pair.server.local_flow_control_window(call.id) > 0
