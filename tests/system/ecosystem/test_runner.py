"""The runner, with small programs of its own."""

import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Final

import psutil
import pytest

from tests.support.client import Client
from tests.support.waiting import wait_until
from tests.system.ecosystem.program import Outcome, Program, Store
from tests.system.ecosystem.runner import Plan, report, run_all

pytestmark = pytest.mark.long


def _greet(installed: Path) -> None:
    (installed / "greeting").write_text("hello")
    subprocess.run(
        ["setsid", "--fork", "sh", "-c", "echo $$ >pid; exec sleep 999"], cwd=installed, check=True
    )
    wait_until(lambda: (installed / "pid").exists() and (installed / "pid").read_text())
    orphan = subprocess.run(["sh", "-c", "sleep 0.1 >&2 & echo $!"], stdout=subprocess.PIPE, check=True)
    wait_until(lambda: not psutil.pid_exists(int(orphan.stdout)), "the end of an orphan")


def _use_the_store(installed: Path, store: Store, data: Path) -> Outcome:
    client = Client(store.addresses[0])
    client.put(b"greeting", (installed / "greeting").read_bytes())
    urllib.request.urlopen(f"{store.control}/stop/0").close()
    assert client.get(b"greeting") == b"hello"
    return Outcome(3, ["fourth"], ["fifth: it needs a printer"])


def _sleep(installed: Path) -> None:
    time.sleep(999)


PROGRAMS: Final = (
    Program("Friend (small)", ["setsid"], _greet, _use_the_store, version="1.2"),
    Program("Stranger", ["sh", "no-such-program"], _greet, _use_the_store),
    Program("Sleeper", ["sh"], _sleep, _use_the_store, limit_seconds=0.1),
)


def test_the_runner_shows_what_programs_did_and_ends_what_they_started(tmp_path: Path) -> None:
    said: list[str] = []
    results = run_all([__name__], Plan([1], tmp_path / "installed", tmp_path, said.append))
    assert "Stranger: left out, this machine has no no-such-program" in said
    seconds = [f"{result.seconds:.0f}" for result in results]
    assert report(results).splitlines()[3:] == [
        f"│ Friend (small) 1.2 │       1 │      3 │      1 │        1 │ {seconds[0]:>7} │",
        f"│            Sleeper │       - │      0 │      1 │        0 │ {seconds[1]:>7} │",
        "└────────────────────┴─────────┴────────┴────────┴──────────┴─────────┘",
        "left out: Friend (small) with 1 member: fifth: it needs a printer",
        "FAILED: Friend (small) with 1 member: fourth",
        f"  log: {tmp_path}/friend-small-1/program.log",
        "FAILED: Sleeper: the installation: not done in 0.1 s",
        f"  log: {tmp_path}/sleeper-install.log",
    ]
    assert not psutil.pid_exists(int((tmp_path / "installed/friend-small/pid").read_text()))
