"""Convert the responses of a watch to a form that does not depend on their batching.

Responses are split into revisions. The events of a revision must be in order and in one response, unless that
response is marked as a fragment. A violation of the Watch API's guarantees becomes an item of its own. It
thus counts as a difference, even if both servers caused it.
"""

from typing import Final, final

from kvorum.proto import kv_pb2 as kv
from kvorum.proto import rpc_pb2 as pb
from tests.system.api.differential import normalize

MARKER: Final = b"\xfe\xfe-marker"
"""A key that the harness writes to see how far a server has progressed. Programs never use it."""

Item = tuple[object, ...]


@final
class Transcript:
    """The events and control responses of one watch ID on one stream."""

    def __init__(self, base: int) -> None:
        self.items: Final[list[Item]] = []
        self._base: Final = base
        self._last_revision = 0
        self._unfinished = False  # the last response was a fragment, and more follow

    def add(self, response: pb.WatchResponse) -> None:
        """Append a response. This may modify it."""
        if response.created or response.canceled or not response.events:
            self._add_control(response)
        else:
            self._add_events(response)

    def _add_control(self, response: pb.WatchResponse) -> None:
        if response.created:
            self._last_revision = 0
        normalize.without_ids(response)
        self.items.append(("control", response))

    def _add_events(self, response: pb.WatchResponse) -> None:
        if response.events[0].kv.mod_revision == self._last_revision and not self._unfinished:
            self.items.append(("revision split over two responses", self._last_revision - self._base))
        for event in response.events:
            revision = event.kv.mod_revision
            if revision < self._last_revision:
                self.items.append(("delivered again or late", revision - self._base))
            if revision > response.header.revision:
                self.items.append(("event newer than its header", revision - self._base))
            self._last_revision = revision
            if event.kv.key != MARKER:
                self._add_event(revision - self._base, event)
        self._unfinished = response.fragment

    def _add_event(self, revision: int, event: kv.Event) -> None:
        if self.items and self.items[-1][0] == revision:
            self.items[-1] = (*self.items[-1], event)
        else:
            self.items.append((revision, event))


def transcribe(responses: list[pb.WatchResponse], base: int) -> dict[int, list[Item]]:
    """Split the responses of a stream by watch ID."""
    transcripts: dict[int, Transcript] = {}
    for response in responses:
        transcripts.setdefault(response.watch_id, Transcript(base)).add(response)
    return {watch_id: transcript.items for watch_id, transcript in sorted(transcripts.items())}
