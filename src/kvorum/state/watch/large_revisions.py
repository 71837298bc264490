"""Delivery of a revision with very many changes, in steps.

Matching the events of a million changes takes seconds. Between the steps, watchers may be cancelled and other
revisions may be applied. No watcher is added to the cohort after the first step.

The changes are sorted by key, so a watcher receives a *section* of them. This takes two numbers per range,
even if very many ranges overlap. Watchers leave the cohort as soon as they are served, those with the fewest
events first. So they do not wait for a client that watches very many ranges. If the delivery takes long
while other revisions wait or the queues are full, it stops. ``CatchUp`` then reads the revision again for
the remaining watchers.

All watchers have to catch up after such a revision. So that they are not cancelled through no fault of their
own, a compaction waits up to 3 seconds for watchers that are catching up.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.base.limits import WATCH_CATCH_UP_BYTES
from kvorum.runtime.garbage import Freezer
from kvorum.state.watch.response import Event, EventBatch
from kvorum.state.watch.watcher import Watcher, WatcherGroup
from kvorum.storage.mvcc.scan import CompactedError
from kvorum.storage.mvcc.sorting import Sorter

if TYPE_CHECKING:
    from kvorum.state.watch.hub import WatchHub

type Change = tuple[int, bytes, bytes]
"""The revision, the key, and the KeyValue as an event carries it."""
type Steps = Iterator[int]
"""Each step returns how much work it was, in watchers moved or events created."""
type Section = tuple[int, int]
"""A section of the changes in the order of their keys: the first, and the one after the last."""

_key_of: Final = itemgetter(1)
_SECTIONS_IN_A_TURN: Final = 4
"""A delivery may stop once its sections add up to so many times the changes of the revision. To read and sort
the revision again takes about as long as one section with all changes."""
_FREED_PER_EVENT: Final = 3
"""How many changes are freed in the time that is needed to create an event."""


@final
class LargeRevision:
    """One revision and the cohorts that need it.

    Args:
        revision: the revision of all changes.
        cohort: the first watchers; the group belongs to this object until the last step is done.
        parts: the changes, one part per step.
        hub: its deliverer queues the events.
        at_once: number of events created, or watchers served, in one step.
    """

    def __init__(
        self,
        revision: int,
        cohort: WatcherGroup,
        parts: Iterable[list[Change]],
        hub: WatchHub,
        at_once: int,
    ) -> None:
        self.revision: Final = revision
        self.cohorts: Final = [cohort]
        self.events_built = 0
        self.source: list[bytes] = []
        """The list from which ``parts`` reads, if the revision was just applied."""
        self._parts: Final = parts
        self._hub: Final = hub
        self._delivery: Final = hub.deliverer
        self._at_once: Final = at_once

    def drop_cancelled(self) -> None:
        """Remove the last cohorts if their watchers were cancelled. No cohort remains if all of them were."""
        while self.cohorts and not self.cohorts[-1].size:
            self.cohorts.pop()

    def steps(self, others_wait: Callable[[], bool]) -> Steps:
        """Deliver the revision, one step per ``next``. If it stops early, watchers remain in ``cohorts``."""
        changes: list[Change] = []
        freezer = Freezer()
        for work in self._steps(changes, others_wait):
            freezer.step(work, len(changes))
            yield work

    def _steps(self, changes: list[Change], others_wait: Callable[[], bool]) -> Steps:
        sorter: Sorter[tuple[int, bytes]] = Sorter(_key_of, descending=False, limit=0)
        try:
            for part in self._parts:
                sorter.add([(place, key) for place, (_, key, _) in enumerate(part, len(changes))])
                changes += part
                yield self._at_once
                self.drop_cancelled()
                if not self.cohorts:
                    yield from self._abandon(sorter, changes)
                    return
        except CompactedError:
            yield from self._abandon(sorter, changes)
            raise
        by_key: list[tuple[int, bytes]] = []
        for some in sorter.parts():
            by_key += some
            yield self._at_once
        sections: dict[Section, list[list[Watcher]]] = {}
        yield from self._match(by_key, sections)
        events: list[Event | None] = [None] * len(changes)
        left = _SECTIONS_IN_A_TURN * len(changes)
        for section in sorted(sections, key=lambda section: section[1] - section[0]):
            if left < 0 and (others_wait() or self._hub.is_full):
                break
            left -= section[1] - section[0]
            yield from self._deliver(section, sections[section], by_key, changes, events)
        yield from self._free(events, by_key, changes, self.source)

    def _abandon(self, sorter: Sorter[tuple[int, bytes]], changes: list[Change]) -> Steps:
        """Free all changes without delivering them."""
        yield from (self._at_once for _ in sorter.free())
        yield from self._free(changes, self.source)

    def _free(self, *lists: list[Any]) -> Steps:
        """Empty lists in steps. Freeing a million changes and their events at once would take 0.4 s."""
        while any(lists):
            for items in lists:
                del items[-_FREED_PER_EVENT * self._at_once :]
            yield self._at_once

    def _match(self, by_key: list[tuple[int, bytes]], sections: dict[Section, list[list[Watcher]]]) -> Steps:
        """Add each subscriber list to its section, or serve it if no change matches.

        Watchers that begin at a later revision are served, too. They must not end if this one is compacted.
        """
        for subscribers in chain.from_iterable(cohort.subscriber_lists() for cohort in self.cohorts):
            yield 1
            yield from self._pass_over([one for one in subscribers if one.next_revision > self.revision])
            if not subscribers:  # all of them were cancelled
                continue
            section = _section(by_key, subscribers[0])
            if section[0] < section[1]:
                sections.setdefault(section, []).append(subscribers)
            else:
                yield from self._pass_over(subscribers.copy())

    def _deliver(
        self,
        section: Section,
        subscriber_lists: list[list[Watcher]],
        by_key: list[tuple[int, bytes]],
        changes: list[Change],
        events: list[Event | None],
    ) -> Steps:
        """Deliver a section to its watchers. ``events`` has those that exist already, by their place."""
        for subscribers in subscriber_lists:
            # From the end, because the last watcher takes the place of one that is removed.
            for end in range(len(subscribers), 0, -self._at_once):
                watchers = subscribers[max(end - self._at_once, 0) : end]
                self._delivery.block_full(watchers, self.revision)
                yield len(watchers)
        if not any(subscriber_lists):
            return
        received: list[Event] = []
        for places in _in_order(by_key, section, self._at_once):
            for place in places:
                event = events[place]
                if event is None:
                    event = events[place] = Event(*changes[place])
                    self.events_built += 1
                received.append(event)
            yield len(places) or self._at_once  # no places while they are sorted
        batch = EventBatch(self._hub.header(self.revision), received, self._delivery)
        for subscribers in subscriber_lists:
            yield from self._serve(subscribers, batch)

    def _serve(self, subscribers: list[Watcher], batch: EventBatch) -> Steps:
        """Serve watchers, one form of the response at a time. Build none for a stream that is full by now."""
        while subscribers:  # the hub removes them
            self._delivery.block_full(subscribers[-self._at_once :], self.revision)
            if not subscribers:
                return
            last = subscribers[-1]
            yield from batch.build(last.variant, self._at_once)
            responses = 1
            if last.fragment:
                max_bytes = self._hub.max_response_bytes
                for _ in batch.build_fragments(last.variant, last.id_field, max_bytes):
                    yield self._at_once
                responses = batch.fragment_count(last.variant, max_bytes)
            watchers, form = subscribers[-max(self._at_once // responses, 1) :], _form_of(last)
            self._delivery.serve([one for one in watchers if _form_of(one) == form], batch, self.revision)
            yield min(len(watchers) * responses, self._at_once)

    def _pass_over(self, watchers: list[Watcher]) -> Steps:
        """Let watchers read on that get no event."""
        for at in range(0, len(watchers), self._at_once):
            some = watchers[at : at + self._at_once]
            self._delivery.serve(some, None, self.revision)
            yield len(some)


def _form_of(watcher: Watcher) -> tuple[int, int]:
    """Return the same value for watchers that share a response. Fragments depend on the ID's length."""
    return watcher.variant, len(watcher.id_field) if watcher.fragment else -1


def _section(by_key: list[tuple[int, bytes]], watcher: Watcher) -> Section:
    begin = bisect_left(by_key, watcher.key, key=_key_of)
    if watcher.single:
        return begin, bisect_right(by_key, watcher.key, begin, key=_key_of)
    if watcher.end is None:
        return begin, len(by_key)
    return begin, bisect_left(by_key, watcher.end, begin, key=_key_of)


def _in_order(by_key: list[tuple[int, bytes]], section: Section, at_once: int) -> Iterator[list[int]]:
    """Yield the places of a section's changes in the order of the transaction, in parts."""
    begin, end = section
    if end - begin <= at_once:
        yield sorted([place for place, _ in by_key[begin:end]])
        return
    sorter: Sorter[int] = Sorter(int, descending=False, limit=0)
    for at in range(begin, end, at_once):
        sorter.add([place for place, _ in by_key[at : min(at + at_once, end)]])
        yield []
    yield from sorter.parts()


@final
class LargeRevisions:
    """Large revisions that are delivered one after the other, because each may need much memory.

    Watchers that need the same revision before its delivery begins share it.
    """

    def __init__(self) -> None:
        self._waiting: Final[dict[int, LargeRevision]] = {}
        self._current: LargeRevision | None = None
        self._steps: Steps = iter(())

    def __iter__(self) -> Iterator[LargeRevision]:
        """Yield all revisions, the one in progress first."""
        if self._current is not None:
            yield self._current
        yield from self._waiting.values()

    def add(self, large: LargeRevision) -> None:
        """Add a revision, or its cohorts to the same one."""
        same = self._waiting.setdefault(large.revision, large)
        if same is not large:
            same.drop_cancelled()
            same.cohorts.extend(large.cohorts)

    def current(self) -> tuple[LargeRevision, Steps] | None:
        """Return the revision in progress and its steps. Begin the next one if necessary."""
        if self._current is None:
            if not self._waiting:
                return None
            self._current = self._waiting.pop(next(iter(self._waiting)))
            self._steps = self._current.steps(lambda: bool(self._waiting))
        return self._current, self._steps

    def end_current(self) -> None:
        self._current = None
        self._steps = iter(())


def first_long_revision(matched: list[tuple[list[Watcher], EventBatch]], until: int) -> int:
    """Return the first revision whose events are too long for one step, but at most ``until``."""
    sizes: Counter[int] = Counter()
    for event in {event for _, batch in matched for event in batch.events}:
        sizes[event.revision] += event.size_bytes
    return min([until, *(revision for revision, size in sizes.items() if size > WATCH_CATCH_UP_BYTES)])


def is_first_alone(changes: list[Change]) -> bool:
    return len(changes) == 1 or (len(changes) > 1 and changes[0][0] < changes[1][0])
