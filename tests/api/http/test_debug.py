"""``/debug/vars``, ``--enable-pprof`` and ``--listen-client-http-urls``."""

import json
import socket
import urllib.error
import urllib.request
from threading import Thread

import grpc
import pytest

from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import wait_until


def get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=20) as response:
        return str(response.read().decode())


def answer(url: str) -> str:
    """Return the body of an answer, also of an error."""
    try:
        return get(url)
    except urllib.error.HTTPError as refusal:
        with refusal:
            return str(refusal.read().decode())


def status(url: str) -> int:
    """Return the status of an error."""
    with pytest.raises(urllib.error.HTTPError) as refusal:
        get(url)
    with refusal.value as error:
        return error.code


@pytest.mark.long
def test_variables(start_member: StartMember) -> None:
    """The names and those of Raft's state are etcd's."""
    etcd, kvorum = start_member(process.etcd37()), start_member(process.kvorum())
    theirs, ours = (json.loads(get(f"{member.url}/debug/vars")) for member in (etcd, kvorum))
    assert theirs.keys() - ours.keys() == {"memstats"}  # of Go's runtime
    assert theirs["raft.status"].keys() == ours["raft.status"].keys()
    (progress,) = ours["raft.status"]["progress"].values()
    assert progress["state"] == "StateReplicate"


def test_profiles(start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=["--enable-pprof"])
    base = f"{member.url}/debug/pprof/"
    assert "profile" in get(base)
    assert "kvorum" in get(f"{base}cmdline")
    assert "task " in get(f"{base}goroutine")
    answers: list[str] = []
    asking = [Thread(target=lambda: answers.append(answer(f"{base}profile?seconds=1"))) for _ in range(2)]
    for thread in asking:
        thread.start()
    for thread in asking:
        thread.join()
    assert answers[0] == "Could not enable CPU profiling: cpu profiling already in use\n"
    stacks = [line.rpartition(" ") for line in answers[1].splitlines()]
    assert sum(int(count) for _, _, count in stacks) > 10
    assert any("kvorum.member.process.lifecycle" in stack for stack, _, _ in stacks)
    for bad in ("x", "0", "1e9", "nan"):
        assert status(f"{base}profile?seconds={bad}") == 400


def test_a_profile_ends_with_its_client(start_member: StartMember) -> None:
    """Otherwise its thread would delay the member's stop, and others that need a thread."""
    member = start_member(process.kvorum(), flags=["--enable-pprof"])
    host, _, port = member.endpoint.partition(":")

    def is_sampling() -> bool:
        return "in _sample" in get(f"{member.url}/debug/pprof/goroutine")

    with socket.create_connection((host, int(port))) as client:
        client.sendall(b"GET /debug/pprof/profile?seconds=300 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        wait_until(is_sampling, "the beginning")
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\0\0\0\0\0\0\0")  # reset
    wait_until(lambda: not is_sampling(), "the end")


def test_there_are_no_profiles_by_default(kvorum: Member) -> None:
    assert status(f"{kvorum.url}/debug/pprof/") == 404


def test_http_on_a_port_of_its_own(start_member: StartMember) -> None:
    """Then the other client ports only serve gRPC, as in etcd."""
    url = f"http://127.0.0.1:{free_port()}"
    member = start_member(process.kvorum(), flags=[f"--listen-client-http-urls={url}"])
    with Client(member.endpoint) as client:
        client.put(b"a", b"b")
    assert '"etcdserver"' in get(f"{url}/version")
    assert status(f"{member.url}/version") == 404
    with Client(url.removeprefix("http://")) as client, pytest.raises(grpc.RpcError):
        client.put(b"a", b"c")
