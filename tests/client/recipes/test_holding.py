"""A holder keeps a lock until its block ends, whatever its caller is, but no longer than ``hold_seconds``."""

import asyncio
import itertools
import operator
import signal
import threading
from contextlib import ExitStack
from datetime import timedelta
from functools import partial

import anyio
import pytest

from kvorum.client import AsyncClient, LeaseNotFoundError, WaitTimeoutError, prefix
from tests.client.recipes.interrupting import TimeLimitError, expire
from tests.support.waiting import wait_until

MOMENT = timedelta(milliseconds=50)
LIMITED = {"ttl": timedelta(seconds=2), "hold_seconds": MOMENT}


def without_frame(*steps):
    """Return a context whose ``__enter__`` runs steps in C code, as if Cython or mypyc had compiled it."""
    enter = staticmethod(partial(list, map(operator.call, steps)))
    return type("Compiled", (), {"__enter__": enter, "__exit__": lambda *_: None})()


def is_held(client):
    client.put("other", "")  # any cleanup in the background has begun by now
    return client._inner._session.renewals.active and not client.lock("held").acquire(wait_seconds=0)


@pytest.mark.parametrize("dropped", ["before enter", "in enter", "in the block", "after the block"])
def test_a_compiled_caller_that_drops_exit_releases_nothing(client, dropped):
    lock, kept = client.lock("held"), []
    look_up = partial(kept.extend, map(getattr, [lock], ["__exit__"], strict=True))
    steps = {
        "before enter": (look_up, kept.clear, lock.__enter__),
        "in enter": (look_up, lock.__enter__, kept.clear),
    }
    with without_frame(*steps.get(dropped, (look_up, lock.__enter__))):
        if dropped == "in the block":
            kept.clear()
        assert is_held(client)
    kept.clear()
    assert is_held(client)
    lock.release()


def test_a_compiled_caller_can_keep_exit_for_several_blocks(client):
    lock, kept = client.lock("held"), []
    for steps in ([partial(kept.extend, map(getattr, [lock], ["__exit__"], strict=True))], []):
        with without_frame(*steps, lock.__enter__):
            assert is_held(client)
        kept[0](None, None, None)
        assert not lock.contenders()


def test_a_compiled_caller_that_asks_for_exit_ends_no_subscription_or_client(client):
    events = []
    with client.on_change("flag", events.append) as subscription:
        with without_frame(*(partial(hasattr, one, "__exit__") for one in (subscription, client))):
            client.put("flag", "on")
        wait_until(lambda: events, "the event")


def test_a_signal_in_a_loop_releases_the_lock(client):
    def task():
        with client.lock("held", ttl=3600):
            threading.Timer(0.02, signal.raise_signal, [signal.SIGUSR1]).start()
            for number in itertools.count():
                if number < 0:
                    break

    before = signal.signal(signal.SIGUSR1, expire)
    try:
        with pytest.raises(TimeLimitError):
            task()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert client.lock("held").acquire(wait_seconds=60)


@pytest.mark.long
def test_what_a_program_has_abandoned_becomes_free(client, caplog):
    queue, election = client.queue("work"), client.election("leader", **LIMITED)
    queue.put("item")
    recipes = (
        client.lock("lock", **LIMITED),
        client.semaphore("semaphore", 1, **LIMITED),
        queue.job(**LIMITED),
    )
    lock, semaphore, job = map(ExitStack().enter_context, recipes)
    assert election.campaign("")
    with client.lock("lock", wait_seconds=60), client.semaphore("semaphore", 1, wait_seconds=60):
        assert lock.lost
        assert semaphore.lost
        assert not client.txn(when=[lock.held])
        with pytest.raises(LeaseNotFoundError):
            lock.release()
        assert len(lock.contenders()) == 1
    with client.election("leader", wait_seconds=60) as rival, queue.job(wait_seconds=60) as second:
        assert rival.campaign("")
        assert (election.lost, election.is_leader, job.lost, second.item.text) == (True, False, True, "item")
    assert caplog.text.count("this process has lost") == caplog.text.count("hold_seconds of 0.05 s") == 4


def test_the_holder_learns_of_the_limit_before_another_client_gets_the_lock(client):
    lock = client.lock("held", ttl=3600, hold_seconds=MOMENT)
    for _ in range(2):  # each acquisition has its own time
        assert lock.acquire(wait_seconds=timedelta(minutes=1))
        assert lock.wait_lost()
        assert not client.lock("held").acquire(wait_seconds=0)
        with pytest.raises(LeaseNotFoundError):
            lock.release()


def test_each_user_of_a_shared_semaphore_has_its_own_place_and_time(client):
    semaphore = client.semaphore("shared", 2, ttl=3600, hold_seconds=0.5)
    abandoning = threading.Thread(target=semaphore.acquire)
    abandoning.start()
    abandoning.join()
    (abandoned,) = client.range(prefix("shared/"))

    def is_lost_despite_other_uses():
        with semaphore:
            pass
        assert [kv.key for kv in client.range(prefix("shared/"))] == [abandoned.key]
        return semaphore.lost

    wait_until(is_lost_despite_other_uses, "the limit of the abandoned place")
    assert is_lost_despite_other_uses()


def test_a_blocked_event_loop_does_not_hide_the_limit(kvorum):
    async def main():
        async with AsyncClient(kvorum.endpoint) as etcd:
            lock = etcd.lock("blocked", ttl=3600, hold_seconds=MOMENT)
            await lock.acquire()
            wait_until(lambda: lock.lost, "the limit")
            with pytest.raises(LeaseNotFoundError):
                await lock.release()

    asyncio.run(main())


def test_a_limit_that_is_not_reached_leaves_no_timer(kvorum):
    async def main():
        async with AsyncClient(kvorum.endpoint, timeout=timedelta(minutes=1)) as etcd:
            await etcd.queue("timers").put("item")
            hour = {"hold_seconds": timedelta(hours=1)}
            async with (
                etcd.lock("timers-lock", **hour),
                etcd.queue("timers").job(retry_seconds=MOMENT, **hour),
            ):
                pass
            loop = asyncio.get_running_loop()
            return [
                timer
                for timer in loop._scheduled
                if timer.when() > loop.time() + 3000 and not timer.cancelled()
            ]

    assert asyncio.run(main()) == []


def test_a_leader_is_told_at_its_limit_and_campaigns_again(client):
    tokens = []

    def lead(leadership):
        tokens.append(leadership.token)
        if len(tokens) == 2:
            election.stop()
        assert leadership.wait(timedelta(minutes=1))

    election = client.election("leader", hold_seconds=MOMENT)
    election.run_as_leader(lead)
    assert tokens[0] < tokens[1]


def test_each_recipe_that_waits_has_a_limit(client):
    with client.semaphore("held", 1), client.election("leader") as election:
        election.campaign("")
        assert not election.wait_lost(wait_seconds=MOMENT)
        with (
            pytest.raises(WaitTimeoutError, match="no free place"),
            client.semaphore("held", 1, wait_seconds=MOMENT),
        ):
            pytest.fail("the block has run without a place")
        rival = client.election("leader", wait_seconds=MOMENT, ttl=timedelta(seconds=5))
        with rival, pytest.raises(WaitTimeoutError, match="was not won"):
            rival.run_as_leader(pytest.fail)
        assert not rival.campaign("")
        assert client.queue("empty").get(wait_seconds=MOMENT) is None


@pytest.mark.parametrize(("value", "error"), [(0, ValueError), (-MOMENT, ValueError), ("5", TypeError)])
def test_a_wrong_limit_is_refused_at_once(client, value, error):
    for make in (partial(client.lock, "a"), partial(client.election, "a"), client.queue("a").job):
        with pytest.raises(error, match="hold_seconds"):
            make(hold_seconds=value)


def test_anyio_does_not_abort_the_shielded_cleanup_of_a_leader(kvorum):
    async def main():
        leads = anyio.Event()

        async def lead():
            try:
                leads.set()
                await anyio.sleep_forever()
            finally:
                with anyio.CancelScope(shield=True):
                    await etcd.txn(when=[election.held])
                    done.append(await election.leader())

        async with AsyncClient(kvorum.endpoint) as etcd, anyio.create_task_group() as group:
            election = etcd.election("shielded")
            group.start_soon(election.run_as_leader, lead, "me")
            await leads.wait()
            group.cancel_scope.cancel()

    done = []
    anyio.run(main)
    assert [leader.text for leader in done] == ["me"]
