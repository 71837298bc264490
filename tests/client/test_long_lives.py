"""A client changes its password and endpoints while it runs, and ends when the program drops it."""

import asyncio
import gc
import threading
import weakref
from collections.abc import Iterator

import pytest

from kvorum.client import AsyncClient, AuthenticationError, Client, UnavailableError, limits, prefix
from kvorum.embed import Member
from tests.client.root import enable_root
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def plain() -> Iterator[Member]:
    with Member() as member:
        yield member


def test_a_lock_and_a_watch_survive_new_endpoints_and_a_late_password(
    plain: Member, caplog: pytest.LogCaptureFixture
) -> None:
    with Member(bcrypt_cost=4) as member, member.link() as link:
        enable_root(member.endpoint)
        client, seen = link.client(user="root", password="secret"), []
        with client.lock("lock", ttl=60) as lock, client.on_change("key", seen.append):
            with pytest.raises(ValueError, match="another cluster"):
                client.set_endpoints(plain.endpoint)
            with pytest.raises(UnavailableError):
                client.with_timeout(0.05).set_endpoints(f"127.0.0.1:{free_port()}")
            client.with_timeout(60).set_endpoints(member.endpoint)
            client.users.change_password("root", "new")
            link.reset()
            member.client(user="root", password="new").put("key", "1")
            wait_until(lambda: "was refused, and retries" in caplog.text or None, "the watch is refused")
            with pytest.raises(AuthenticationError):
                client.get("key")
            client.with_timeout(1).set_password("new")
            assert client.txn(when=[lock.held])
            wait_until(lambda: seen or None, "the watch has resumed")
        assert [event.value for event in seen] == [b"1"]


def test_a_dropped_client_for_asyncio_ends(plain: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "IDLE_RENEWALS_SECONDS", 0.01)

    async def run() -> None:
        client = AsyncClient(plain.endpoint)
        async with client.lease(600):
            await client.put("dropped/a", "")
        watch = await client.watch("a").__aenter__()
        scan, backup = client.scan(prefix("dropped/")), client.maintenance.snapshot()
        await anext(scan), await anext(backup)
        connection, session = await client._session.channel.reach(None, 60), weakref.ref(client._session)
        del client, watch, scan, backup
        await connection._closed.wait()
        assert session() is None

    gc.disable()  # an idle program may not collect cycles for hours
    try:
        asyncio.run(asyncio.wait_for(run(), 60))
    finally:
        gc.enable()


def test_a_dropped_lease_is_renewed_and_its_client_ends_with_it(plain: Member) -> None:
    client = Client(plain.endpoint)
    lease = client.lease(5)
    lease.grant()
    thread, lease_id = client._portal._thread, lease.id
    assert isinstance(thread, threading.Thread)
    del client, lease
    assert thread.is_alive()
    plain.client().leases.revoke(lease_id)
    thread.join(60)
    assert not thread.is_alive()
