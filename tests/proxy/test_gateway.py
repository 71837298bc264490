"""The gateway as a process, compared with etcd's, and its load balancer."""

import asyncio
import random
import socket
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.proxy.load_balancer import GatewayEndpoint, LoadBalancer
from kvorum.proxy.tcp import Pair
from tests.proxy.support import PROGRAMS, gateway
from tests.support import peers
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.cluster import Cluster
from tests.support.ports import free_port, is_probed
from tests.support.process import Program, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def endpoints(cluster: Cluster) -> str:
    return ",".join(f"http://{member.endpoint}" for member in cluster.members)


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.name)
def test_commands_work_through_the_gateway(kvorums: Cluster, tmp_path: Path, program: Program) -> None:
    with gateway(program, tmp_path, endpoints(kvorums)) as address:
        ctl = Etcdctl(address)
        assert ctl.run("put", "through", program.name).stdout == "OK\n"
        assert ctl.run("get", "through", "--print-value-only").stdout == f"{program.name}\n"


def test_connections_use_live_endpoints_in_turn(kvorums: Cluster, tmp_path: Path) -> None:
    def reached(address: str) -> int:
        with Client(address) as client:
            return client.status().header.member_id

    with gateway(kvorum(), tmp_path, endpoints(kvorums), "--retry-delay=200ms") as address:
        everybody = {reached(address) for _ in range(3)}
        assert len(everybody) == 3
        victim = kvorums.members[0]
        with Client(victim.endpoint) as client:
            name = client.status().header.member_id
        victim.kill()
        assert {reached(address) for _ in range(6)} == everybody - {name}
        victim.start()
        wait_until(lambda: reached(address) == name, "the member taken back")


@pytest.fixture
def echo() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


def test_data_and_closes_are_forwarded_in_both_directions(echo: socket.socket, tmp_path: Path) -> None:
    with gateway(kvorum(), tmp_path, f"127.0.0.1:{echo.getsockname()[1]}") as address:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=10) as near:
            far, _ = echo.accept()
            with far:
                far.settimeout(10)
                data = random.Random(1).randbytes(3_000_000)
                sent = 0
                got = b""
                near.setblocking(False)
                while len(got) < len(data):  # the data arrive in several pieces
                    if sent < len(data):
                        try:
                            sent += near.send(data[sent : sent + 100_000])
                        except BlockingIOError:
                            pass
                    got += far.recv(50_000)
                assert got == data
                far.sendall(b"answer")
                near.settimeout(10)
                assert near.recv(100) == b"answer"
            assert near.recv(100) == b""


def test_a_client_waits_for_an_endpoint_that_stops_reading_at_once() -> None:
    """Its first data arrives before the connection to the endpoint is ready."""

    async def forward() -> int:
        loop = asyncio.get_running_loop()
        (client, near), (far, endpoint) = socket.socketpair(), socket.socketpair()
        with client, endpoint:
            far.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
            for one in (client, near, far):
                one.setblocking(False)
            pair = Pair(loop)
            client.send(bytes(150_000))
            await loop.connect_accepted_socket(lambda: pair.near, near)
            for _ in range(5):
                await asyncio.sleep(0)
            assert pair.near.early
            out, _ = await loop.create_connection(lambda: pair.far, sock=far)
            for _ in range(100):
                with suppress(BlockingIOError):
                    client.send(bytes(100_000))
                await asyncio.sleep(0)
            buffered = out.get_write_buffer_size()
            out.abort()
            await pair.over
            return buffered

    assert asyncio.run(forward()) < 500_000


def test_a_connection_counts_until_its_client_has_read_the_last_bytes() -> None:
    """Otherwise clients that do not read keep descriptors beyond the limit of connections."""

    async def forward() -> None:
        loop = asyncio.get_running_loop()
        (client, near), (far, endpoint) = socket.socketpair(), socket.socketpair()
        with client:
            near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
            client.setblocking(False)
            with endpoint:
                endpoint.sendall(bytes(50_000))
            pair = Pair(loop)
            await loop.connect_accepted_socket(lambda: pair.near, near)
            await loop.create_connection(lambda: pair.far, sock=far)
            for _ in range(10):
                await asyncio.sleep(0)
            assert far.fileno() < 0
            assert not pair.over.done()
            received = 0
            while piece := await loop.sock_recv(client, 65_536):
                received += len(piece)
            assert received == 50_000
            await pair.over

    asyncio.run(asyncio.wait_for(forward(), 10))


def test_a_machine_without_power_is_noticed_on_both_sides(echo: socket.socket, tmp_path: Path) -> None:
    with gateway(kvorum(), tmp_path, f"127.0.0.1:{echo.getsockname()[1]}") as address:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=10) as near, echo.accept()[0] as far:
            wait_until(lambda: is_probed(near) and is_probed(far), "the keepalive timers")


@pytest.mark.parametrize("descriptors", [60, 61])
def test_clients_wait_while_the_gateway_has_no_descriptors(
    echo: socket.socket, tmp_path: Path, descriptors: int
) -> None:
    """A failed dial would exclude the endpoint. One of the two limits leaves a descriptor only to accept."""
    limited = Program("kvorum", ("sh", "-c", f'ulimit -n {descriptors}; exec "$@"', "sh", *kvorum().command))
    echo.settimeout(10)
    with gateway(limited, tmp_path, f"127.0.0.1:{echo.getsockname()[1]}") as address, ExitStack() as stack:
        host, port = address.split(":")
        clients = [stack.enter_context(socket.create_connection((host, int(port)))) for _ in range(60)]
        for _ in clients:
            echo.accept()[0].close()


def test_silent_connections_give_their_places_to_new_ones(echo, tmp_path):
    limited = Program("kvorum", ("sh", "-c", 'ulimit -n 60; exec "$@"', "sh", *kvorum().command))
    echo.settimeout(30)
    with gateway(limited, tmp_path, f"127.0.0.1:{echo.getsockname()[1]}") as address, ExitStack() as stack:
        host, port = address.split(":")
        pairs = []
        for number in range(20):
            near = stack.enter_context(socket.create_connection((host, int(port)), 30))
            pairs.append((near, stack.enter_context(echo.accept()[0])))
            pairs[0][0].sendall(bytes([number]))
            assert pairs[0][1].recv(1) == bytes([number])
        assert pairs[1][0].recv(1) == b""


def test_a_client_without_an_endpoint_is_closed(tmp_path: Path) -> None:
    with gateway(kvorum(), tmp_path, f"127.0.0.1:{free_port()}") as address:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=10) as near:
            assert near.recv(1) == b""


def test_a_gateway_refuses_itself_as_an_endpoint(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    for program in PROGRAMS:
        peers.program(program.command[0])
        done = subprocess.run(
            [*program.command, "gateway", "start", f"--listen-addr={address}", f"--endpoints={address}"],
            capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path,
        )  # fmt: skip
        assert done.returncode == 1
        assert "should not resolve to the gateway listen addr" in done.stdout + done.stderr


@given(
    st.lists(st.tuples(st.integers(0, 2), st.integers(0, 3), st.booleans()), min_size=1, max_size=6),
    st.randoms(use_true_random=False),
)
def test_only_the_best_working_priority_is_used(
    shapes: list[tuple[int, int, bool]], chance: random.Random
) -> None:
    remotes = [GatewayEndpoint("h", at, priority, weight) for at, (priority, weight, _) in enumerate(shapes)]
    for remote, (_, _, active) in zip(remotes, shapes, strict=True):
        remote.active = active
    chooser = LoadBalancer(remotes, chance.randrange)
    working = [remote for remote in remotes if remote.active]
    picked = {chooser.pick() for _ in range(20)}
    if not working:
        assert picked == {None}
        return
    best = min(remote.priority for remote in working)
    allowed = {remote for remote in working if remote.priority == best}
    assert picked <= allowed
    if all(remote.weight == 0 for remote in allowed):
        assert picked == allowed


def test_weights_decide_how_often() -> None:
    remotes = [GatewayEndpoint("h", weight, weight=weight) for weight in (0, 1, 3)]
    chance = random.Random(7)
    chooser = LoadBalancer(remotes, chance.randrange)
    counts = Counter(remote.weight for _ in range(40_000) if (remote := chooser.pick()))
    assert 9_400 < counts[1] < 10_400
    assert 200 < counts[0] < 600
