"""How far a watch has got, and which progress it has asked for. Nothing here does I/O."""

from collections.abc import Iterable, Sequence
from typing import Final, final

from kvorum.client.results import Event
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

ALL_WATCHES: Final = -1
"""The watch ID in the response to a request for progress."""


@final
class WatchCursor:
    """The position of a watch in the store's history, and the evidence that this history is still the same.

    ``take`` returns each event once and each revision whole, wherever a stream ends, provided that the next
    stream begins at ``next`` after ``drop_fragments``.
    """

    def __init__(self, request: pb.WatchCreateRequest, start_revision: int) -> None:
        """``request`` is the one that the watch sends for each stream."""
        self._request: Final = request
        self.next = start_revision
        """The first revision that was not read. 0 before a watch from now on has begun."""
        self.reached = 0
        """The highest revision of the store that a member has reported."""
        self.quiet_since = 0
        """The first revision since the last event that ``next`` has passed because of progress, or 0."""
        self._progress = -1
        """The response to a request for progress. It may come too early, so the watch never resumes here."""
        self._confirmed = 0
        """The last such response of a reliable member. The watch survives compactions up to this revision."""
        self._cluster_id = 0
        self._last: tuple[bytes, list[tuple[int, int]]] | None = None
        """The key of the last event, and the ``_marks`` that a read of it must find before ``next``."""
        self.fragments: Final[list[Event]] = []
        """The events of a revision whose end is missing."""

    @property
    def revision(self) -> int:
        """The revision up to which all events were taken."""
        return max(self.next - 1, self._progress)

    def take(self, response: pb.WatchResponse, converted: Sequence[Event]) -> Sequence[Event]:
        """Return the new events of a response, and note where to continue.

        If further parts of the response follow, the last revision waits for them. The others do not, because
        all parts together can be larger than what a bad connection ever carries.
        """
        # etcd's gRPC proxy may confirm a watch with its start revision, which the store has not reached.
        if not response.created or response.header.revision != self._request.start_revision:
            self.note_revision(response.header.revision)
        events = self.fragments + [event for event in converted if event.kv.mod_revision >= self.next]
        self.fragments.clear()
        if response.fragment and events:
            last = events[-1].revision
            self.fragments.extend(event for event in events if event.revision == last)
            del events[-len(self.fragments) :]
        if response.created:
            self._cluster_id = self._cluster_id or response.header.cluster_id
            self.next = self.next or response.header.revision + 1
        elif response.watch_id != ALL_WATCHES:
            if events:
                self._pass_events(events[-1].revision, response)
            elif not response.fragment and not response.events:
                # A sign of progress: the member has sent all events up to this revision.
                self._pass_quiet(response.header.revision)
        return events

    def drop_fragments(self) -> None:
        """Forget an incomplete revision, because a new stream sends all of it again."""
        self.fragments.clear()

    def note_revision(self, revision: int) -> None:
        """Record a revision that the store has reached. The watch fails if it resumes at a lower one."""
        self.reached = max(self.reached, revision)

    def note_progress(self, revision: int, *, is_reliable: bool) -> None:
        if is_reliable:
            self._confirmed = max(self._confirmed, revision)
        self._progress = max(self._progress, revision)

    def pass_compaction(self, revision: int) -> bool:
        """Skip the compacted revisions that are known to have no events. Return whether there are any.

        Later ones are not skipped, because a restored cluster may have reused them.
        """
        quiet_until = min(revision, self._confirmed)
        if not 0 < self.next <= quiet_until:
            return False
        self._pass_quiet(quiet_until)
        return True

    def probe(self, revision: int = 0) -> pb.RangeRequest:
        """Return a read of as little as possible of the watched keys, as of a revision."""
        key = self._last[0] if self._last else self._request.key or b"\0"
        return pb.RangeRequest(key=key, count_only=not self._last, revision=revision)

    def contradicts(self, found: pb.RangeResponse) -> bool:
        """Return whether a ``probe`` before ``next`` belongs to another history than the events so far."""
        if not self._cluster_id:
            return False
        is_lost = self._last is not None and self._last[1] != _marks(found.kvs)
        return is_lost or found.header.cluster_id != self._cluster_id

    def _pass_events(self, revision: int, response: pb.WatchResponse) -> None:
        self.next, self._last, self.quiet_since = revision + 1, None, 0
        if self._confirmed >= self.next:  # that progress belongs to the history before a restore
            self._confirmed, self._progress = 0, -1
        if response.events and not (response.fragment or self._request.filters):
            raw = response.events[-1]
            self._last = raw.kv.key, [] if raw.type == kv_pb2.Event.DELETE else _marks([raw.kv])

    def _pass_quiet(self, revision: int) -> None:
        """Continue after a revision up to which a member has reported that there are no further events."""
        if revision >= self.next:
            self.quiet_since, self.next = self.quiet_since or self.next, revision + 1


@final
class ProgressRequests:
    """Tells the reader's requests for progress from those that the watch sends by itself."""

    def __init__(self) -> None:
        self.is_wanted = False
        """Whether the reader waits for a response."""
        self.answers = 0
        """The number of responses for the reader. Each ends its batch."""
        self.reliable_stream: object = None
        """The stream on which the watch has asked by itself, because its member is reliable."""
        self._unanswered = 0
        """How often such a request was due since the last response."""

    def is_due(self, stream: object) -> bool:
        """Count an interval on the stream of a reliable member, and return whether to ask it.

        The pause doubles while no response comes, because etcd's proxy only logs an error for each request.
        """
        self._unanswered = self._unanswered + 1 if stream is self.reliable_stream else 1
        self.reliable_stream = stream
        return self._unanswered.bit_count() == 1

    def note_response(self) -> None:
        """Note a response, which is for the reader unless only the watch has asked."""
        if self.is_wanted or not self._unanswered:
            self.answers += 1
        self.is_wanted, self._unanswered = False, 0

    def ignore_response(self) -> None:
        """Note a response that only keeps the stream from being idle."""
        self._unanswered = 0


def _marks(kvs: Iterable[kv_pb2.KeyValue]) -> list[tuple[int, int]]:
    """Return what identifies these writes, without keeping their values."""
    return [(kv.mod_revision, hash(kv.value)) for kv in kvs]
