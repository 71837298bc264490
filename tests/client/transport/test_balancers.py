"""Clients, kvorumctl and the gRPC proxy behind real load balancers and proxies."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from kvorum.client import AsyncClient, Client, EtcdError, limits, prefix
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.ctl.watch import ResponseWatch
from tests.client.balancers import KINDS, balancing
from tests.client.root import enable_root
from tests.client.scripted import serving
from tests.proxy.support import grpc_proxy
from tests.support import process
from tests.support.cluster import forming
from tests.support.waiting import NEVER_SECONDS, wait_until

pytestmark = pytest.mark.long

WATCH = pb.WatchCreateRequest(key=b"app/key")


def first_in_ci(first, *others):
    return [first, *(pytest.param(other, marks=pytest.mark.slow) for other in others)]


@contextmanager
def kvorumctl(output, *words):
    command = [Path(sys.executable).with_name("kvorumctl"), "--command-timeout=30s", *words]
    with (
        output.open("w") as file,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, bufsize=0) as running,
    ):
        try:
            yield running
        finally:
            running.kill()


async def begin_watch(client):
    stream = await client._session.stream("Watch/Watch", 30, require_leader=True)
    stream.write(pb.WatchRequest(create_request=WATCH).SerializeToString())
    await stream.read()
    return stream


async def stay_quiet(endpoint):
    """Wait until the balancer has ended two idle streams in a row."""
    async with AsyncClient(endpoint) as client:
        for _ in range(2):
            with pytest.raises(EtcdError):
                await (await begin_watch(client)).read()


@pytest.mark.parametrize("kind", first_in_ci(*KINDS))
def test_commands_outlast_a_quiet_spell_a_reload_and_a_crash(tmp_path, kvorum, kind):
    with ExitStack() as stack:
        balancer = stack.enter_context(balancing(kind, tmp_path, kvorum.endpoint, 2))
        client = stack.enter_context(Client(kvorum.endpoint, timeout=30))
        lines = {
            "watch": "watch app/key --rev=1",
            "interactive": "watch -i",
            "mirror": f"make-mirror --prefix=app/ --dest-prefix=copy/ {balancer.endpoint}",
        }
        commands = [
            stack.enter_context(kvorumctl(tmp_path / name, "--endpoints", balancer.endpoint, *line.split()))
            for name, line in lines.items()
        ]
        commands[1].stdin.write(b"watch app/key --rev=1\n")
        values = []

        def change(value):
            values.append(value)
            client.put("app/key", value)
            wait_until(lambda: [kv.value for kv in client.range("copy/key")] == [value.encode()])
            for output in (tmp_path / "watch", tmp_path / "interactive"):
                wait_until(lambda output=output: value in output.read_text())
                assert output.read_text().split()[2::3] == values

        change("first")
        asyncio.run(stay_quiet(balancer.endpoint))
        change("quiet")
        balancer.reload()
        asyncio.run(stay_quiet(balancer.endpoint))
        change("reloaded")
        kvorum.kill()
        kvorum.start()
        change("restarted")


@pytest.mark.slow
def test_keep_alive_leaves_a_silent_stream_and_reports_a_refusal(tmp_path, capfd):
    def answer(served, stream_id, path):
        if stream_id == 1:
            served.reply(stream_id, pb.LeaseKeepAliveResponse(ID=7, TTL=12), status=None)
        else:
            served.reply(stream_id, status="7", text="etcdserver: permission denied")

    async def run():
        async with serving(answer) as (endpoint, _):
            with kvorumctl(
                tmp_path / "output", "--endpoints", endpoint, "lease", "keep-alive", "7"
            ) as command:
                assert await asyncio.to_thread(command.wait, 60) == 2

    asyncio.run(run())
    assert "permission denied" in capfd.readouterr().err


def test_an_idle_watch_of_kvorumctl_survives_the_loss_of_its_token(kvorum, monkeypatch):
    async def run():
        async with (
            asyncio.timeout(60),
            AsyncClient(kvorum.endpoint, user="root", password="secret") as client,
        ):
            watch = ResponseWatch(client._session, WATCH, 30)
            reading = asyncio.create_task(watch.next_response())
            await asyncio.to_thread(wait_until, lambda: watch._stream.cursor.revision == 1)
            for _ in range(3):
                await client.put("other", "")
            await asyncio.to_thread(wait_until, lambda: watch._stream.cursor.revision == 4)
            with Client(kvorum.endpoint, user="root", password="secret") as root:
                root.users.change_password("root", "secret")
                watch._stream.call.cancel()
                root.put("app/key", "later")
            assert [event.kv.value for event in (await reading).events] == [b"later"]

    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 0.05)
    enable_root(kvorum.endpoint)
    asyncio.run(run())


@pytest.mark.parametrize("kind", first_in_ci(*KINDS))
def test_the_clients_of_a_proxy_do_not_notice_that_its_idle_streams_end(tmp_path, kvorum, kind):
    async def run():
        async with asyncio.timeout(60), AsyncClient(proxy) as client:
            async with client.watch("leader"):  # it waits until the proxy has found the leader
                stream = await begin_watch(client)
            await stay_quiet(balancer.endpoint)
            async with AsyncClient(kvorum.endpoint) as direct:
                await direct.put("app/key", "later")
            assert pb.WatchResponse.FromString(await stream.read()).events[0].kv.value == b"later"

    with (
        balancing(kind, tmp_path, kvorum.endpoint, 3) as balancer,
        grpc_proxy(process.kvorum(), tmp_path, balancer.endpoint) as proxy,
    ):
        asyncio.run(run())


@contextmanager
def in_front(kind, directory, member):
    if kind in KINDS:
        with balancing(kind, directory, member.endpoint, NEVER_SECONDS) as balancer:
            yield balancer.endpoint
    else:
        with grpc_proxy(getattr(process, kind)(), directory, member.endpoint) as endpoint:
            yield endpoint


@pytest.mark.parametrize("kind", first_in_ci("etcd37", "kvorum", *KINDS))
def test_a_hung_member_is_left_although_something_answers_in_front_of_it(tmp_path, monkeypatch, kind):
    async def run():
        async with (
            asyncio.timeout(120),
            AsyncClient(front, user="ann", password="pass") as client,
            AsyncClient(other.endpoint, user="ann", password="pass", timeout=60) as writer,
            client.watch("app/key") as watch,
        ):
            pool = client._session.channel
            endpoint = pool._endpoints[0]
            pool.replace([*pool.addresses, *writer._session.channel.addresses])
            assert await pool._is_healthy(endpoint, reconnect=False)
            hung.pause()
            endpoint.suspect = True
            await pool._check(endpoint, reconnect=False)
            assert endpoint.suspect
            await writer.get("app/key")
            await writer.put("app/key", "later")
            assert (await anext(watch)).kv.value == b"later"
            hung.resume()
            while endpoint.suspect:
                await pool._check(endpoint, reconnect=False)
                await asyncio.sleep(0.1)

    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 0.5)
    monkeypatch.setattr(limits, "HEALTH_CHECK_SECONDS", 2)
    with forming(tmp_path, [process.etcd37()] * 3, ["--bcrypt-cost=4"]) as cluster:
        hung, other, _ = cluster.members
        with in_front(kind, tmp_path, hung) as front:
            with Client(other.endpoint) as admin:
                admin.users.add("ann", "pass")
                admin.roles.add("app")
                admin.roles.grant("app", prefix("app/"), "readwrite")
                admin.users.grant("ann", "app")
            enable_root(other.endpoint)
            asyncio.run(run())
        cluster.kill_all()
