"""A child process uses the client that it has inherited, and leaves alone what its parent holds."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.client import AsyncClient, Client
from tests.support import peers, process
from tests.support.certificates import Authority
from tests.support.process import Member
from tests.support.waiting import wait_until


def test_a_child_uses_the_client_but_not_the_lock_of_its_parent(client: Client) -> None:
    with client.lock("inherited", ttl=60) as lock:
        if not (child := os.fork()):
            try:
                client.put("child", str(lock.lost))
                lock.release()
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        assert client.get("child").text == "True"
        assert client.txn(when=[lock.held])


def succeeds_in_child(function) -> bool:
    if not (child := os.fork()):
        try:
            function()
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0


def test_a_child_that_only_asks_for_stale_becomes_ready(client: Client) -> None:
    with client.cached("config/") as config, client.registry("web").follow() as instances:
        assert succeeds_in_child(lambda: wait_until(lambda: not config.stale))
        assert succeeds_in_child(lambda: wait_until(lambda: not instances.stale))


def test_so_does_a_child_with_asyncio(client: Client) -> None:
    async def ready():
        for _ in range(3000):
            if not config.stale:
                return
            await asyncio.sleep(0.01)
        raise TimeoutError

    etcd = AsyncClient(client._inner._session.endpoints)
    with asyncio.Runner() as runner:
        config = runner.run(etcd.cached("config/").open())
        assert succeeds_in_child(lambda: asyncio.run(ready()))
        runner.run(etcd.close())


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str]]:
    """The URL and the CA of a member. With TLS, any byte from a child would break the parent's connection."""
    directory = tmp_path_factory.mktemp("forks")
    authority = Authority(directory / "ca")
    server = authority.issue("server")
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}"]
    with Member(process.kvorum(), directory / "member.etcd", flags=flags, client_scheme="https") as member:
        yield member.url, str(authority.path)


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("uvloop", marks=pytest.mark.slow),
        pytest.param("asyncio", marks=pytest.mark.long),
        pytest.param("gevent", marks=pytest.mark.slow),
    ],
)
def test_programs_that_fork(secured: tuple[str, str], kind: str) -> None:
    ended = subprocess.run(
        [sys.executable, "-P", str(Path(__file__).with_name("forking.py")), kind, *secured],
        env=peers.with_frameworks(os.environ) if kind == "gevent" else None,
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
    )
    assert (ended.returncode, ended.stderr) == (0, ""), f"{ended.stdout}{ended.stderr}"


OUTAGE = """
import os, sys
from kvorum.client import Client

etcd = Client(sys.argv[1], timeout=60)
etcd.put("config/a", "old")
config = etcd.with_timeout(5).cached("config/").__enter__()
print(flush=True)
input()
if not os.fork():
    print(config["a"], flush=True)
    for _ in config.changes():
        if config["a"] == "new":
            os._exit(0)
sys.exit(os.wait()[1])
"""


@pytest.mark.long
def test_a_child_that_starts_in_an_outage_warns_of_its_old_mapping(kvorum: Member) -> None:
    """A web server replaces its workers also while the cluster is down."""
    with subprocess.Popen(
        [sys.executable, "-c", OUTAGE, kvorum.endpoint],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as program:
        program.stdout.readline()
        kvorum.kill()
        print(file=program.stdin, flush=True)
        first = program.stdout.readline()
        kvorum.start()
        with Client(kvorum.endpoint) as etcd:
            etcd.put("config/a", "new")
        errors = program.communicate(timeout=60)[1]
    assert (first, program.returncode) == ("old\n", 0)
    assert "is out of date" in errors


IN_A_MASTER_OF_UWSGI = """
import sys, types
from kvorum.client import Client, Tls

options = dict.fromkeys(sys.argv[3:], True)
sys.modules["uwsgi"] = types.SimpleNamespace(has_threads=1, opt=options, worker_id=int, mule_id=int)
with Client(sys.argv[1], tls=Tls(ca=sys.argv[2]), timeout=60) as etcd:
    etcd.get("a")
"""


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("py-call-uwsgi-fork-hooks",)])
def test_the_client_asks_uwsgi_for_the_fork_handlers_of_python(secured, options):
    command = [sys.executable, "-P", "-c", IN_A_MASTER_OF_UWSGI, *secured, *options]
    logged = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert ("--py-call-uwsgi-fork-hooks" in logged) == (not options)
