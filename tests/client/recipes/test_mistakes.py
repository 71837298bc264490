"""Uses of recipes that look right and are not, errors that waiting does not cure, and ``repr``."""

import asyncio
import gc
import json
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from kvorum import embed
from kvorum.client import (
    EVERYTHING,
    AuthenticationError,
    Client,
    Event,
    Instance,
    LeaseNotFoundError,
    PermissionDeniedError,
    Tls,
    UnavailableError,
    limits,
    prefix,
)
from tests.client.root import enable_root
from tests.support import process
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long
Log = pytest.LogCaptureFixture


@pytest.fixture(scope="module")
def shared() -> Iterator[embed.Member]:
    with embed.Member(bcrypt_cost=4) as started:
        yield started


@pytest.fixture
def client(shared: embed.Member) -> Iterator[Client]:
    with Client(shared.endpoint) as found:
        yield found


def test_a_recipe_that_is_never_entered_is_logged_once(client: Client, caplog: Log) -> None:
    with client.lock("used"), client.election("used") as election:
        election.leader()
    assert "'used'" not in caplog.text
    for _ in range(2):
        client.lock("forgotten")
        client.semaphore("forgotten", 2)
        client.registry("forgotten").register("a")
        with client.election("forgotten"):
            pass
    texts = (
        "lock 'forgotten' was never",
        "semaphore 'forgotten' was never",
        "never began",
        "does not campaign",
    )
    wait_until(lambda: all(text in caplog.text for text in texts))
    assert caplog.text.count("'forgotten") == len(texts)


def test_an_election_without_a_campaign_is_logged_while_its_block_runs(client: Client, caplog: Log) -> None:
    with client.election("idle", ttl=1) as election:
        wait_until(lambda: "does not campaign" in caplog.text)
        assert not election.is_leader


def test_a_campaign_that_outlives_its_block_is_logged(client: Client, caplog: Log) -> None:
    with ThreadPoolExecutor() as pool, client.election("outlived") as leader:
        leader.campaign("a")
        with client.election("outlived") as late:
            campaign = pool.submit(late.campaign, "b")
            wait_until(lambda: client.count(prefix("outlived/")) == 2)
    assert campaign.result()
    assert "continues after `resign`" in caplog.text


def test_an_owner_that_waits_for_its_own_lock_is_logged(
    shared: embed.Member, client: Client, caplog: Log
) -> None:
    lock = client.lock("twice")
    with ThreadPoolExecutor() as pool:
        with lock:
            other = pool.submit(lock.acquire)  # another thread may wait
            assert not lock.acquire(wait_seconds=0.05)
        assert other.result()
        lock.release()
        assert "not reentrant" not in caplog.text
        lock.acquire()
        pool.submit(lambda: (wait_until(lambda: "not reentrant" in caplog.text), lock.release()))
        with client.lock("twice"):
            caplog.clear()

    async def run() -> None:
        async with shared.async_client() as etcd, etcd.lock("twice") as held:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01), held:
                    pass

    asyncio.run(run())
    assert "not reentrant" in caplog.text


def test_a_lock_that_is_lost_within_its_block_is_noticed(
    client: Client, caplog: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "UNWATCHED_SECONDS", 0.01)
    lock = client.lock("taken away", ttl=600)
    lock.acquire()
    with client.semaphore("taken away too", 1, ttl=600) as semaphore:
        client.delete(prefix("taken away"))
        lock.wait_lost()
        wait_until(lambda: semaphore.lost)
    assert "has lost the lock 'taken away'" in caplog.text
    assert "has lost the semaphore" in caplog.text
    with pytest.raises(LeaseNotFoundError):
        lock.release()


def test_recipes_leave_out_the_keys_of_others(client: Client) -> None:
    for key in ("orders/1", "orders/694d7a5e8c1f2b03", "orders/a"):
        client.put(key, "data", ttl=600)
    client.put("orders/1", "changed")
    with client.lock("orders/b"), client.registry("orders/v2").register("h:2"):
        election = client.election("orders")
        assert election.leader() is None
        with client.lock("orders", value="me", wait_seconds=0) as lock:
            assert not client.lock("orders").acquire(wait_seconds=0)
            (own,) = lock.contenders()
            assert own.text == "me"
            client.put(own.key, "without its lease")
            assert not client.lock("orders").acquire(wait_seconds=0)
        client.delete(own.key)
        with client.semaphore("orders", 2, wait_seconds=0) as semaphore, semaphore:
            assert not semaphore.acquire(wait_seconds=0)
        with election, election.observe() as leaders:
            assert election.campaign("leader", wait_seconds=0)
            assert next(leaders).text == "leader"
        orders = client.registry("orders")
        with orders.register("http://h:1/"), orders.follow() as followed:
            assert orders.instances() == next(followed) == (Instance("http://h:1/"),)
    barrier = client.barrier("orders/1")
    for call in (barrier.hold, barrier.wait, barrier.release):
        with pytest.raises(ValueError, match="other data"):
            call()
    assert client.get("orders/1")


def test_missing_settings_raise_before_anything_is_sent() -> None:
    with Client("localhost:1") as client:
        web = client.registry("web")
        timed = (client.lock, client.election, partial(client.semaphore, count=1), web.register)
        calls = [partial(client.semaphore, "a", count) for count in (None, 0, 1.5)]
        for recipe in (*timed, client.barrier, client.registry, client.cached):
            calls += [partial(recipe, name) for name in (None, "", b"")]
        for recipe in timed:
            calls += [partial(recipe, "a", ttl=ttl) for ttl in (None, 0, -1)]
        calls.append(partial(client.cached, "a", None))
        for call in calls:
            with pytest.raises((TypeError, ValueError), match=r"Use |Leave it out"):
                call()
        assert "secret" not in repr(web.register("redis://ada:secret@host"))


def test_a_dropped_mapping_ends_its_work(client: Client) -> None:
    changes = client.cached(EVERYTHING).open().changes()
    mirror = weakref.ref(changes._inner._mirror)
    next(changes)
    client.put("dropped", "")
    next(changes)
    del changes
    wait_until(lambda: gc.collect() is None or mirror() is None)


def test_recipes_that_have_worked_outlast_a_loss_of_permission() -> None:
    with (
        embed.Member(bcrypt_cost=4) as member,
        Client(member.endpoint, user="root", password="secret") as root,
    ):
        root.users.add("app", "app")
        root.roles.add("app")
        root.roles.grant("app", prefix("app/"))
        root.users.grant("app", "app")
        enable_root(member.endpoint)
        seen: list[Event] = []
        with (
            ThreadPoolExecutor() as pool,
            Client(member.endpoint, user="app", password="app") as app,
            app.cached("app/config/") as config,
            app.on_change("app/config/a", seen.append) as plain,
            app.on_change(prefix("app/config/"), seen.append, current=True) as current,
            app.election("app/leader", ttl=600) as election,
            election.observe() as leaders,
        ):
            assert election.campaign("app")
            next(leaders)
            barrier = app.barrier("app/barrier")
            barrier.hold()
            assert not barrier.wait(wait_seconds=0)
            observing, waiting = pool.submit(next, leaders), pool.submit(barrier.wait)
            root.users.revoke("app", "app")
            wait_until(lambda: all(each.stale for each in (config, plain, current, leaders)))
            wait_until(lambda: not election.is_leader)
            with pytest.raises(PermissionDeniedError):
                config.wait(wait_seconds=0.1)
            with pytest.raises(PermissionDeniedError):
                app.lock("app/first use").acquire()
            root.put("app/config/a", "1")
            root.barrier("app/barrier").release()
            assert config == {}
            root.users.grant("app", "app")
            wait_until(lambda: election.is_leader and config == {"a": "1"} and len(seen) == 2)
            election.proclaim("again")
            assert observing.result().text == "again"
            assert waiting.result()
            wait_until(lambda: not any(each.stale for each in (config, plain, current, leaders)))


def test_a_mapping_names_a_malformed_value_and_says_when_it_is_stale(client: Client) -> None:
    client.put("settings/bad", "{")
    with client.cached("settings/", json.loads, wait_seconds=30) as settings:
        assert not settings.stale
        with pytest.raises(json.JSONDecodeError) as raised:
            settings.copy()
        assert "'bad'" in raised.value.__notes__[0]
    assert settings.stale
    with pytest.raises(RuntimeError, match="is closed"):
        settings.get("bad")


def test_an_address_stays_listed_until_its_last_process_ends(client: Client, caplog: Log) -> None:
    """The workers of gunicorn share an address, and so do the old and the new process of a restart."""
    web = client.registry("workers")
    with web.register("a", ttl=2) as first:
        with web.register("a", ttl=600):
            pass
        wait_until(lambda: web.instances() == (Instance("a"),) and not first.lost)
        # A deletion between two of its watches counts as an expiry.
        wait_until(lambda: client.delete("workers/a") is None or "stays unlisted" in caplog.text)
        assert first.lost


def test_errors_that_waiting_does_not_cure_end_a_wait(tmp_path: Path) -> None:
    authority, stranger = Authority(tmp_path / "ca"), Authority(tmp_path / "other")
    server, foreign = authority.issue("server"), stranger.issue("client")
    flags = [
        f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
    ]  # fmt: skip
    trusting = Tls(ca=str(authority.path))
    unknown = Tls(ca=str(authority.path), cert=str(foreign.cert), key=str(foreign.key))
    with (
        process.Member(process.kvorum(), tmp_path / "tls", flags=flags, client_scheme="https") as secured,
        embed.Member(bcrypt_cost=4) as plain,
    ):
        with plain.client() as root:
            root.users.add("guest", "guest")
        enable_root(plain.endpoint)
        for error, client in (
            (AuthenticationError, Client(plain.endpoint)),
            (AuthenticationError, Client(plain.endpoint, user="root", password="wrong")),
            (AuthenticationError, Client(plain.endpoint, token="expired.1")),
            (PermissionDeniedError, Client(plain.endpoint, user="guest", password="guest")),
            (UnavailableError, Client(secured.url)),
            (UnavailableError, Client(secured.endpoint)),
            (UnavailableError, Client(secured.url, tls=trusting)),
            (UnavailableError, Client(secured.url, tls=unknown, timeout=0.3)),
            (UnavailableError, Client(plain.endpoint.replace("http:", "https:"), tls=trusting, timeout=0.3)),
        ):
            with client:
                with pytest.raises(error):
                    client.election("a").run_as_leader(print)
                with pytest.raises(error):
                    client.cached("a/").__enter__()


def test_recipes_describe_themselves(client: Client) -> None:
    client.queue("shown jobs").put("secret")
    with (
        client.lock("shown") as lock,
        client.election("shown leader") as election,
        client.cached("shown jobs/") as cached,
        client.queue("shown jobs").job() as job,
        client.registry("shown web").register("a") as registration,
    ):
        election.campaign("secret")
        assert repr(lock) == f"<Lock 'shown', held, token {lock.token}>"
        assert repr(election) == f"<Election 'shown leader', leader, token {election.token}>"
        assert repr(registration) == "<Registration 'shown web/a', registered>"
        others = [client.semaphore("shown", 1), client.barrier("shown"), client.queue("shown")]
        web = client.registry("shown")
        for each in (cached, cached.changes(), job, election.observe(), web, web.follow(), *others):
            assert repr(each).startswith(f"<{type(each).__name__} ")
            assert "'shown" in repr(each)
            assert "secret" not in repr(each)
