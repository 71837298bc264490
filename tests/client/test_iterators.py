"""A loop over a blocking watch takes the events that have arrived without a call to the client's thread."""

import asyncio
import signal
from collections.abc import Iterator
from itertools import islice
from types import FrameType
from typing import Any, Final

import pytest

from kvorum.client import Client, EtcdError, Event, Put, Watch, prefix

pytestmark = pytest.mark.long
KEYS: Final = [b"iterated/%04d" % number for number in range(1000)]


@pytest.fixture
def watch(client: Client) -> Iterator[Watch]:
    """A watch whose next response has one deletion for each of ``KEYS``, in one revision."""
    for first in range(0, len(KEYS), 100):
        client.txn(then=[Put(key, "") for key in KEYS[first : first + 100]])
    with client.watch(prefix("iterated/")) as found:
        client.delete(prefix("iterated/"))
        yield found


def record_tasks(client: Client) -> list[str]:
    """Return a list that grows with each task in the client's thread. Each blocking call needs a task."""
    names: list[str] = []

    def create(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
        names.append(coroutine.__qualname__)
        return asyncio.Task(coroutine, loop=loop, **options)

    client._portal.call(lambda: asyncio.get_running_loop().set_task_factory(create))
    return names


def test_a_loop_over_a_watch_needs_one_call_for_each_response(client: Client, watch: Watch) -> None:
    tasks = record_tasks(client)
    assert [event.key for event in islice(watch, len(KEYS))] == KEYS
    assert tasks.count("AsyncWatch.__anext__") == 1


def test_a_scan_needs_far_fewer_calls_than_it_has_keys(client: Client, watch: Watch) -> None:
    tasks = record_tasks(client)
    assert [kv.key for kv in client.scan(prefix("iterated/"), revision=watch.revision)] == KEYS
    assert 0 < len(tasks) < len(KEYS) / 10


def test_batch_and_revision_continue_where_a_loop_has_stopped(watch: Watch) -> None:
    events = list(islice(watch, 10))
    assert watch.revision == events[0].revision - 1
    events += watch.batch()
    assert [event.key for event in events] == KEYS
    assert watch.revision == events[0].revision


def test_a_closed_watch_returns_the_events_that_have_arrived(watch: Watch) -> None:
    next(watch)
    watch.close()
    assert not watch.closed
    assert [event.key for event in watch] == KEYS[1:]
    assert watch.closed


def test_closing_the_client_ends_a_loop_at_once(client: Client, watch: Watch) -> None:
    next(watch)
    client.close()
    with pytest.raises(EtcdError, match="the client was closed"):
        next(watch)


def test_an_interruption_loses_no_event_that_has_arrived(watch: Watch) -> None:
    def interrupt(_: int, frame: FrameType | None) -> None:
        if frame is not None and frame.f_code is Watch.__next__.__code__:
            raise KeyboardInterrupt

    seen: list[Event] = [next(watch)]
    watch.close()
    before = signal.signal(signal.SIGALRM, interrupt)
    try:
        while not watch.closed:
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.00001)
                seen.extend(islice(watch, min(50, len(KEYS) - len(seen))))
            except KeyboardInterrupt:
                continue
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    assert [event.key for event in seen] == KEYS
