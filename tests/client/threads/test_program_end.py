"""The client and embedded members in programs that end, or whose main thread has ended."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from kvorum.client import Client
from tests.support import process
from tests.support.certificates import Authority
from tests.support.process import Member

AFTER_MAIN = """
import asyncio, concurrent.futures.thread, shutil, sys, threading
from contextlib import suppress
from kvorum.client import Client, DeadlineExceededError, Tls, UnavailableError
from kvorum.embed import Member

async def embed():
    async with Member() as etcd, etcd.async_client() as client:
        await client.put("a", "1")

def work(url, used, right):
    threading.main_thread().join()
    asyncio.run(embed())
    with Client(url, tls=Tls(ca=used), timeout=0.2) as client:
        shutil.copy(right, used)
        while True:
            with suppress(UnavailableError, DeadlineExceededError):
                return print(client.put("a", "1").revision > 0)

threading.Thread(target=work, args=sys.argv[1:]).start()
"""

NEVER_CLOSED = """
import time
from kvorum.client import Client
from kvorum.embed import Member

with Member() as etcd:
    client = Client(etcd.endpoint)
    with client.lock("a"):
        pass
time.sleep(0.3)  # the client notices that its stream of renewals has ended
"""

FIRST_AT_EXIT = """
import atexit, sys
from kvorum import etcd3
from kvorum.client import Client

port = sys.argv[1]
early = etcd3.client("localhost", port)

@atexit.register
def leave():
    early.put("at-exit", "yes")
    with Client(f"localhost:{port}", timeout=50) as late, late.lock("leaving"):
        print(late.get("at-exit").text)
"""


def output_of(program: str, *arguments: object) -> str:
    """Run a program, and return what it has printed to both streams."""
    command = [sys.executable, "-c", program, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    return done.stdout + done.stderr


@pytest.mark.long
def test_certificates_are_read_again_after_the_main_thread_has_returned(tmp_path: Path) -> None:
    """Python's thread pools refuse all work from then on. ``async with Member()`` needs none either."""
    former, authority = Authority(tmp_path / "former"), Authority(tmp_path / "new")
    pair = authority.issue("server")
    flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}"]
    with Member(process.kvorum(), tmp_path / "tls.etcd", flags=flags, client_scheme="https") as member:
        assert output_of(AFTER_MAIN, member.url, former.path, authority.path) == "True\n"


@pytest.mark.long
def test_a_client_that_is_never_closed_prints_nothing_at_the_end() -> None:
    assert output_of(NEVER_CLOSED) == ""


@pytest.mark.parametrize("kind", ["watch", "cached", "observe", "follow"])
def test_a_watch_can_be_closed_after_its_client(client: Client, kind: str) -> None:
    """``Member.close`` closes its clients, so that a teardown may come in this order."""
    watching: Any = {
        "watch": client.watch("late"),
        "cached": client.cached("late"),
        "observe": client.election("late").observe(),
        "follow": client.registry("late").follow(),
    }[kind]
    with watching:
        client.close()
        watching.close()


@pytest.mark.long
def test_the_first_call_may_come_in_atexit(member: Member) -> None:
    assert output_of(FIRST_AT_EXIT, member.client_port) == "yes\n"


SLOW_EXIT = """
import ctypes, sys, time
from kvorum.client import Client

etcd = Client(sys.argv[1], timeout=60)
lease = etcd.lease(12).__enter__()
libc = ctypes.CDLL(None)
libc.__cxa_atexit(libc.sleep, ctypes.c_void_p(5), None)
time.sleep(0.2)  # a thread that is still busy would end together with the interpreter
"""


@pytest.mark.long
def test_a_timer_does_not_crash_a_program_whose_interpreter_has_ended(member):
    """The C library delays the exit until a renewal is due, as a busy machine may."""
    ended = subprocess.run([sys.executable, "-c", SLOW_EXIT, member.url], capture_output=True, timeout=120)
    assert (ended.returncode, ended.stderr) == (0, b"")
