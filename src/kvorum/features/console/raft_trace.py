"""Records what Raft does, for the streams of ``Inspect.TraceRaft``.

The tracer is attached to the Ready loop only while a stream is open. It sends one response to all streams in
each interval. Within an interval it records everything until the sample is full, and then only elections,
snapshots and the membership. Each response ends with the current state, if that has changed.

The tracer never waits, and its faults end only the streams.
"""

from collections.abc import Sequence
from typing import Final, final

from kvorum.errors import INTERNAL, RESOURCE_EXHAUSTED, EtcdError
from kvorum.features.console.raft_views import election_key, log_key, message_view, state_view
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto.inspect_pb2 import TraceRaftResponse
from kvorum.raft import types
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import Message
from kvorum.runtime.timers import Timers
from kvorum.server.ready import ReadyLoop
from kvorum.telemetry.logging import Logger

MAX_STREAMS: Final = 16
"""Open traces. Each page of the console has one. They share the recording, so each costs only its writes."""
INTERVAL_SECONDS: Final = 0.1
"""The interval between two responses. A member that is killed loses the events of this time."""
SAMPLE_MESSAGES: Final = 24
"""Ordinary messages in one interval of a busy member."""
BURST_MESSAGES: Final = 400
"""The same after a quiet time. A dozen writes fit, so a person who tries some sees every message."""
STATE_COST: Final = 4
"""A state counts as this many messages, because it takes that much longer to record."""
MAX_RARE_EVENTS: Final = 256
"""Votes, changes of the role and the like in one interval. An election among seven members has about 25."""

_NEVER_SKIPPED: Final = frozenset((
    types.MSG_PRE_VOTE, types.MSG_PRE_VOTE_RESP, types.MSG_VOTE, types.MSG_VOTE_RESP, types.MSG_SNAP,
    types.MSG_TRANSFER_LEADER, types.MSG_TIMEOUT_NOW,
))  # fmt: skip


@final
class RaftTracer:
    """The trace of one member. Invariant: ``_is_attached`` ⇔ a timer for ``_flush`` runs."""

    def __init__(self, raft: RawNode, loop: ReadyLoop, timers: Timers, log: Logger) -> None:
        self._raft: Final = raft.core
        self._loop: Final = loop
        self._timers: Final = timers
        self._log: Final = log
        self._readers: Final[dict[StreamCall, None]] = {}
        self._is_attached = False
        self._election_key: object = None
        self._log_key: object = None
        self._fault: Exception | None = None
        self._sample_left = BURST_MESSAGES
        self._begin_interval()

    def add(self, reader: StreamCall) -> None:
        """Send the trace to a reader. Raises EtcdError if there are too many."""
        if len(self._readers) >= MAX_STREAMS:
            raise EtcdError(RESOURCE_EXHAUSTED, "too many traces of Raft are open")
        if not self._is_attached:
            self._timers.call_later(INTERVAL_SECONDS, self._flush)
            self._loop.set_observer(self.observe)
            self._is_attached = True
        self._readers[reader] = None
        self._log_key = None  # the reader needs a state

    def remove(self, reader: StreamCall) -> None:
        self._readers.pop(reader, None)

    def observe(self, messages: Sequence[Message]) -> None:
        """Record the state if it has changed, and then the messages that the member sends now."""
        try:
            if self._sample_left > 0 or election_key(self._raft) != self._election_key:
                self._record_state()
            if messages:
                self._record_messages(messages)
        except Exception as error:
            self._fault = error

    def _begin_interval(self) -> None:
        self._response = TraceRaftResponse()
        self._sample_left = min(max(self._sample_left, 0) + SAMPLE_MESSAGES, BURST_MESSAGES)
        self._rare_left = MAX_RARE_EVENTS
        self._skipped = 0

    def _record_state(self) -> None:
        stored = self._raft.log.stable
        election, log = election_key(self._raft), log_key(self._raft.log, stored)
        if election != self._election_key:
            self._election_key, self._log_key = election, None
            if not self._admit_rare_event():
                return
        if log != self._log_key:
            self._log_key = log
            self._sample_left -= STATE_COST
            self._response.events.add(seconds=self._timers.time(), state=state_view(self._raft, stored))

    def _record_messages(self, messages: Sequence[Message]) -> None:
        sent = []
        for message in messages:
            if message.type in _NEVER_SKIPPED:
                if self._admit_rare_event():
                    sent.append(message_view(message))
            elif self._sample_left > 0:
                self._sample_left -= 1
                sent.append(message_view(message))
            else:
                self._skipped += 1
        if sent:
            self._response.events.add(seconds=self._timers.time(), sent=sent)

    def _admit_rare_event(self) -> bool:
        self._rare_left -= 1
        return self._rare_left >= 0

    def _flush(self) -> None:
        try:
            self._send_response()
        except Exception as error:
            self._log.error("the trace of Raft failed; the member continues", error=error)
            for reader in list(self._readers):
                self._end(reader, INTERNAL, "the trace has failed")
        self._begin_interval()
        if self._readers:
            self._timers.call_later(INTERVAL_SECONDS, self._flush)
        else:
            self._loop.set_observer(None)
            self._is_attached = False

    def _send_response(self) -> None:
        fault, self._fault = self._fault, None
        if fault is not None:
            raise fault
        self._record_state()
        response = self._response
        response.skipped, response.lost = self._skipped, max(0, -self._rare_left)
        response.seconds = self._timers.time()
        encoded = response.SerializeToString()
        for reader in list(self._readers):
            if not reader.write_nowait(encoded):
                self._end(reader, RESOURCE_EXHAUSTED, "the client reads the trace too slowly")

    def _end(self, reader: StreamCall, code: int, message: str) -> None:
        self.remove(reader)
        reader.close(code, message)
