"""What works on Windows, tried here without the modules and names that Windows lacks.

``make test-windows`` runs the same tests with Python for Windows, in Wine.
"""

import os
import subprocess
import sys
from typing import Final

import pytest

from kvorum.runtime.system.platforms import NOT_ON_WINDOWS
from tests.support.clients.console import Console
from tests.support.process import Member

pytestmark = pytest.mark.long

_WINDOWS_PYTHON: Final = os.environ.get("WINDOWS_PYTHON")
_HIDE: Final = """
import os, select, signal, sys
import asyncio, ssl, subprocess  # they need some of the names on this system
asyncio.new_event_loop().close()  # asyncio chooses its kind of loop at the first use, by sys.platform
for name in ("fcntl", "grp", "lmdb", "pwd", "resource", "termios", "uvloop"):
    sys.modules[name] = None
for module, names in {
    os: "O_CLOEXEC O_DIRECTORY O_NOCTTY O_NONBLOCK chown environb fork geteuid posix_fallocate pread pwritev",
    select: "poll",
    signal: "SIGCHLD SIGCONT SIGHUP SIGKILL SIGSTOP SIGUSR1 SIGUSR2",
}.items():
    for name in names.split():
        vars(module).pop(name, None)  # sitecustomize.py may have hidden it
"""

CLIENT: Final = """
import sys
from kvorum.client import Client
etcd = Client(sys.argv[1])
with etcd.watch("a") as watch, etcd.lock("door"):
    etcd.put("a", "b")
    print(next(iter(watch)).kv.text)
"""


def program(source: str) -> list[str]:
    python = ["wine", _WINDOWS_PYTHON] if _WINDOWS_PYTHON else [sys.executable]
    return [*python, "-c", source if _WINDOWS_PYTHON else _HIDE + source]


def run(source: str, *words: str) -> subprocess.CompletedProcess[str]:
    command = [*program(source), *words]
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False
    )


def kvorumctl(*words: str) -> subprocess.CompletedProcess[str]:
    return run("from kvorum.tools.ctl.main import main; import sys; sys.exit(main())", *words)


def test_a_member_does_not_start_and_says_so_in_one_line() -> None:
    done = run("import sys, kvorum.main; sys.platform = 'win32'; sys.exit(kvorum.main.main())")
    assert (done.returncode, done.stdout, done.stderr) == (1, "", f"kvorum: {NOT_ON_WINDOWS}\n")


@pytest.mark.parametrize("name", ["Member", "Cluster", "LoopMember"])
def test_an_embedded_member_says_the_same(name: str) -> None:
    done = run(f"import sys, kvorum.embed; sys.platform = 'win32'; kvorum.embed.{name}()")
    assert done.stderr.endswith(f"RuntimeError: {NOT_ON_WINDOWS}\n")


def test_kvorumctl_works(kvorum: Member) -> None:
    done = kvorumctl("--endpoints", kvorum.endpoint, "put", "colour", "green")
    assert (done.returncode, done.stdout, done.stderr) == (0, "OK\n", "")
    python = "python" if _WINDOWS_PYTHON else sys.executable
    done = kvorumctl("--endpoints", kvorum.endpoint, "lock", "door", "--", python, "-c", "print(1)")
    assert (done.returncode, done.stdout, done.stderr) == (0, "1\n", "")


def test_the_client_works(kvorum: Member) -> None:
    done = run(CLIENT, kvorum.endpoint)
    assert (done.returncode, done.stdout, done.stderr) == (0, "b\n", "")


def test_the_console_works(kvorum: Member) -> None:
    command = program("import sys, kvorum.main; sys.platform = 'win32'; sys.exit(kvorum.main.main())")
    with Console("--endpoints", kvorum.endpoint, command=command) as console:
        with console.request("GET", "/console/app.js") as response:
            assert response.status == 200
        console.call("v2_put", key="/k", value="v", modified=0)  # over HTTP/1.1
        assert console.call("v2_node", key="/k")["node"]["value"] == "v"
        with console.stream("changes", prefix="") as messages:
            assert next(messages) == {"since": 1}
            console.call("put", key="colour", value="green", mod_revision=0)
            assert next(messages) == {"changes": [{"key": "colour", "kind": "created", "revision": 2}]}


if _WINDOWS_PYTHON:

    def test_the_reason_for_a_failed_connection() -> None:
        failed = kvorumctl("--endpoints", "127.0.0.1:1", "get", "a").stderr
        assert "127.0.0.1:1: connection refused" in failed
        failed = kvorumctl("--endpoints", "unix:///tmp/kvorum", "get", "a").stderr
        assert "asyncio has no unix sockets on windows" in failed
