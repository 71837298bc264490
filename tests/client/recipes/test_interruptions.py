"""Each recipe is interrupted at every point in turn. No lease could expire within a test."""

import _thread
import asyncio
import gc
import operator
import signal
import sys
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import count
from unittest.mock import patch

import pytest

from kvorum.client import EVERYTHING, AsyncClient, Client, WaitTimeoutError, limits, prefix
from tests.client.recipes.interrupting import TimeLimitError, cancel_at, handler_installed, interrupt_at
from tests.support import process
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore:coroutine .* was never awaited"),  # of a call that never began
]
TTL = 3600
BLOCKS = {
    "lock": lambda etcd: etcd.lock("held", ttl=TTL),
    "semaphore": lambda etcd: etcd.semaphore("held", 1, ttl=TTL),
    "lease": lambda etcd: etcd.lease(TTL),
    "election": lambda etcd: etcd.election("held", ttl=TTL),
    "registration": lambda etcd: etcd.registry("held").register("one", ttl=TTL),
    "job": lambda etcd: etcd.queue("work").job(ttl=TTL, attempts=10_000, retry_seconds=0),
    "cached": lambda etcd: etcd.cached("held/"),
    "instances": lambda etcd: etcd.registry("held").follow(),
    "watch": lambda etcd: etcd.watch("held", start_revision=1),
    "observer": lambda etcd: etcd.election("held").observe(),
}


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with closing(process.Member(process.kvorum(), tmp_path_factory.mktemp("interrupted") / "data")) as member:
        yield member.start()


@pytest.fixture(autouse=True)
def prepared(client, monkeypatch):
    for limit in ("QUEUE_STOPS_IN_PLACE", "QUEUE_FREE_STOPS"):
        monkeypatch.setattr(limits, limit, 10_000)
    client.delete(EVERYTHING)
    client.queue("work").put("1")
    gc.collect()
    gc.disable()  # a cleanup must not depend on it
    with handler_installed():
        yield
    gc.enable()
    gc.collect()


def interruptions(function):
    """Yield after each interrupted run and after the complete one, while all tracebacks are kept."""
    kept = []
    for point in count():
        place, error = interrupt_at(point, function)
        kept.append(error)
        assert (place is None) == (error is None), f"the exception was swallowed at {place}"
        yield place
        if place is None:
            assert point > 5
            return


def holds_nothing(user, other):
    has_keys = any(kv.lease for kv in other.range(EVERYTHING))
    return not user._session.renewals.active and not has_keys


def is_closed(recipe):
    return getattr(recipe, "stale", True) and getattr(recipe, "closed", True)


def check_item(client, done):
    """The item may be gone only if it was processed."""
    if client.queue("work").size() != 1:
        assert done
        client.queue("work").put("1")
    done.clear()


@pytest.mark.parametrize("name", BLOCKS)
def test_a_block_gives_back_what_it_held(client, name):
    entered = []

    def task():
        with BLOCKS[name](client) as recipe:
            if name == "election":
                recipe.campaign("")
            entered.append(recipe)

    for place in interruptions(task):
        wait_until(lambda: holds_nothing(client._inner, client), f"the release after {place}")
        assert all(map(is_closed, entered)), place
        check_item(client, entered)


@pytest.mark.parametrize("name", ["lock", "semaphore", "lease", "election", "registration"])
def test_the_cleanup_of_a_block_does_not_affect_the_next_block_of_the_same_object(client, name):
    recipe = BLOCKS[name](client)

    def task(check=lambda: True):
        with recipe:
            if name == "election":
                recipe.campaign("")
            assert check()

    for _ in interruptions(task):
        task(lambda: client.put("other", "") and not recipe.lost and client._inner._session.renewals.active)


@pytest.mark.parametrize(
    ("name", "take"),
    [
        ("lock", lambda lock: lock.acquire()),
        ("semaphore", lambda semaphore: semaphore.acquire()),
        ("lease", lambda lease: lease.grant()),
        ("election", lambda election: election.campaign("")),
    ],
)
def test_a_call_without_a_block_keeps_something_only_if_it_returns(client, name, take):
    for place in interruptions(lambda: take(BLOCKS[name](client))):
        if place:
            wait_until(lambda: holds_nothing(client._inner, client), f"the release after {place}")
    gc.collect()
    assert not holds_nothing(client._inner, client)


@pytest.mark.parametrize("method", ["get", "get_json"])
def test_a_get_returns_its_item_or_puts_it_back(client, method):
    queue = client.queue("work")
    for place in interruptions(getattr(queue, method)):
        wait_until(lambda place=place: queue.size() == bool(place), f"the item after {place}")


@pytest.mark.parametrize("read", [lambda watch: watch.batch(), lambda watch: [watch.__next__()]])
def test_a_watch_returns_each_event_once(client, read):
    events = []
    with client.watch("key") as watch:
        revision = client.put("key", "").revision
        list(interruptions(lambda: events.extend(read(watch))))
    assert [event.revision for event in events] == [revision]


def test_a_leader_resigns_and_can_run_again_at_once(client):
    election = BLOCKS["election"](client)
    for place in interruptions(lambda: election.run_as_leader(lambda leadership: leadership.wait(0.001))):
        assert election.run_as_leader(bool)
        wait_until(lambda: holds_nothing(client._inner, client), f"the resignation after {place}")


def test_a_leader_raises_a_wrapped_exception_of_a_handler_that_is_gone(client):
    def query(_):
        try:
            signal.raise_signal(signal.SIGUSR1)
        except TimeLimitError as error:
            signal.signal(signal.SIGUSR1, signal.SIG_IGN)
            raise ExceptionGroup("the query has failed", [error]) from None

    with pytest.raises(ExceptionGroup):
        BLOCKS["election"](client).run_as_leader(query)


def test_a_program_can_still_patch_the_end_of_a_block(client):
    with patch.object(Client, "__exit__", autospec=True) as leave, client:
        pass
    leave.assert_called_once_with(client, None, None, None)


def test_a_transaction_is_written_whole_or_not_at_all(client):
    def increment(txn):
        for key in "ab":
            txn.put_json(key, txn.get_json(key, 0) + 1)

    list(interruptions(lambda: client.transact(increment)))
    assert client.get_json("a") == client.get_json("b") > 0


def test_a_mapping_follows_the_store_after_an_interrupted_read(client):
    with client.cached("config/") as config:
        list(interruptions(lambda: config.get("colour")))
        assert config.wait(client.put("config/colour", "green").revision)


def test_a_barrier_lets_the_exception_pass(client):
    barrier = client.barrier("barrier")
    list(interruptions(lambda: (barrier.hold(), barrier.release(), barrier.wait())))
    assert client.get("barrier") is None


def test_the_block_of_a_subscription_or_a_client_ends_it(client, member):
    def task():
        with opened:
            entered.append(opened)

    def connected():
        made = Client(member.endpoint)
        made.get("a")
        return made

    for make, has_ended, end in (
        (lambda: client.on_change("a", id), lambda one: one.wait(wait_seconds=60), "cancel"),
        (connected, lambda one: wait_until(lambda: not one._portal._thread.is_alive(), "the end"), "close"),
    ):
        opened, entered = make(), []
        for place in interruptions(task):
            assert all(map(has_ended, entered)), place
            getattr(opened, end)()
            opened = make()
        getattr(opened, end)()


def test_nothing_is_released_under_a_program_that_still_uses_it(client):
    @contextmanager
    def wrapped():
        with client.lock("held/generator"):
            yield

    client.lock("held/acquired").acquire()
    ExitStack().enter_context(client.lock("held/stack"))
    lock = client.lock("held/entered", wait_seconds=0)
    leave = lock.__exit__
    lock.__enter__()
    del leave

    def second_user():
        with pytest.raises(WaitTimeoutError, match="the lock 'held/entered' was not free within 0 s"), lock:
            pass

    with wrapped():
        list(interruptions(second_user))
        gc.collect()
        client.put("other", "")
        assert client.count(prefix("held/")) == len(client._inner._session.renewals._grants) == 4


@pytest.mark.parametrize("name", BLOCKS)
def test_a_finished_block_leaves_no_python_code_for_the_garbage_collector(client, name):
    """A signal that comes during a collection would be handled in that code, which drops exceptions."""
    gc.collect()
    with BLOCKS[name](client) as recipe:
        if name == "election":
            recipe.run_as_leader(lambda _: [client.put("other", "") for _ in range(5)])
        client.put("other", "")
    client.put("other", "")
    called, callbacks, gc.callbacks[:] = [], gc.callbacks[:], []
    sys.setprofile(lambda frame, event, _: event == "call" and called.append(frame.f_code.co_qualname))
    del recipe
    gc.collect()
    sys.setprofile(None)
    gc.callbacks[:] = callbacks
    assert called == []


def fail_with_a_pending_signal():
    """Return C code that gets a real signal and then fails, so that ``__exit__`` runs the handler."""
    return partial(list, map(operator.call, [partial(_thread.interrupt_main, signal.SIGUSR1), {}.popitem]))


def test_a_signal_at_the_entry_of_exit(client, member):
    query = fail_with_a_pending_signal()
    with pytest.raises(TimeLimitError) as kept, BLOCKS["lock"](client):
        query()
    assert kept.traceback[-2].name == "__exit__"

    async def main():
        async with AsyncClient(member.endpoint) as etcd:
            query = fail_with_a_pending_signal()
            with pytest.raises(TimeLimitError) as also_kept:
                async with BLOCKS["lock"](etcd):
                    query()
            assert also_kept.traceback[-2].name == "call_exit"
            assert await etcd.lock("held").acquire(wait_seconds=60)

    asyncio.run(main())


@pytest.mark.parametrize("name", [*BLOCKS, "leader", "get"])
@pytest.mark.parametrize("is_late", [False, True], ids=["early", "late"])
@pytest.mark.parametrize("repeats", [False, True], ids=["asyncio", "anyio"])
def test_a_cancelled_task_gives_back_what_it_held(client, member, name, is_late, repeats):
    entered = []

    async def task(etcd):
        if name == "leader":
            await BLOCKS["election"](etcd).run_as_leader(lambda: asyncio.sleep(0))
        elif name == "get":
            async with AsyncClient(member.endpoint) as own:
                entered.append(await own.queue("work").get())
        else:
            async with BLOCKS[name](etcd) as recipe:
                await (recipe.campaign("") if name == "election" else asyncio.sleep(0))
                entered.append(recipe)

    async def main():
        async with AsyncClient(member.endpoint) as etcd:
            await etcd.get("a")
            for point in count():
                is_reached, ended = await cancel_at(point, task(etcd), is_late=is_late, repeats=repeats)
                assert ended.cancelled() if is_reached else ended.result() is None
                await asyncio.to_thread(wait_until, lambda: holds_nothing(etcd, client), f"point {point}")
                assert all(map(is_closed, entered))
                check_item(client, entered)
                if not is_reached:
                    return

    asyncio.run(main())


def test_a_limit_ends_the_wait_of_a_lock_and_leaves_the_line(client):
    with client.lock("held", wait_seconds=0):
        waiting = client.lock("held", wait_seconds=0.05)
        with pytest.raises(WaitTimeoutError), waiting:
            pytest.fail("the block has run without the lock")
        assert not waiting.acquire()
        wait_until(lambda: len(waiting.contenders()) == 1, "one contender")


def test_a_mapping_can_be_opened_without_a_block(client):
    config = client.cached("config/").open()
    assert config.wait(client.put("config/colour", "green").revision)
    assert (config["colour"], config.stale) == ("green", False)
    config.close()
    assert config.stale
