"""The pauses between the slices of a compaction (``--compaction-sleep-interval``)."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvorum.runtime.scheduler import scheduler_of
from kvorum.server.maintenance.background_jobs import BackgroundJobs
from kvorum.server.options import NodeOptions
from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
from tests.state.watch.history import MemoryHistory
from tests.state.watch.reader import header

CHANGES = 10_000
BATCH = 1000
INTERVAL = 0.01


class SlowLoop:
    """Runs timers on demand. Its clock advances so fast that a slice handles a small part of a batch."""

    def __init__(self) -> None:
        self._now = 0.0
        self._timers: list[tuple[float, Callable[[], None]]] = []

    def time(self) -> float:
        self._now += 0.001
        return self._now

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        self._timers.append((delay, callback))

    def pauses(self) -> Iterator[float]:
        """Run the slices, and yield the pause before each one but the first."""
        self._timers.pop()[1]()
        while self._timers:
            delay, callback = self._timers.pop(0)
            if callback != scheduler_of(self)._begin_turn:
                yield delay
            callback()


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store.open(str(tmp_path / "db"), clock=lambda: 0.0)
    for number in range(CHANGES):
        with store.write() as txn:
            txn.put(b"%d" % (number % 100), b"")
    store.compact(store.revision)
    yield store
    store.close()


def compact(store: Store) -> Iterator[float]:
    """Begin the store's compaction. Returns its pauses."""
    loop = SlowLoop()
    hub = WatchHub(MemoryHistory(), 1, header, loop.time)
    options = NodeOptions(compaction_sleep_seconds=INTERVAL)
    BackgroundJobs(store, hub, loop, lambda work: work(), Logger([]), options, Problems(Logger([])))
    return loop.pauses()


def test_an_idle_member_pauses_once_for_each_batch(store: Store) -> None:
    """The compaction visits each change, and deletes nearly each one."""
    assert sum(compact(store)) == pytest.approx(2 * CHANGES / BATCH * INTERVAL, rel=0.1)
    assert not store.compactions.is_pending


@pytest.mark.parametrize("writes", [False, True])
@pytest.mark.long
def test_clients_get_a_whole_pause_after_each_slice(store: Store, writes: bool) -> None:
    pauses = []
    for pause in compact(store):
        pauses.append(pause)
        if writes:
            with store.write() as txn:
                txn.put(b"key", b"")
        else:
            store.range(b"1")
    assert set(pauses[1:]) == {INTERVAL}


def test_a_compaction_that_has_to_wait_does_not_spin(store: Store) -> None:
    store.compactions.hold()
    pauses = compact(store)
    assert [next(pauses) for _ in range(3)] == [INTERVAL] * 3
