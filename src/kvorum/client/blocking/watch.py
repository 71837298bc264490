"""The blocking form of ``watch.py``. Written by ``scripts/blocking_client.py``."""

from collections.abc import Sequence
from contextlib import suppress
from typing import final

from kvorum.client.errors import EtcdError
from kvorum.client.expiry import Seconds
from kvorum.client.interruptions.blocks import guarded
from kvorum.client.results import Event
from kvorum.client.threads.portal import BlockingContext
from kvorum.client.watch import AsyncWatch


@final
@guarded
class Watch(BlockingContext[AsyncWatch]):
    """The changes of a key or a range, as an iterator.

        with client.watch(prefix("jobs/")) as events:
            for event in events:
                ...

    Once the block is entered, the watch is active, so that no later change is missed. The block also closes
    the watch. ``watch`` explains when one without a block begins.

    Guarantees: events come in the order of their revisions, each one once. If the connection or the member
    fails, the watch continues at another member where it stopped. A slow reader delays only its own events.
    If its login is refused then, it logs a warning and keeps trying, so that it survives a new password.

    The watch asks for progress every 5 s, so that it can resume after a compaction although its keys are
    quiet. With etcd before 3.5.13 or its gRPC proxy, it relies on their notification every ten minutes.

    Reading it may fail.

    Raises:
        CompactedError: Events that the watch may need were compacted, for example while it had no member.
        FutureRevisionError: The cluster was restored from a backup: it has an older revision or another ID,
            lacks the last event, or has a write that the watch has passed without seeing it. Only a restore
            that bumps the revision is certain to end the watch, because that last check sees no deletions,
            and no ranges of more than 10,000 keys.
        EtcdError: The user may not read the keys, or the member refuses the watch for another reason.
    """

    @property
    def revision(self) -> int:
        """The revision up to which all events were read. A new watch can begin at the next one.

        See ``request_progress`` for old releases of etcd.
        """
        return self._inner.revision

    @property
    def closed(self) -> bool:
        """Whether the watch has ended, and all its events were read."""
        return self._inner.closed

    def __exit__(self, error: type[BaseException] | None = None, *_: object) -> None:
        with suppress(EtcdError):  # the client is closed already
            self._portal.leave(self._inner, error)

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        if self._inner._events and self._portal.runs_by_itself:
            try:
                # Python handles signals after a direct call of popleft, so Ctrl-C would lose the event.
                for event in self._inner._taken_events:
                    return event
            except IndexError:
                pass  # another thread has taken it
        return self._portal.next(self._inner.__anext__(), self._inner._unread)

    def batch(self, *, wait_seconds: Seconds | None = None) -> Sequence[Event]:
        """Return the events that arrived together. It contains all changes of each revision in it.

        An empty batch means that the watch is ``closed``, that the member has reported progress, or that
        ``wait_seconds`` have passed. None means no limit. If the watch has not begun yet, the call first
        waits for that, up to the client's timeout.

        The watch waits through an outage, so an empty batch does not prove that the keys are unchanged.
        ``revision`` tells how far the watch has got.
        """
        return self._portal.run(self._inner.batch(wait_seconds=wait_seconds), self._inner._unread_batch)

    def request_progress(self) -> None:
        """Ask the member how far the watch has got. The response is an empty batch, and sets ``revision``.

        etcd's gRPC proxy does not ask the member.
        etcd may ignore the request while the watch is behind. Before 3.4.25 and 3.5.8 it responds at once,
        and older events may still follow. So the watch does not resume from such a response.
        """
        self._portal.call(lambda: self._inner.request_progress())

    def close(self) -> None:
        """End the watch. Events that have arrived can still be read, but a huge response may be lost."""
        with suppress(EtcdError):  # the client is closed already
            self._portal.call(lambda: self._inner.close())
