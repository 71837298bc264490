"""Members of an application that find each other by ``peers``, and keep their addresses."""

import asyncio
import json
import logging
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from kvorum.client import UnavailableError
from kvorum.embed import LoopMember, Member, StartError
from kvorum.embed.flags import TEMPORARY
from kvorum.embed.peers import PeerList
from tests.support.ports import free_port
from tests.support.waiting import wait_until

FAST = {"heartbeat-interval": 30, "election-timeout": 300}
THREE = "a=http://10.0.0.1:2380,b=http://node-b:2380,c=http://[fd00::3]:7000"
SECONDS = 120


@pytest.mark.parametrize(
    "peers",
    [
        THREE,
        " a = 10.0.0.1 , b=Node-B:2380,\n c=HTTP://[fd00::3]:7000/ ,",
        "a=10.0.0.1:2380 b=node-b c=[fd00::3]:7000",
        {"a": "10.0.0.1", "b": " http://node-b ", "c": "[fd00::3]:7000"},
    ],
)
def test_peers_can_be_written_in_several_ways(peers) -> None:
    flags = PeerList("c", peers, {"listen-peer-urls": "http://[::1]:7000"}).flags()
    assert flags == {
        "initial-cluster": THREE,
        "initial-advertise-peer-urls": "http://[fd00::3]:7000",
        "auto-join": "true",
        "auto-repair": "true",
    }


def test_a_host_name_opens_the_port_only_at_its_addresses() -> None:
    urls = PeerList("a", "a=localhost:7000", {"peer-auto-tls": "true"}).flags()["listen-peer-urls"].split(",")
    assert "https://127.0.0.1:7000" in urls
    assert set(urls) <= {"https://127.0.0.1:7000", "https://[::1]:7000"}


@pytest.mark.parametrize("kind", [Member, LoopMember])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"name": "d"}, "name='d' is not among the peers, which are a, b, c"),
        ({"data_dir": TEMPORARY}, "needs a data_dir"),
        ({"peers": None}, "not None"),
        ({"peers": " , "}, "peers is empty"),
        ({"peers": {}}, "peers is empty"),
        ({"peers": ["x:1", "y:1"]}, "must be a mapping"),
        ({"peers": {"a": ("x", 1)}}, "names and addresses"),
        ({"peers": "x:1,y:1"}, "a plain name and an address"),
        ({"peers": "a=x:1,a=y:1"}, "'a' twice"),
        ({"peers": "a=x,b=X:2380"}, "the same address"),
        ({"peers": "a=fd00::1:2380"}, r"\[address\]:port"),
        ({"peers": "a=x:1;b=y:1"}, "needs host:port"),
        ({"peers": "a=x:0"}, "a port from 1"),
        ({"peers": "a=0.0.0.0:1"}, "belongs in listen_peer_urls"),
        ({"peers": "a=https://x:1"}, "needs peer_cert_file"),
        ({"peer_cert_file": "a.pem"}, "would not protect it"),
        ({"initial_cluster": THREE}, "initial-cluster cannot be combined"),
        ({"discovery_srv": "example"}, "discovery-srv cannot be combined"),
        ({"start_timeout": -1}, "cannot take -1 seconds"),
        ({"on_failure": asyncio.sleep}, "plain function"),
        ({"flags": "orders.etcd"}, "passed as data_dir"),
    ],
)
def test_mistakes_are_named_before_the_start(kind, arguments, message) -> None:
    with pytest.raises((ValueError, TypeError), match=message):
        kind(**{"name": "a", "peers": THREE, "data_dir": "unused", **arguments})


def test_an_address_of_another_machine_is_refused_at_once(tmp_path: Path) -> None:
    """The member only tries to bind that address."""
    with pytest.raises(StartError, match=r"not an address of this machine.*listen_peer_urls"):
        Member(name="a", peers="a=192.0.2.1", data_dir=tmp_path).start()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Callable[..., Member]]:
    with ExitStack() as stack:

        def make(name: str, peers: dict[str, str], **more) -> Member:
            more = {"data_dir": tmp_path / name, **more}
            return stack.enter_context(closing(Member(FAST, name=name, peers=peers, **more)))

        yield make


def addresses(names: str) -> dict[str, str]:
    return {name: f"127.0.0.1:{free_port()}" for name in names}


def start(*members: Member) -> tuple[Member, ...]:
    for member in members:
        member.start(wait=False)
    for member in members:
        member.wait_ready(SECONDS)
    return members


def eventually(call: Callable[[], object]):
    """Return the result of a call, which elections on a busy machine may interrupt."""
    results = []

    def succeeds() -> bool:
        try:
            results.append(call())
        except UnavailableError, TimeoutError:
            return False
        return True

    wait_until(succeeds, "the call succeeds", SECONDS)
    return results[0]


def stored(member: Member) -> dict[str, str]:
    with member.client() as client:
        return {one.name: one.peer_urls[0].partition("://")[2] for one in eventually(client.members.list)}


@pytest.mark.slow
def test_the_life_of_a_cluster(node, caplog: pytest.LogCaptureFixture) -> None:
    peers = addresses("abc")
    a, b, c = (node(name, peers, peer_auto_tls=True) for name in peers)
    a.start(wait=False)
    wait_until(lambda: f"{peers['c']} does not respond" in a.waiting_for, "a names its peers", SECONDS)
    assert not a.ready
    assert "waits to join" in repr(a)
    assert any(one.levelno == logging.WARNING and peers["c"] in one.message for one in caplog.records)
    with pytest.raises(UnavailableError, match="the embedded member a is: The member waits to join"):
        a.client().with_timeout(0.1).get("key")
    start(a, b, c)
    assert a.ready
    assert not a.waiting_for
    assert a.endpoint.startswith("http://127.0.0.1:")
    client = c.client()
    eventually(lambda: client.put("key", "value"))

    c.kill()  # its client continues after the loss of the disk
    shutil.rmtree(c.data_dir)
    start(c)
    assert eventually(lambda: client.get("key")).text == "value"
    wait_until(lambda: not any(one.is_learner for one in eventually(client.members.list)), "c votes", SECONDS)

    c.close()  # a new address
    peers |= addresses("c")
    (c,) = start(node("c", peers, peer_auto_tls=True))
    wait_until(lambda: stored(a) == peers, "the cluster has the new address", SECONDS)

    for member in (a, b, c):
        member.kill()
    with pytest.raises(StartError, match="belongs to the member b, not to a"):
        node("a", peers, data_dir=b.data_dir, peer_auto_tls=True).start()
    a.start(wait=False)  # alone, after a restart
    wait_until(
        lambda: f"quorum: b at https://{peers['b']}" in a.waiting_for or "; b at" in a.waiting_for,
        "a waits",
        SECONDS,
    )
    with pytest.raises(StartError, match=r"did not serve clients in 0.1 s \(The member waits for a quorum"):
        a.wait_ready(0.1)

    del peers["c"]
    start(node("a", peers, peer_auto_tls=True), node("b", peers, peer_auto_tls=True))
    wait_until(lambda: "c is a member, but is not in peers" in caplog.text, "a warning", SECONDS)


@pytest.mark.long
def test_a_lone_member_grows_into_a_cluster_but_two_are_not_mixed(node, tmp_path: Path) -> None:
    peers = addresses("ab")
    for name in peers:
        with Member(data_dir=tmp_path / name) as lone:
            lone.client().put("owner", name)
    a = node("a", peers).start(wait=False)
    wait_until(lambda: a.ready or "b has not joined" in a.waiting_for, "a waits", SECONDS)
    assert not a.ready, "b could serve its own data just as well while a is down"
    with pytest.raises(StartError, match="a and b belong to different clusters"):
        node("b", peers, election_timeout=30_000).start()  # this also limits the wait for a's answer
    shutil.rmtree(tmp_path / "b")

    async def join_in_the_loop() -> None:
        failures = []
        b = LoopMember(FAST, name="b", peers=peers, data_dir=tmp_path / "b", on_failure=failures.append)
        async with asyncio.timeout(SECONDS), b:
            await asyncio.to_thread(a.wait_ready, SECONDS)
            assert await asyncio.to_thread(stored, a) == peers
            client = b.client()
            assert (await asyncio.to_thread(eventually, lambda: client.get("owner"))).text == "a"
            assert not failures

    asyncio.run(join_in_the_loop())
    a.close()
    start(node("a", peers, force_new_cluster=True))  # after the loss of a majority, it serves alone


@pytest.mark.long
def test_a_member_that_a_forced_start_has_removed_fails_with_the_advice(node, tmp_path: Path) -> None:
    peers = addresses("ab")
    a, b = start(*(node(name, peers) for name in peers))
    a.close()
    b.close()
    (a,) = start(node("a", peers, force_new_cluster=True))
    eventually(lambda: a.client().put("later", "write"))

    async def start_in_the_loop() -> None:
        async with asyncio.timeout(SECONDS), LoopMember(FAST, name="b", peers=peers, data_dir=tmp_path / "b"):
            pass

    advice = "a was started with --force-new-cluster.*Procedure rejoin-member for b"
    with pytest.raises(Exception, match=advice):
        asyncio.run(start_in_the_loop())
    with pytest.raises(StartError, match=advice):
        start(node("b", peers))
    shutil.rmtree(tmp_path / "b")
    (b,) = start(node("b", peers))
    assert eventually(lambda: b.client().get("later")).text == "write"


@pytest.mark.long
def test_copies_of_a_lone_directory_are_refused(node, tmp_path: Path, caplog) -> None:
    peers = addresses("abc")
    with Member(data_dir=tmp_path / "a") as lone:
        lone.client().put("key", "value")
    for name in "bc":
        shutil.copytree(tmp_path / "a", tmp_path / name)
    a = node("a", peers).start(wait=False)
    wait_until(lambda: "has not joined" in a.waiting_for, "a waits", SECONDS)
    for name in "bc":  # the long election timeout is also the limit for a's answer
        with pytest.raises(StartError, match=f"a and {name} are copies of one member"):
            node(name, peers, election_timeout=30_000, start_timeout=SECONDS).start()
    shutil.rmtree(tmp_path / "b")
    b, _ = start(node("b", peers), a)
    assert eventually(lambda: b.client().get("key")).text == "value"
    wait_until(
        lambda: "differs from the member's peers problem=peers error=c has not" in caplog.text,
        "a warning",
        SECONDS,
    )

    wait_until(
        lambda: not any(one.is_learner for one in eventually(a.client().members.list)), "b votes", SECONDS
    )
    for member in (a, b):
        member.kill()
    shutil.rmtree(b.data_dir)
    for member in (a, b):
        member.start(wait=False)
    wait_until(lambda: "b has lost its data" in caplog.text, "a says why it has no quorum", SECONDS)


@pytest.mark.long
@pytest.mark.parametrize("kind", [Member, LoopMember])
def test_the_wait_for_peers_ends_at_a_limit_and_with_a_cancellation(kind, tmp_path: Path) -> None:
    arguments = {"name": "a", "peers": addresses("ab"), "data_dir": tmp_path}

    async def enter(member) -> None:
        async with member:
            pytest.fail("it has no peer")

    async def main() -> None:
        with pytest.raises(StartError, match=r"did not serve clients in 0\.2 s"):
            await enter(kind(start_timeout=0.2, **arguments))
        member = kind(FAST, **arguments)
        entering = asyncio.create_task(enter(member))
        await asyncio.to_thread(
            wait_until, lambda: "does not respond" in member.waiting_for, "it waits", SECONDS
        )
        entering.cancel()
        with pytest.raises(asyncio.CancelledError):
            await entering
        assert "stopped" in repr(member)

    asyncio.run(main())


@pytest.mark.long
def test_ctrl_c_ends_the_wait_and_the_terminal_says_what_it_was_for(tmp_path: Path) -> None:
    program = f"""
import signal
from kvorum.embed import Member
signal.signal(signal.SIGINT, signal.default_int_handler)
with Member({FAST}, name="a", peers={addresses("ab")}, data_dir="a"):
    pass
"""
    with subprocess.Popen([sys.executable, "-c", program], cwd=tmp_path, stderr=subprocess.PIPE) as waiting:
        try:
            assert any(b"does not respond" in line for line in waiting.stderr)
        finally:
            waiting.send_signal(signal.SIGINT)
        rest = waiting.stderr.read()
    assert rest.endswith(b"KeyboardInterrupt\n")


@pytest.mark.long
def test_a_directory_keeps_its_ports_unless_they_are_taken(tmp_path: Path, caplog) -> None:
    def run(directory: Path) -> tuple[str, str]:
        with Member(data_dir=directory) as member:
            assert stored(member) == {"default": member.peer_address}
            return member.endpoint, member.peer_address

    async def run_in_the_loop() -> str:
        async with LoopMember(data_dir=kept) as member:
            return member.endpoint

    kept = tmp_path / "kept"
    first = run(kept)
    assert run(kept) == first
    assert asyncio.run(run_in_the_loop()) == first[0]
    with closing(Member(data_dir=kept)) as original:
        (tmp_path / "copy").mkdir()
        shutil.copy(kept / "embedded-ports", tmp_path / "copy")
        with closing(Member(data_dir=tmp_path / "copy")) as copy:
            assert copy.endpoint != original.endpoint == first[0]
    with socket.create_server(("127.0.0.1", json.loads((kept / "embedded-ports").read_text())["client"])):
        assert run(kept)[0] != first[0]
    assert "is in use, so the member serves clients at" in caplog.text
    (kept / "embedded-ports").unlink()  # as in a directory of an earlier release
    with socket.create_server(("127.0.0.1", int(first[1].partition(":")[2]))):
        assert run(kept)[1] != first[1]


@pytest.mark.long
def test_a_second_start_of_the_program_names_the_directory(tmp_path: Path) -> None:
    with (
        Member(data_dir=tmp_path),
        pytest.raises(StartError, match="another member is using its data directory"),
    ):
        Member(data_dir=tmp_path).start()


def test_the_peer_address_is_that_of_a_flag() -> None:
    with closing(Member(listen_peer_urls="http://127.0.0.1:7")) as member:
        assert member.peer_address == "127.0.0.1:7"
