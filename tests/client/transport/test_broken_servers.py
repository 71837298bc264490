"""The client against servers and name servers that answer by halves, at bad moments, or not at all."""

import asyncio
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kvorum.client import (
    AsyncClient,
    AsyncTransaction,
    DeadlineExceededError,
    EtcdError,
    Get,
    Put,
    Tls,
    Txn,
    UnavailableError,
    limits,
)
from kvorum.client.address import parse_address
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions, MemberConnection
from kvorum.errors import (
    ERR_AUTH_FAILED,
    ERR_AUTH_OLD_REVISION,
    ERR_INVALID_AUTH_TOKEN,
    ERR_NOT_SUPPORTED_FOR_LEARNER,
)
from kvorum.net.http2 import frames
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving
from tests.support.counting.idle_clock import run_with_idle_clock

pytestmark = pytest.mark.long


def watching(served: Served, stream: int, path: str) -> None:
    """Confirm each watch, and say that there are no keys."""
    if path.endswith("Watch"):
        served.reply(stream, pb.WatchResponse(created=True), status=None)
    else:
        served.reply(stream, pb.RangeResponse())


def silent(served: Served, stream: int, path: str) -> None:
    """Answer no call."""


def test_an_answer_without_a_message_is_an_error() -> None:
    """Otherwise a read would say that the key does not exist."""

    async def run() -> None:
        async with (
            serving(lambda served, stream, _: served.reply(stream)) as (endpoint, _),
            AsyncClient(endpoint) as client,
        ):
            with pytest.raises(EtcdError, match="without a message"):
                await client.get("a")

    asyncio.run(run())


@pytest.mark.parametrize("attempts", [3, 8])
def test_a_user_with_a_certificate_tries_again_after_a_change_of_users(attempts: int) -> None:
    """Such a client has no token that it could renew. The member has not executed the call."""

    async def run() -> None:
        refusal = ERR_AUTH_OLD_REVISION()

        def answer(served: Served, stream: int, _: str) -> None:
            if len(served.requests) < attempts:
                served.reply(stream, status=str(refusal.code), text=refusal.message)
            else:
                served.reply(stream, pb.PutResponse(header=pb.ResponseHeader(revision=7)))

        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            assert (await client.put("a", "1")).revision == 7

    asyncio.run(run())


def test_closing_ends_watches_at_members_that_stop() -> None:
    """Such a member sends GOAWAY, and lets the open watches continue."""

    async def run() -> None:
        async with asyncio.timeout(10), serving(watching) as (endpoint, connections):
            client = AsyncClient(endpoint)
            async with client.watch("a") as events:
                connections[0].transport.write(frames.goaway_frame(1, 0))
                while len(connections) == 1:
                    await client.get("a")
                reading = asyncio.create_task(anext(events))
                await asyncio.sleep(0)
                await client.close()
                with pytest.raises(EtcdError, match="the client was closed"):
                    await reading
                await connections[0].closed.wait()

    asyncio.run(run())


def test_a_call_after_the_end_of_an_unused_client_connects_nowhere() -> None:
    async def run() -> None:
        async with serving(watching) as (endpoint, connections):
            client = AsyncClient(endpoint)
            await client.close()
            with pytest.raises(EtcdError, match="the client was closed"):
                await client.get("a")
            assert not connections

    asyncio.run(run())


def test_a_short_lease_survives_a_member_that_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client must ask another member before the lease expires."""
    now, asked_again = 100.0, asyncio.Event()
    monkeypatch.setattr("kvorum.client.transport.renewals.clock", lambda: now)
    monkeypatch.setattr("kvorum.client.lease.clock", lambda: now)

    def renew(served: Served, stream: int, path: str) -> None:
        nonlocal now
        if path.endswith("LeaseGrant"):
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=2))
        elif path.endswith("LeaseRevoke"):
            served.reply(stream, pb.LeaseRevokeResponse())
        elif now < 101:
            now = 101.9  # the first renewal gets no response, and the clock stops just before the expiry
        else:
            served.reply(stream, pb.LeaseKeepAliveResponse(ID=7, TTL=2), status=None)
            asked_again.set()

    async def run() -> None:
        nonlocal now
        async with serving(renew) as (endpoint, _), AsyncClient(endpoint) as client, client.lease(2) as lease:
            now = 100.7
            await asyncio.wait_for(asked_again.wait(), 60)
            assert not lease.lost

    asyncio.run(run())


def with_new_password(logins: asyncio.Queue[float]) -> Callable[[Served, int, str], None]:
    """Grant a lease and accept a put. Refuse its renewals, and all logins after the first one.

    ``logins`` gets the time of each login.
    """
    replies = iter([pb.AuthenticateResponse(token="t")])

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("LeaseGrant"):
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=1))
        elif path.endswith("Put"):
            served.reply(stream, pb.PutResponse())
        elif not path.endswith("Authenticate"):
            served.reply(stream, status=str(ERR_INVALID_AUTH_TOKEN.code), text=ERR_INVALID_AUTH_TOKEN.message)
        else:
            logins.put_nowait(time.monotonic())
            if token := next(replies, None):
                served.reply(stream, token)
            else:
                served.reply(stream, status=str(ERR_AUTH_FAILED.code), text=ERR_AUTH_FAILED.message)

    return answer


def test_a_lease_whose_user_has_a_new_password_causes_few_logins() -> None:
    """Each login costs the member as much time as hundreds of writes."""

    async def run() -> None:
        logins: asyncio.Queue[float] = asyncio.Queue()
        async with (
            serving(with_new_password(logins)) as (endpoint, _),
            AsyncClient(endpoint, user="a", password="b") as client,
        ):
            lease = client.lease(1)
            await lease.grant()
            await lease.wait_lost()
            assert logins.qsize() <= 5
            while not logins.empty():
                logins.get_nowait()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1):
                    await logins.get()

    asyncio.run(run())


def test_an_instance_whose_user_has_a_new_password_causes_few_logins(monkeypatch: pytest.MonkeyPatch) -> None:
    """An instance registers itself again and again, so its pauses must grow."""
    monkeypatch.setattr(limits, "LONGEST_CALL_RETRY_SECONDS", 0.01)

    async def run() -> None:
        logins: asyncio.Queue[float] = asyncio.Queue()
        async with (
            serving(with_new_password(logins)) as (endpoint, _),
            AsyncClient(endpoint, user="a", password="b") as client,
        ):
            await client.registry("web").register("here", ttl=1).__aenter__()
            times = [await logins.get() for _ in range(11)]
            assert times[-1] - times[-2] > 0.1

    asyncio.run(run())


def test_a_connection_that_has_died_in_silence_is_replaced() -> None:
    """Firewalls forget idle connections. Each call is over before the client asks for a sign of life."""

    async def run() -> None:
        options = ConnectionOptions(keepalive_seconds=0.2, keepalive_timeout_seconds=0.2)
        async with asyncio.timeout(10), serving(watching) as (endpoint, connections):
            pool = MemberPool([parse_address(endpoint)], options)
            await pool.unary("/KV/Range", b"")
            connections[0].silent = True
            answered = False
            while not answered:
                await asyncio.sleep(0.25)
                with suppress(EtcdError):
                    await pool.unary("/KV/Range", b"", timeout_seconds=0.05)
                    answered = True
            await pool.close()

    run_with_idle_clock(run())


def test_the_silence_of_a_member_counts_from_its_last_answer() -> None:
    """A watch at a member that hangs must not be silent for longer than that."""

    async def run() -> None:
        options = ConnectionOptions(keepalive_seconds=1, keepalive_timeout_seconds=0.1)
        async with serving(watching) as (endpoint, connections):
            pool = MemberPool([parse_address(endpoint)], options)
            call = await pool.stream("/etcdserverpb.Watch/Watch")
            call.write(b"")
            assert await call.read()
            connections[0].silent = True
            with pytest.raises(EtcdError, match="the member does not respond"):
                async with asyncio.timeout(1.9):
                    await call.read()
            await pool.close()

    run_with_idle_clock(run())


def test_a_login_and_its_call_share_the_timeout() -> None:
    """The clock advances only when a request arrives, so a call with its own timeout would never end."""
    now = time.monotonic()

    def answer(served: Served, stream: int, path: str) -> None:
        """Answer the login late, and the call not at all."""
        nonlocal now
        now += 0.06
        if path.endswith("Authenticate"):
            served.reply(stream, pb.AuthenticateResponse(token="t"))

    async def run() -> None:
        async with (
            serving(answer) as (endpoint, connections),
            AsyncClient(endpoint, user="ann", password="p", timeout=0.1) as client,
        ):
            with pytest.raises(DeadlineExceededError):
                await client.get("a")
            assert len(connections[0].requests) == 2

    with asyncio.Runner() as runner, pytest.MonkeyPatch.context() as patch:
        patch.setattr(runner.get_loop(), "time", lambda: now)
        runner.run(run())


def test_calls_that_wait_for_a_login_keep_their_timeouts() -> None:
    async def run() -> None:
        async with (
            serving(silent) as (endpoint, _),
            AsyncClient(endpoint, user="a", password="b", timeout=0.2) as client,
        ):
            async with asyncio.timeout(1.5):
                ends = await asyncio.gather(*(client.get("a") for _ in range(10)), return_exceptions=True)
            assert {type(end) for end in ends} <= {DeadlineExceededError, UnavailableError}

    run_with_idle_clock(run())


def test_long_timeouts_leave_no_timers() -> None:
    async def run() -> None:
        async with serving(watching) as (endpoint, _), AsyncClient(endpoint, timeout=86400) as client:
            for _ in range(20):
                await client.get("a")
                await asyncio.sleep(0.011)
            assert len(client._session.channel._deadlines._slots) == 1

    asyncio.run(run())


def test_a_watch_that_no_member_confirms_fails_in_time() -> None:
    async def run() -> None:
        def refuse(served: Served, stream: int, _: str) -> None:
            served.reply(stream, status="14", text="etcdserver: no leader")

        for answer, text in ((refuse, "no leader"), (silent, "has not begun the watch")):
            async with (
                asyncio.timeout(5),
                serving(answer) as (endpoint, _),
                AsyncClient(endpoint, timeout=0.2) as client,
            ):
                with pytest.raises(UnavailableError, match=text):
                    await anext(client.watch("a"))

    asyncio.run(run())


def test_a_watch_can_be_closed_while_no_member_answers() -> None:
    async def run() -> None:
        async with serving(watching) as (endpoint, _):
            client = AsyncClient(endpoint, timeout=None)
            events = await client.watch("a").__aenter__()
        reading = asyncio.create_task(anext(events, None))
        await asyncio.sleep(0.2)  # the server is gone, and the reader looks for another
        events.close()
        async with asyncio.timeout(5):
            assert await reading is None
        await client.close()

    asyncio.run(run())


def test_a_watch_keeps_the_parts_that_have_arrived() -> None:
    """All changes since an outage are one response. A bad connection may never carry its last part."""

    def events(*changes: tuple[int, bytes]) -> list[kv_pb2.Event]:
        return [kv_pb2.Event(kv=kv_pb2.KeyValue(key=key, mod_revision=revision)) for revision, key in changes]

    answered: list[bool] = []

    def answer(served: Served, stream: int, path: str) -> None:
        created = pb.WatchResponse(created=True)
        if path.endswith("Range"):
            served.reply(stream, pb.RangeResponse())
        elif not answered:
            answered.append(True)
            part = pb.WatchResponse(fragment=True, events=events((5, b"a"), (6, b"a")))
            served.reply(stream, created, part, status="14")
            served.transport.write(frames.goaway_frame(stream, 0))
        else:
            served.reply(stream, created, pb.WatchResponse(events=events((6, b"a"), (6, b"b"))), status=None)

    async def run() -> None:
        async with (
            asyncio.timeout(5),
            serving(answer) as (endpoint, accepted),
            AsyncClient(endpoint) as client,
        ):
            watch = client.watch("a", start_revision=5)
            seen = [await anext(watch) for _ in range(3)]
            assert [(event.revision, event.key) for event in seen] == [(5, b"a"), (6, b"a"), (6, b"b")]
            request = pb.WatchRequest.FromString(accepted[1].requests[-1])
            assert request.create_request.start_revision == 6

    asyncio.run(run())


def resolve_two(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Give the host ``two.test`` two addresses, which a program learns after some seconds."""
    look_up = socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **more: Any) -> Any:
        if host != "two.test":
            return look_up(host, *arguments, **more)
        if more.get("flags") == socket.AI_NUMERICHOST:
            raise socket.gaierror(socket.EAI_NONAME, "no address")
        time.sleep(seconds)
        return [*look_up("127.0.0.2", *arguments), *look_up("127.0.0.1", *arguments)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


def test_a_slow_name_server_and_a_dead_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without its first name server, a machine needs longer for each name than a member may to connect."""

    async def run() -> None:
        async with serving(watching) as (endpoint, _):
            port = int(endpoint.rpartition(":")[2])
            with socket.create_server(("127.0.0.2", port)):  # it accepts, and says nothing
                options = ConnectionOptions(connect_seconds=0.2)
                connection = await MemberConnection.open(parse_address(f"two.test:{port}"), options)
                assert connection.usable
                connection.close("the test ends")

    resolve_two(monkeypatch, 0.3)
    asyncio.run(run())


def test_the_reason_of_the_address_that_accepts(monkeypatch: pytest.MonkeyPatch) -> None:
    """On many machines ``localhost`` has two addresses, and a member listens at the second one."""

    async def run() -> None:
        with socket.create_server(("127.0.0.1", 0)) as mute:
            address = parse_address(f"two.test:{mute.getsockname()[1]}")
            with pytest.raises(OSError, match="does not respond"):
                await MemberConnection.open(address, ConnectionOptions(connect_seconds=0.2))

    resolve_two(monkeypatch, 0)
    asyncio.run(run())


def test_a_name_without_an_answer_delays_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """The loop's own threads would all wait for it, and the end of the program, too."""
    over = threading.Event()
    look_up = socket.getaddrinfo

    def getaddrinfo(host: str, *arguments: Any, **more: Any) -> Any:
        if host.startswith("lost") and more.get("flags") != socket.AI_NUMERICHOST:
            over.wait()
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return look_up(host, *arguments, **more)

    async def run() -> None:
        async with serving(watching) as (endpoint, _):
            names = [f"lost{number}.test:1" for number in range(40)]
            async with AsyncClient([*names, endpoint.replace("127.0.0.1", "localhost")], timeout=5) as client:
                await client.get("a")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    try:
        asyncio.run(run())
    finally:
        over.set()


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # asyncio forgets the socket
def test_a_name_that_no_certificate_can_have() -> None:
    """The client pauses before it tries that again, as after other failures."""

    async def run() -> None:
        async with serving(silent) as (endpoint, connections):
            tls = Tls(verify=False, server_name=".a")
            async with AsyncClient(endpoint, tls=tls, timeout=0.3) as client:
                with pytest.raises(UnavailableError, match="host name"):
                    await client.get("a")
            assert len(connections) < 10

    asyncio.run(run())


def test_a_client_in_a_second_event_loop() -> None:
    """Programs call ``asyncio.run`` several times, and keep the client in a global variable."""

    async def run(client: AsyncClient) -> None:
        async with serving(watching) as (endpoint, _):
            with suppress(EtcdError):
                await client.with_timeout(0.01).get(endpoint)

    client = AsyncClient("127.0.0.1:1")
    asyncio.run(run(client))
    with pytest.raises(RuntimeError, match="another event loop"):
        asyncio.run(run(client))


def test_a_program_without_asyncio_is_told_what_to_use() -> None:
    with pytest.raises(RuntimeError, match="with trio, use Client in a thread"):
        AsyncClient().get("a").send(None)


def test_eager_tasks(tmp_path: Path) -> None:
    """An eager task may have failed before its creator knows it."""

    async def run() -> None:
        loop = asyncio.get_running_loop()
        loop.set_task_factory(getattr(asyncio, "eager_task_factory", None))
        path = str(tmp_path / "socket")
        async with AsyncClient(f"unix://{path}", timeout=5) as client:
            calling = asyncio.create_task(client.get("a"))
            await asyncio.sleep(0.05)
            server = await loop.create_unix_server(lambda: Served(watching), path)
            assert await calling is None
            server.close()

    asyncio.run(run())


def test_a_transaction_of_an_iterator_is_sent_once() -> None:
    """The member may have executed it, although it says that it is unavailable."""

    async def run() -> None:
        def refuse(served: Served, stream: int, _: str) -> None:
            served.reply(stream, status="14", text="etcdserver: leader changed")

        async with serving(refuse) as (endpoint, connections), AsyncClient(endpoint) as client:
            operations: Any = (Put(key, "1") for key in ("a", "b"))
            with pytest.raises(UnavailableError):
                await client.txn(then=operations)
            assert len(connections[0].requests) == 1
            nested: Any = (Put(key, "1") for key in ("a", "b"))
            with pytest.raises(UnavailableError):
                await client.txn(then=[Txn(then=nested)])
            assert len(connections[0].requests) == 2

    asyncio.run(run())


def test_a_mapping_never_returns_to_an_older_revision() -> None:
    """It reads its keys again after a compaction, which may be a restore. ``wait`` must not overtake that."""
    same = kv_pb2.KeyValue(key=b"a/b", mod_revision=5)
    deleted_later = kv_pb2.KeyValue(key=b"a/c", mod_revision=58)
    reads: asyncio.Queue[tuple[Served, int]] = asyncio.Queue()
    watches: asyncio.Queue[int] = asyncio.Queue()

    def found(revision: int, *kvs: kv_pb2.KeyValue) -> pb.RangeResponse:
        return pb.RangeResponse(header=pb.ResponseHeader(revision=revision), kvs=kvs, count=len(kvs))

    def answer(served: Served, stream: int, path: str) -> None:
        if not path.endswith("Watch"):
            reads.put_nowait((served, stream))
            return
        start = pb.WatchRequest.FromString(served.requests[-1]).create_request.start_revision
        compacted = pb.WatchResponse(created=True, canceled=True, compact_revision=50)
        served.reply(stream, compacted if start < 50 else pb.WatchResponse(created=True), status=None)
        watches.put_nowait(start)

    def reply(read: tuple[Served, int], answer: pb.RangeResponse) -> None:
        served, stream = read
        served.reply(stream, answer)
        served.flush()

    async def run() -> None:
        async with asyncio.timeout(5), serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            cached = client.cached("a/")
            starting = asyncio.create_task(cached.__aenter__())
            reply(await reads.get(), found(10, same))
            await starting
            slow = await reads.get()
            waiting = asyncio.create_task(cached.wait())
            reply(await reads.get(), found(100, same))
            await reads.get()  # it asks again
            assert (cached.revision, cached.stale) == (10, True)
            reply(slow, found(60, same, deleted_later))
            assert [await watches.get(), await watches.get()] == [11, 61]
            assert (cached.revision, list(cached)) == (60, ["b", "c"])
            assert waiting.cancel()
            cached.close()

    asyncio.run(run())


def test_a_transaction_is_never_cancelled_at_the_member() -> None:
    """Members of etcd 3.5.0 to 3.5.4 panic if that happens while they read."""

    async def run() -> None:
        async with (
            serving(lambda *_: None) as (endpoint, connections),
            AsyncClient(endpoint, timeout=0.1) as client,
        ):
            for reading in (client.txn(then=[Get("a")]), client.get("a")):  # streams 1 and 3
                with pytest.raises(DeadlineExceededError):
                    await reading
            with pytest.raises(DeadlineExceededError):
                await client.get("a")
            assert connections[0].cancelled == [3]

    asyncio.run(run())


def test_concurrent_reads_of_a_transaction_show_one_revision() -> None:
    def changing(served: Served, stream: int, _: str) -> None:
        """Answer as a store in which all keys change between any two reads."""
        latest = len(served.requests)
        kv = kv_pb2.KeyValue(mod_revision=pb.RangeRequest.FromString(served.requests[-1]).revision or latest)
        served.reply(stream, pb.RangeResponse(header=pb.ResponseHeader(revision=latest), kvs=[kv]))

    async def run() -> None:
        async with serving(changing) as (endpoint, _), AsyncClient(endpoint) as client:

            async def change(t: AsyncTransaction) -> None:
                found = await asyncio.gather(t.get("a"), t.get("b"), t.get("a"))
                assert [kv.mod_revision for kv in found if kv] == [t.revision] * 3

            await client.transact(change)

    asyncio.run(run())


@pytest.mark.parametrize("call", ["get", "watch", "snapshot"])
def test_a_learner_among_the_endpoints_refuses_only_one_call(call: str) -> None:
    def learning(served: Served, stream: int, path: str) -> None:
        refusal = ERR_NOT_SUPPORTED_FOR_LEARNER
        if path.endswith("Status"):
            served.reply(stream, pb.StatusResponse())
        else:
            served.reply(stream, status=str(refusal.code), text=refusal.message)

    async def run() -> None:
        async with (
            serving(learning) as (learner, connections),
            serving(watching) as (voter, _),
            AsyncClient([learner, voter]) as client,
        ):
            for endpoint in (learner, voter):
                await client.maintenance.status(endpoint)
            connections[-1].requests.clear()
            for _ in range(4):
                if call == "watch":
                    async with client.watch("a"):
                        pass
                elif call == "snapshot":
                    assert [piece async for piece in client.maintenance.snapshot()]
                else:
                    await client.get("a")
            assert len(connections[-1].requests) == 1

    asyncio.run(run())


def test_a_barrier_releases_a_client_that_has_missed_the_release() -> None:
    """The barrier is held again, and the deletion of its former key is compacted."""

    def holding(served: Served, stream: int, path: str) -> None:
        is_late = len(served.requests) > 2
        if path.endswith("Range"):
            served.reply(stream, pb.RangeResponse(kvs=[kv_pb2.KeyValue(create_revision=4 if is_late else 2)]))
        elif is_late:
            served.reply(stream, status="2", text="the client waits for the next release")
        else:
            served.reply(stream, pb.WatchResponse(canceled=True, compact_revision=4), status=None)

    async def run() -> None:
        async with serving(holding) as (endpoint, _), AsyncClient(endpoint) as client:
            assert await client.barrier("a").wait()

    asyncio.run(run())


def test_the_cluster_is_unavailable_if_only_a_learner_answers() -> None:
    """Recipes take an ``UnavailableError`` for an outage, and most other errors for final."""
    refusal = ERR_NOT_SUPPORTED_FOR_LEARNER

    def learning(served: Served, stream: int, path: str) -> None:
        served.reply(stream, status=str(refusal.code), text=refusal.message)

    async def run() -> None:
        async with serving(learning) as (endpoint, _), AsyncClient(endpoint) as client:
            with pytest.raises(UnavailableError, match="learner"):
                await client.get("a")

    asyncio.run(run())


def test_a_login_continues_when_its_caller_is_cancelled() -> None:
    """Otherwise a watch that is polled more often than a login takes never continues."""
    logins: asyncio.Queue[tuple[Served, int]] = asyncio.Queue()

    def answer(served: Served, stream: int, path: str) -> None:
        if not path.endswith("Authenticate"):
            watching(served, stream, path)
        elif len(served.requests) == 1:
            logins.put_nowait((served, stream))
        else:
            served.reply(stream, status="2", text="the login begins again")

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint, user="a", password="b") as client:
            reading = asyncio.create_task(client.get("a"))
            served, stream = await logins.get()
            reading.cancel()
            served.reply(stream, pb.AuthenticateResponse(token="t"))
            served.flush()
            assert await client.get("a") is None

    asyncio.run(run())


def test_a_lost_lease_stays_lost_after_a_late_renewal() -> None:
    """Its owner may have another one already, and would never revoke this one."""
    renewals: list[tuple[Served, int]] = []

    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("LeaseGrant"):
            served.reply(stream, pb.LeaseGrantResponse(ID=7, TTL=1))
        elif path.endswith("LeaseKeepAlive"):
            renewals.append((served, stream))
        else:
            watching(served, stream, path)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            lease = client.lease(1)
            await lease.grant()
            await lease.wait_lost()
            for served, stream in renewals:
                if stream not in served.cancelled:
                    served.reply(stream, pb.LeaseKeepAliveResponse(ID=7, TTL=1), status=None)
            await client.get("a")
            assert lease.lost

    asyncio.run(run())


def test_a_backup_waits_until_the_member_knows_the_new_token() -> None:
    def answer(served: Served, stream: int, path: str) -> None:
        if path.endswith("Authenticate"):
            served.reply(stream, pb.AuthenticateResponse(token="t"))
        elif len(served.requests) == 2:
            served.reply(stream, status=str(ERR_INVALID_AUTH_TOKEN.code), text=ERR_INVALID_AUTH_TOKEN.message)
        else:
            served.reply(stream, pb.SnapshotResponse(blob=b"all"))

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint, user="a", password="b") as client:
            assert [piece async for piece in client.maintenance.snapshot()] == [b"all"]

    asyncio.run(run())


def test_a_refused_read_is_repeated_until_its_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LONGEST_CALL_RETRY_SECONDS", 0.0)

    def answer(served: Served, stream: int, _: str) -> None:
        if len(served.requests) <= 3 * limits.RETRIES:
            served.reply(stream, status="14", text="etcdserver: no leader")
        else:
            served.reply(stream, pb.RangeResponse())

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint, timeout=60) as client:
            with pytest.raises(UnavailableError, match="no leader"):
                await client.with_timeout(None).get("a")
            assert await client.get("a") is None

    asyncio.run(run())


def test_a_second_reader_of_a_watch_opens_no_stream() -> None:
    async def run() -> None:
        async with serving(watching) as (endpoint, connections), AsyncClient(endpoint) as client:
            watch = client.watch("a")
            readers = watch.batch(wait_seconds=0), watch.batch()
            _, second = await asyncio.gather(*readers, return_exceptions=True)
            watch.close()
            await client.get("a")
            assert connections[0].http.open_inbound_streams == 0
            assert "one reader" in str(second)

    asyncio.run(run())


def test_the_alarms_are_read_again_after_a_refusal() -> None:
    def answer(served: Served, stream: int, _: str) -> None:
        if len(served.requests) == 1:
            served.reply(stream, status="14", text="etcdserver: no leader")
        else:
            served.reply(stream, pb.AlarmResponse())

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint) as client:
            assert not await client.maintenance.alarms()

    asyncio.run(run())
