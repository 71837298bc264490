"""A program's watch streams on one server, and the way to know that all due events have arrived.

The harness does not sleep. A stream sends the responses of its synchronized watches in the
order of revisions. The harness therefore has its own watch on each stream, for a marker key that it writes.
The marker's event shows that all earlier events were sent.

Watches that begin in the past catch up in passes over all of them. Once a later such watch has received its
event, the earlier ones have had their turn, and the next write comes after their events.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.proto import rpc_pb2 as pb
from tests.support.client import Client
from tests.system.api.differential import normalize
from tests.system.api.differential.streams import WatchStream
from tests.system.api.differential.transcript import MARKER, Item, transcribe

MARKER_ID: Final = 1 << 40
"""The ID of the harness's watch on every stream. Programs use smaller IDs."""

PROGRESS_ID: Final = -1
"""The watch ID of a response to a progress request."""


@final
class ProgramStream:
    """One stream of the program, with the watch of the marker."""

    def __init__(self, client: Client) -> None:
        self._stream: Final = WatchStream(client)
        self._stream.create(watch_id=MARKER_ID, key=MARKER)
        at = self._stream.wait(lambda response: response.created, "the marker's watch")
        self.refusal: Final = self._stream.responses[at].cancel_reason
        """Why the user may not watch the marker, which makes the stream useless; else empty."""

    def create(self, request: pb.WatchCreateRequest) -> pb.WatchResponse:
        """Create a watch. Returns the response."""
        since = len(self._stream.responses)
        self._stream.send(pb.WatchRequest(create_request=request))
        at = self._stream.wait(lambda response: response.created, f"the answer to {request}", since)
        return self._stream.responses[at]

    def exchange(self, *requests: pb.WatchRequest) -> list[pb.WatchResponse]:
        """Send requests, then a progress request. Returns the responses without events."""
        since = len(self._stream.responses)
        progress = pb.WatchRequest(progress_request=pb.WatchProgressRequest())
        for request in (*requests, *self._cancels_of_compacted(), progress):
            self._stream.send(request)
        at = self._stream.wait(
            lambda response: response.watch_id == PROGRESS_ID and not response.created,
            "a progress response",
            since,
        )
        return [answer for answer in self._stream.responses[since : at + 1] if not answer.events]

    def _cancels_of_compacted(self) -> list[pb.WatchRequest]:
        """etcd ignores progress requests until the client cancels the watches that a compaction ended."""
        last = {response.watch_id: response for response in list(self._stream.responses)}
        return [
            pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id))
            for watch_id in sorted(last)
            if last[watch_id].compact_revision
        ]

    def wait_marker(self, revision: int) -> None:
        """Wait until the marker's event at ``revision`` has arrived."""
        self._stream.wait(
            lambda response: (
                response.watch_id == MARKER_ID
                and any(event.kv.mod_revision >= revision for event in response.events)
            ),
            f"the event of revision {revision} on a watch that sees it",
        )

    def half_close(self) -> None:
        """Close the request side of the stream."""
        self._stream.half_close()

    def close(self) -> None:
        """Cancel the stream."""
        self._stream.close()

    def transcript(self, base: int) -> dict[int, list[Item]]:
        """Return the items delivered so far, by watch ID."""
        delivered = transcribe(
            [pb.WatchResponse.FromString(each.SerializeToString()) for each in list(self._stream.responses)],
            base,
        )
        del delivered[MARKER_ID]
        return delivered


@final
class Control:
    """The harness's own stream: it watches all keys, and shows when watches from the past have caught up."""

    def __init__(self, client: Client) -> None:
        self._stream: Final = WatchStream(client)
        self._stream.create(watch_id=1, key=b"\0", range_end=b"\0")
        self._stream.wait(lambda response: response.created, "the watch on everything")
        self._followers = 1

    @property
    def position(self) -> int:
        """The number of responses so far."""
        return len(self._stream.responses)

    def wait_event(self, key: bytes, kind: int, since: int) -> int:
        """Wait for a put (0) or delete (1) of a key after ``position``. Returns its revision."""
        found: list[int] = []

        def wanted(response: pb.WatchResponse) -> bool:
            found.extend(
                event.kv.mod_revision
                for event in response.events
                if event.kv.key == key and event.type == kind
            )
            return bool(found)

        self._stream.wait(wanted, f"event {kind} of {key!r}", since)
        return found[0]

    def follow(self, revision: int) -> None:
        """Watch the marker from its write at ``revision``, and wait for that event."""
        self._followers += 1
        mine = self._followers
        since = self.position
        self._stream.create(watch_id=mine, key=MARKER, start_revision=revision)
        self._stream.wait(
            lambda response: response.watch_id == mine and bool(response.events),
            "an event of the past",
            since,
        )
        self._stream.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=mine)))
        self._stream.wait(
            lambda response: response.watch_id == mine and response.canceled, "the end of a watch", since
        )

    def forget(self) -> None:
        """Drop the responses so far."""
        self._stream.forget()

    def close(self) -> None:
        """Cancel the stream."""
        self._stream.close()


@final
class Watching:
    """All of a program's streams on one server. ``user`` returns the connection for a new stream."""

    def __init__(self, client: Client, user: Callable[[], Client]) -> None:
        self._client: Final = client
        self._user: Final = user
        self._streams: Final[dict[int, ProgramStream]] = {}
        self._half_closed: Final[list[ProgramStream]] = []
        self._control: Control | None = None
        self._behind = False  # whether a watch from the past may still be catching up

    @property
    def control(self) -> Control:
        """The harness's own stream, opened at first use."""
        if self._control is None:
            self._control = Control(self._client)
        return self._control

    @property
    def _open(self) -> list[ProgramStream]:
        return [*self._streams.values(), *self._half_closed]

    def stream(self, number: int) -> ProgramStream:
        """Return a stream of the program, opened at first use."""
        if number not in self._streams:
            self._streams[number] = ProgramStream(self._user())
        return self._streams[number]

    def create(self, number: int, request: pb.WatchCreateRequest) -> pb.WatchResponse | str:
        """Create a watch on a stream. Returns the response, or why the stream could not be opened."""
        if refusal := self.stream(number).refusal:
            self._streams.pop(number).close()
            return refusal
        answer = self.stream(number).create(request)
        copy = pb.WatchResponse.FromString(answer.SerializeToString())
        if request.start_revision != 0 and request.start_revision <= copy.header.revision:
            self._behind = True
        normalize.without_ids(copy)
        return copy

    def exchange(self, number: int, *requests: pb.WatchRequest) -> list[pb.WatchResponse]:
        """Wait for all due events, then send cancel or progress requests. Returns the responses."""
        stream = self.stream(number)
        self.settle()
        answers = []
        for answer in stream.exchange(*requests):
            copy = pb.WatchResponse.FromString(answer.SerializeToString())
            normalize.without_ids(copy)
            answers.append(copy)
        return answers

    def settle(self) -> None:
        """Wait until every watch has received all its events. Raises StuckError."""
        if not self._open:
            return
        if self._behind:
            self.control.follow(self._write_marker())
            self._behind = False
        revision = self._write_marker()
        for stream in self._open:
            stream.wait_marker(revision)

    def half_close(self, number: int) -> object:
        """Close the request side of a stream. etcd continues to send events to its watches."""
        if number not in self._streams:
            return "not open"
        stream = self._streams.pop(number)
        stream.half_close()
        self._half_closed.append(stream)
        return "half-closed"

    def end(self, base: int) -> object:
        """Close the program's streams. Returns what they delivered."""
        self.settle()
        delivered = {number: stream.transcript(base) for number, stream in sorted(self._streams.items())}
        half_closed = [stream.transcript(base) for stream in self._half_closed]
        self.abandon()
        return delivered, half_closed

    def abandon(self) -> None:
        """Close the program's streams."""
        for stream in self._open:
            stream.close()
        self._streams.clear()
        self._half_closed.clear()
        self._behind = False
        if self._control is not None:
            self._control.forget()

    def close(self) -> None:
        """Close all streams."""
        self.abandon()
        self.close_control()

    def close_control(self) -> None:
        """Close the harness's own stream. Its next use opens another."""
        if self._control is not None:
            self._control.close()
            self._control = None

    def _write_marker(self) -> int:
        return self._client.put(MARKER, b"").header.revision
