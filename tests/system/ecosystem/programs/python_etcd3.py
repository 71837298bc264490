"""python-etcd3 beside ``kvorum.etcd3``: processes with either library exclude each other on one lock."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kvorum.client import Client
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.python_etcd3 import VERSION, install
from tests.system.ecosystem.stages import lead_through

_TURNS: Final = 50
_START: Final = """
import importlib, os, sys, time
module, host, port, data = sys.argv[1:]
etcd = importlib.import_module(module).client(host, int(port))
lock = etcd.lock("shared", ttl=60)
"""
_HOLD: Final = "print(lock.acquire(timeout=1), flush=True); sys.stdin.read(); lock.release()"
_CONTEND: Final = f"""
print("ready", flush=True)
sys.stdin.read()
for _ in range({_TURNS}):
    while not lock.acquire(timeout=0.2):  # python-etcd3 can miss a release, and then waits until its timeout
        pass
    os.mkdir(data + "/inside")  # fails if another process is here
    count = int(etcd.get("count")[0] or 0)
    time.sleep(0.002)
    etcd.put("count", str(count + 1))
    with open(data + "/owners", "a") as owners:
        print(module, file=owners)
    os.rmdir(data + "/inside")
    assert lock.release()
    time.sleep(0.005)
"""


def _run(installed: Path, store: Store, data: Path) -> Outcome:
    old, new = (installed / "bin/python", "etcd3"), (sys.executable, "kvorum.etcd3")

    def start(library: tuple[Path | str, str], program: str, number: int = 0) -> subprocess.Popen[str]:
        address = store.addresses[number % len(store.addresses)].split(":")
        command = [library[0], "-c", _START + program, library[1], *address, data]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def each_library_is_refused_while_the_other_has_the_lock() -> None:
        for first, second in ((old, new), (new, old)):
            with start(first, _HOLD) as holder:
                assert holder.stdout.readline() == "True\n"
                assert start(second, _HOLD, 1).communicate()[0] == "False\n"
                assert start(second, _HOLD, 2).communicate()[0] == "False\n", "a stranger has released it"

    def four_processes_never_overlap() -> None:
        with ExitStack() as stack:
            libraries = enumerate((old, new, old, new))
            workers = [stack.enter_context(start(library, _CONTEND, at)) for at, library in libraries]
            assert [worker.stdout.readline() for worker in workers] == ["ready\n"] * 4
            for worker in workers:
                worker.stdin.close()
        assert [worker.returncode for worker in workers] == [0] * 4
        with Client(store.addresses) as client:
            assert client.get("count").text == str(4 * _TURNS)
        owners = (data / "owners").read_text().split()
        changes = sum(map(str.__ne__, owners, owners[1:], strict=False))
        sys.stderr.write(f"the lock went from one library to the other {changes} times\n")
        assert changes > 2, "the libraries did not contend"

    return lead_through([each_library_is_refused_while_the_other_has_the_lock, four_processes_never_overlap])


PROGRAMS: Final = (
    Program(name="python-etcd3 beside kvorum.etcd3", version=VERSION, needs=(), install=install, run=_run),
)
