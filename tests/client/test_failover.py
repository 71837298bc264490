"""The client beside members that are killed, paused and started again, and with users and certificates."""

import asyncio
import itertools
import shutil
import ssl
import threading
import time
import warnings
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
import uvloop

from kvorum import embed
from kvorum.client import (
    AsyncClient,
    AuthenticationError,
    Client,
    CompactedError,
    DeadlineExceededError,
    EtcdError,
    PermissionDeniedError,
    Tls,
    UnavailableError,
    prefix,
)
from kvorum.client.address import parse_address
from kvorum.client.security import latest_context
from kvorum.errors import ERR_NOT_SUPPORTED_FOR_LEARNER
from kvorum.proto import rpc_pb2 as pb
from tests.client.root import enable_root
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.long


def endpoints(cluster: Cluster) -> list[str]:
    return [member.endpoint for member in cluster.members]


@pytest.mark.slow
def test_reads_and_watches_survive_each_member(cluster: Cluster) -> None:
    """A watch sees each write once, in order, while each member is killed in turn."""

    async def run() -> None:
        acknowledged: list[int] = []
        more = asyncio.Semaphore(0)
        done = asyncio.Event()

        async def write(client: AsyncClient) -> None:
            for number in itertools.count():
                if done.is_set():
                    return
                with suppress(EtcdError):
                    acknowledged.append((await client.put("failover/key", str(number))).revision)
                    more.release()

        async with (
            AsyncClient(endpoints(cluster), timeout=20) as client,
            client.watch(prefix("failover/")) as events,
        ):
            writing = asyncio.create_task(write(client))
            for member in cluster.members:
                for _ in range(10):
                    await more.acquire()
                await asyncio.to_thread(member.kill)
                for _ in range(20):
                    await client.get("failover/key")
                await asyncio.to_thread(member.start)
            done.set()
            await writing
            last = (await client.put("failover/key", "last")).revision
            seen: list[int] = []
            async with asyncio.timeout(30):
                while not seen or seen[-1] != last:
                    seen.append((await anext(events)).revision)
        assert seen == sorted(set(seen)), "an event came twice or out of order"
        assert set(acknowledged) <= set(seen), "an event is missing"
        assert len(acknowledged) > 20

    asyncio.run(run())
    cluster.check_equal()


def test_a_lease_survives_a_paused_member(cluster: Cluster) -> None:
    with Client(endpoints(cluster)) as client, client.lease(20) as lease:
        client.put("alive", "1", lease=lease)
        with client.watch("alive") as events:
            for member in cluster.members:
                member.pause()
                with suppress(DeadlineExceededError):
                    client.with_timeout(5).put("during", "pause")
                member.resume()
            assert not lease.lost
            left = lease.remaining
            wait_until(lambda: lease.remaining > left, "the lease is renewed again")
            assert client.get("alive") is not None
            events.close()
            assert list(events) == []


def test_no_member_answers() -> None:
    dead = f"127.0.0.1:{free_port()}"
    with Client(dead, timeout=0.5) as client, pytest.raises(UnavailableError, match="connect") as caught:
        client.put("a", "1")
    assert caught.value.unprocessed
    assert isinstance(caught.value, EtcdError)


def test_a_call_waits_for_a_member_that_starts(tmp_path: Path) -> None:
    member = Member(process.kvorum(), tmp_path / "late.etcd")
    try:
        with Client(member.endpoint, timeout=30) as client:
            member.start(wait=False)
            assert client.put("early", "1").revision == 2
    finally:
        member.close()


def test_a_compacted_watch_says_where_to_begin(cluster: Cluster) -> None:
    with Client(endpoints(cluster)) as client:
        revision = client.put("compacted", "1").revision
        client.put("compacted", "2")
        client.compact(revision + 1)
        cluster.wait_level()  # the watch may be at another member
        events = client.watch("compacted", start_revision=revision)
        with pytest.raises(CompactedError) as caught:
            next(events)
        assert caught.value.compact_revision == revision + 1


def test_users(tmp_path: Path) -> None:
    member = Member(process.kvorum(), tmp_path / "users.etcd", flags=["--auth-token-ttl=1"]).start()
    try:
        with Client(member.endpoint) as client:
            client.users.add("root", "secret")
            client.users.grant("root", "root")
            client.users.add("ann", "pass")
            client.roles.add("reader")
            client.roles.grant("reader", prefix("open/"), "read")
            client.users.grant("ann", "reader")
            assert client.roles.permissions("reader")[0].access == "read"
            client.users.enable_auth()
            with pytest.raises(AuthenticationError):
                client.get("open/a")
        with (
            Client(member.endpoint, user="ann", password="wrong") as client,
            pytest.raises(AuthenticationError),
        ):
            client.get("open/a")
        with (
            Client(member.endpoint, user="root", password="secret") as root,
            Client(member.endpoint, user="ann", password="pass") as ann,
        ):
            with ann.watch(prefix("open/")) as events:
                root.put("open/a", "1")
                assert next(events).value == b"1"
            with pytest.raises(PermissionDeniedError):
                ann.put("open/a", "2")
            with pytest.raises(PermissionDeniedError):
                next(ann.watch("closed"))
            root.users.add("bob", None)  # makes all tokens old
            assert ann.get("open/a") is not None
            member.restart()  # forgets all tokens
            assert ann.get("open/a") is not None
            root.users.disable_auth()
            ann.put("open/a", "3")
    finally:
        member.close()


def test_a_lease_that_the_user_may_not_renew_takes_no_other_with_it(tmp_path: Path) -> None:
    async def run(endpoint: str) -> None:
        async with AsyncClient(endpoint) as client:
            for name in ("root", "ann"):
                await client.users.add(name, "secret")
                await client.roles.add(name)
                await client.users.grant(name, name)
            await client.roles.grant("ann", prefix("a/"))
            await client.roles.grant("ann", prefix("b/"))
            await client.users.enable_auth()
        async with (
            AsyncClient(endpoint, user="root", password="secret") as root,
            AsyncClient(endpoint, user="ann", password="secret") as ann,
        ):
            leases = [ann.lease(2) for _ in range(9)]
            for number, lease in enumerate(leases):
                await lease.grant()
                await ann.put(f"{'ab'[number % 2]}/{number}", "", lease=lease)
            await root.roles.revoke("ann", prefix("b/"))
            for lease in leases[1::2]:
                await lease.wait_lost()
            assert not any(lease.lost for lease in leases[::2])
            assert await ann.count(prefix("a/")) == 5
            await root.users.disable_auth()

    with Member(process.kvorum(), tmp_path / "users.etcd", flags=["--bcrypt-cost=4"]) as member:
        asyncio.run(run(member.endpoint))


def test_certificates(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "ca")
    server, own = authority.issue("server"), authority.issue("client")
    flags = [
        f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
    ]  # fmt: skip
    member = Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https").start()
    try:
        files = Tls(ca=str(authority.path), cert=str(own.cert), key=str(own.key))
        with Client(member.url, tls=files) as client:
            client.put("secured", "1")
            assert client.get("secured") is not None
        with Client(member.endpoint, tls=Tls(cert=str(own.cert), key=str(own.key), verify=False)) as client:
            assert client.get("secured") is not None
        with Client(member.url, timeout=1) as client, pytest.raises(UnavailableError, match="certificate"):
            client.get("secured")
        with Client(member.endpoint, timeout=0.5) as client, pytest.raises(UnavailableError, match="https"):
            client.get("secured")
        with pytest.raises(ssl.SSLError):
            Client(member.url, tls=Tls(ca=str(own.key)))
        with pytest.raises(FileNotFoundError, match=r"missing\.pem"):
            Client(member.url, tls=Tls(ca=str(authority.path), cert="missing.pem"))
    finally:
        member.close()


@pytest.mark.parametrize("administers", [False, True])
def test_a_user_logs_in_once_the_user_of_its_certificate_is_refused(
    tmp_path: Path, administers: bool
) -> None:
    authority = Authority(tmp_path / "ca")
    server, own = authority.issue("server"), authority.issue("client")
    flags = [
        f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}",
        "--client-cert-auth", "--bcrypt-cost=4",
    ]  # fmt: skip
    files = Tls(ca=str(authority.path), cert=str(own.cert), key=str(own.key))
    with (
        Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https") as member,
        Client(member.url, tls=files, user="root", password="secret") as client,
    ):
        client.users.add("root", "secret")
        client.users.grant("root", "root")
        client.users.enable_auth()
        if administers:  # the refusal has another text
            assert client.users.list() == ["root"]
        client.put("as", "root")


def test_the_authority_stays_the_same_in_another_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.runtime.system.changing_files.TLS_FILES_CHECK_SECONDS", 0.0)
    own, foreign = Authority(tmp_path / "own"), Authority(tmp_path / "foreign")
    monkeypatch.chdir(own.path.parent)
    latest = latest_context(Tls(ca=own.path.name), [parse_address("https://localhost:2379")])

    async def run() -> None:
        first = await latest()
        monkeypatch.chdir(foreign.path.parent)
        assert await latest() is first

    asyncio.run(run())


def test_a_certificate_that_was_never_trusted_is_reported_at_once(tmp_path: Path) -> None:
    """It is a wrong setting, so waiting does not help. The client works as soon as the setting is right."""
    trusted, other = Authority(tmp_path / "trusted"), Authority(tmp_path / "other")
    wrong, right = other.issue("wrong"), trusted.issue("right")
    flags = [f"--cert-file={wrong.cert}", f"--key-file={wrong.key}"]
    with (
        Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https") as member,
        Client(member.url, tls=Tls(ca=str(trusted.path)), timeout=NEVER_SECONDS) as client,
    ):
        with pytest.raises(UnavailableError, match="certificate verify failed"):
            client.get("a")
        with pytest.raises(UnavailableError, match="certificate verify failed"), client.watch("a"):
            pass
        shutil.copy(right.cert, wrong.cert)
        shutil.copy(right.key, wrong.key)

        def works() -> bool:
            with suppress(UnavailableError):
                return client.put("a", "1").revision > 0
            return False

        wait_until(works, "the client trusts the new certificate")


def test_a_closed_client_with_certificates_leaves_no_thread(tmp_path: Path) -> None:
    """The client reads its files in a thread, and there may be references to it after ``close``."""
    authority = Authority(tmp_path / "ca")
    before = threading.active_count()
    client = Client(f"https://127.0.0.1:{free_port()}", tls=Tls(ca=str(authority.path)), timeout=0.1)
    with client, pytest.raises(UnavailableError, match="connection refused"):
        client.get("a")
    wait_until(lambda: threading.active_count() <= before or None, "the client's threads have ended")


@pytest.mark.slow
def test_closing_during_a_handshake_leaves_no_socket(tmp_path: Path) -> None:
    """The client's thread closes its event loop, which warns of open connections."""
    authority = Authority(tmp_path / "ca")
    server = authority.issue("server")
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}"]
    with Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https") as member:
        with warnings.catch_warnings(record=True, action="always", category=ResourceWarning) as warned:
            for step in range(1, 31):
                with Client(member.url, timeout=step / 5000) as client, suppress(EtcdError):
                    client.get("a")
        assert not [str(warning.message) for warning in warned]


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_client_can_be_closed_while_it_connects(
    member: Member, run: Callable[[Coroutine[Any, Any, None]], None]
) -> None:
    """uvloop closes the socket itself, and refuses to write to it from then on."""

    async def scenario() -> None:
        failures: list[dict[str, Any]] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, failure: failures.append(failure))
        for turns in range(200):
            client = AsyncClient(member.endpoint)
            calling = asyncio.create_task(client.get("a"))
            for _ in range(turns % 10):
                await asyncio.sleep(0)
            await client.close()
            await asyncio.gather(calling, return_exceptions=True)
        assert not failures

    run(scenario())


def test_an_error_says_why_no_member_answers() -> None:
    endpoints = ["a..b:1", f"127.0.0.1:{free_port()}"]
    with Client(endpoints, timeout=0.3) as client, pytest.raises(UnavailableError) as caught:
        client.get("a")
    assert "(a..b:1: this is not a host name, 127.0.0.1:" in caught.value.message
    assert caught.value.message.endswith(": connection refused)")


def test_a_refusal_of_the_only_member_is_final() -> None:
    """A learner refuses most calls. Another member could serve them, but there is none."""
    calls = []

    def refuse(_: bytes, context: grpc.ServicerContext) -> bytes:
        calls.append(1)
        context.abort(grpc.StatusCode.UNAVAILABLE, ERR_NOT_SUPPORTED_FOR_LEARNER.message)
        return b""

    methods = {"Put": grpc.unary_unary_rpc_method_handler(refuse)}
    server = grpc.server(
        ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("etcdserverpb.KV", methods)]
    )
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    with Client(f"127.0.0.1:{port}") as client, pytest.raises(UnavailableError, match="learner"):
        client.put("a", "1")
    server.stop(None)
    assert len(calls) == 1


def test_a_watch_continues_with_a_new_login(tmp_path: Path) -> None:
    """A member that has restarted does not know the watch's token. etcd 3.5.1 says "permission denied"."""
    member = Member(process.etcd(), tmp_path / "token.etcd").start()
    try:
        enable_root(member.endpoint)
        with Client(member.endpoint, user="root", password="secret") as client, client.watch("a") as events:
            member.restart()
            with ThreadPoolExecutor(1) as threads:
                event = threads.submit(next, events)
                with Client(member.endpoint, user="root", password="secret") as other:
                    while not event.done():
                        other.put("a", "1")
                assert event.result().value == b"1"
    finally:
        member.close()


def test_a_signed_token_is_replaced_after_a_change_of_roles(tmp_path: Path) -> None:
    """etcd 3.5.1 refuses the old token with a text of its own."""
    (tmp_path / "key").write_text("secret" * 6)
    flags = ["--bcrypt-cost=4", f"--auth-token=jwt,priv-key={tmp_path}/key,sign-method=HS256"]
    with Member(process.etcd(), tmp_path / "jwt.etcd", flags=flags) as member:
        enable_root(member.endpoint)
        with Client(member.endpoint, user="root", password="secret") as client:
            client.roles.add("unrelated")
            assert client.get("a") is None


def test_a_login_also_asks_the_next_member_if_one_is_silent() -> None:
    with embed.Cluster(3, bcrypt_cost=4) as cluster:
        leader = cluster.leader()
        enable_root(leader.endpoint)
        silent = next(member for member in cluster.members if member is not leader)
        endpoints = [leader.endpoint, silent.endpoint]
        with Client(endpoints, user="root", password="secret", timeout=8) as client:
            for endpoint in endpoints:
                client.maintenance.status(endpoint)
            silent.pause()
            for _ in endpoints:  # one of these logins begins at the silent member
                client._portal.call(client._inner._session.forget_login)
                assert client.maintenance.status(leader.endpoint).is_leader


def test_a_read_also_asks_another_member_if_one_is_silent() -> None:
    with embed.Cluster(3) as cluster:
        leader = cluster.leader()
        silent = next(member for member in cluster.members if member is not leader)
        endpoints = [leader.endpoint, silent.endpoint]
        with Client(endpoints, timeout=4) as one, Client(endpoints, timeout=4) as other:
            old = one.put("a", "old").revision
            one.compact(one.put("a", "new").revision)
            for client, endpoint in itertools.product((one, other), endpoints):
                client.maintenance.status(endpoint)
            silent.pause()
            for _ in endpoints:  # one read of each client begins at the silent member
                found = one.get("a")
                assert found is not None
                assert found.value == b"new"
                with pytest.raises(CompactedError):
                    other.get("a", revision=old)


@pytest.mark.parametrize("case", ["the leader", "two members", "the other has restarted"])
def test_a_read_gets_past_members_that_hang(case: str) -> None:
    """After 2 s, the other member still waits for the leader, and then answers "leader changed"."""
    election_ms = 2500 if case == "the leader" else 1000
    with embed.Cluster(5 if case == "two members" else 3, election_timeout=election_ms) as cluster:
        leader = cluster.leader()
        *followers, other = (member for member in cluster.members if member is not leader)
        hung = [leader] if case == "the leader" else followers[:2]
        endpoints = [member.endpoint for member in (*hung, other)]
        with Client(endpoints, timeout=14) as client:
            for endpoint in endpoints:
                client.maintenance.status(endpoint)
            if case == "the other has restarted":
                other.restart()
            cluster.pause(*hung)
            client._portal.call(lambda: setattr(client._inner._session.channel, "_last", -1))
            assert client.get("a") is None


@pytest.mark.parametrize("wait_seconds", [None, 1.0])
def test_a_barrier_is_released_although_its_watch_begins_at_a_member_that_hangs(
    wait_seconds: float | None,
) -> None:
    async def wait(cluster: embed.Cluster) -> None:
        leader = cluster.leader()
        hung = next(member for member in cluster.members if member is not leader)
        async with leader.async_client() as other, AsyncClient([leader.endpoint, hung.endpoint]) as client:
            await other.barrier("gate").hold()
            for member in (leader, hung):
                await client.maintenance.status(member.endpoint)
            hung.pause()
            channel = client._session.channel
            channel._last = -1  # the leader gets the read, and the other member the watch
            waiting = asyncio.ensure_future(client.barrier("gate").wait(wait_seconds=wait_seconds))
            while channel._last != 1 and not waiting.done():
                await other.get("gate")
            await other.barrier("gate").release()
            assert await waiting

    with embed.Cluster(3) as cluster:
        asyncio.run(wait(cluster))


def test_after_a_slow_login_only_the_silent_member_is_avoided() -> None:
    with embed.Cluster(3, bcrypt_cost=4) as cluster:
        leader = cluster.leader()
        enable_root(leader.endpoint)
        slow, silent = (member for member in cluster.members if member is not leader)
        with Client([slow.endpoint, silent.endpoint], user="root", password="secret", timeout=8) as client:
            for member in (silent, slow):
                client.maintenance.status(member.endpoint)
            silent.pause()
            slow.set_failpoint("beforeApplyOneEntryNormal", "1*sleep(2500)")
            client._portal.call(client._inner._session.forget_login)
            client.maintenance.status(slow.endpoint)
            to_slow, to_silent = client._portal.call(lambda: client._inner._session.channel._endpoints)
            assert to_slow.avoid_until == 0 < to_silent.avoid_until


def test_renewals_connect_again_to_members_that_have_restarted() -> None:
    """Otherwise the next failover would find only the member that has just failed."""
    with embed.Cluster(3) as cluster, cluster.client() as client, client.lease(9):
        endpoints = client._portal.call(lambda: client._inner._session.renewal_channel._endpoints)
        (used,) = wait_until(
            lambda: (
                [at for at, one in enumerate(endpoints) if one.connection and one.connection.engine.streams]
                or None
            ),
            "the stream of renewals",
        )
        leader = cluster.leader()
        cluster.restart(
            next(one for at, one in enumerate(cluster.members) if at != used and one is not leader)
        )
        wait_until(lambda: all(endpoint.usable() for endpoint in endpoints), "a new connection", 20)


def test_a_lease_is_renewed_after_a_slow_login() -> None:
    with embed.Member(bcrypt_cost=4) as member:
        enable_root(member.endpoint)
        with Client(member.endpoint, user="root", password="secret") as client:
            client.users.add("ann", "secret")
            client.users.grant("ann", "root")
            with Client(member.endpoint, user="ann", password="secret") as ann, ann.lease(12) as lease:
                client.users.change_password("ann", "secret")  # ends her token
                member.slow_disk(2.1)
                granted = lease.remaining + time.monotonic()
                wait_until(
                    lambda: lease.lost or lease.remaining + time.monotonic() > granted + 1, "a renewal"
                )
                assert not lease.lost
                member.slow_disk(0)


def test_a_backup_begins_with_a_new_login(tmp_path: Path) -> None:
    with (
        Member(process.kvorum(), tmp_path / "token.etcd", flags=["--bcrypt-cost=4"]) as member,
        Client(member.endpoint, user="root", password="secret") as client,
    ):
        client.users.add("root", "secret")
        client.users.grant("root", "root")
        client.users.enable_auth()
        client.users.change_password("root", "secret")  # ends the token
        assert b"".join(client.maintenance.snapshot())


def test_a_member_that_asks_for_https_or_a_certificate_is_reported_at_once(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "ca")
    server = authority.issue("server")
    flags = [
        f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
    ]  # fmt: skip
    with Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https") as member:
        for tls, text in ((None, "needs https"), (Tls(ca=str(authority.path)), "needs a client certificate")):
            with (
                Client(member.endpoint, tls=tls, timeout=NEVER_SECONDS) as client,
                pytest.raises(EtcdError, match=text),
            ):
                client.get("a")


@pytest.mark.parametrize("by_recipe", [False, True])
def test_a_watch_from_now_on_has_no_earlier_write_of_its_client(by_recipe: bool) -> None:
    with embed.Cluster(3) as cluster:
        leader = cluster.leader()
        behind = next(member for member in cluster.members if member is not leader)
        with Client([leader.endpoint, behind.endpoint]) as client:
            for member in (leader, behind):
                client.maintenance.status(member.endpoint)
            for _ in range(2):  # calls go to each member in turn, so one watch follows a put at the leader
                behind.slow_disk(0.3)
                if by_recipe:
                    client.call("KV/Put", pb.PutRequest(key=b"k", value=b"before"), pb.PutResponse)
                else:
                    client.put("k", "before")
                with client.watch("k") as events:
                    behind.slow_disk(0)
                    client.put("k", "after")
                    assert next(events).value == b"after"


def test_a_watch_leaves_a_follower_whose_disk_hangs() -> None:
    async def run(leader: embed.Member, follower: embed.Member) -> None:
        async with (
            asyncio.timeout(30),
            AsyncClient(leader.endpoint) as writer,
            AsyncClient([follower.endpoint, leader.endpoint]) as client,
        ):
            for member in (leader, follower):
                await client.maintenance.status(member.endpoint)
            async with client.watch("k") as first, client.watch("k") as second:  # one at each member
                follower.slow_disk(600)
                await writer.put("other", "")
                await writer.put("k", "v")
                assert (await anext(first)).value == (await anext(second)).value == b"v"

    with embed.Cluster(3) as cluster:
        leader = cluster.leader()
        follower = next(member for member in cluster.members if member is not leader)
        asyncio.run(run(leader, follower))
        cluster.kill(follower)


def test_the_leader_is_moved_through_the_endpoints_of_the_client() -> None:
    """Behind a tunnel or a container's port mapping, the client cannot reach the advertised URLs."""
    with embed.Cluster(3, advertise_client_urls="http://127.0.0.1:1") as cluster:
        addresses = [f"127.0.0.1:{member._ports.client.number}" for member in cluster.members]
        with Client(addresses, timeout=5) as client:
            found = [client.maintenance.status(address) for address in addresses]
            follower = next(status.member_id for status in found if not status.is_leader)
            silent = next(
                member
                for member, status in zip(cluster.members, found, strict=True)
                if not status.is_leader and status.member_id != follower
            )
            silent.pause()
            client.maintenance.move_leader(follower)
            silent.resume()
            wait_until(lambda: client.maintenance.status().leader_id == follower, "the new leader")
