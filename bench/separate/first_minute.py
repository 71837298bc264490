"""A new user's first minute: ``python -m bench.first_minute`` installs Kvorum and times what follows.

It builds the pure wheel of this checkout, and installs it into a new environment of this Python, or of the
one that is given as an argument. Short times are the medians of several runs.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, final

ROOT: Final = Path(__file__).parents[2]
RUNS: Final = 7

STORE: Final = """
from kvorum.embed import Member

with Member(data_dir="orders.etcd") as etcd, etcd.client() as client:
    client.put("orders/1", "open")
    assert client.get("orders/1").text == "open"
"""
SERVICE: Final = """
import asyncio, sys
from kvorum.client import AsyncClient

async def main():
    async with AsyncClient(sys.argv[1]) as etcd:
        await asyncio.gather(*(etcd.put(f"numbers/{number}", "x") for number in range(10_000)))

asyncio.run(main())
"""
STOP: Final = """
import time
from kvorum.embed import Cluster

with Cluster(3):
    started = time.perf_counter()
print(time.perf_counter() - started)
"""
FILES: Final = {
    "test_cluster.py": """
def test_the_leader_dies(etcd_cluster):
    etcd_cluster.kill(etcd_cluster.leader())
    etcd_cluster.leader()
    etcd_cluster.client().put("colour", "green")
""",
    "test_member.py": """
import pytest

@pytest.mark.parametrize("number", range(100))
def test_a_put(etcd_client, number):
    etcd_client.put("colour", "green")
""",
    "conftest.py": """
def pytest_runtest_logreport(report):
    if report.when == "setup":
        with open("setups", "a") as file:
            print(report.duration, file=file)
""",
}
"""The user's tests. ``conftest.py`` records how long each test has waited for its fixtures."""


@final
class Project:
    """A directory with a new environment."""

    def __init__(self, directory: Path, python: str) -> None:
        self.directory: Final = directory
        self.home: Final = directory / "environment"
        self.environment: Final = {name: text for name, text in os.environ.items() if name != "PYTHONPATH"}
        subprocess.run([python, "-m", "venv", self.home], check=True)
        for name, text in FILES.items():
            (directory / name).write_text(text)

    def output(self, program: str, *words: str | Path) -> str:
        """Run a program of the environment, and return what it printed."""
        command = [self.home / "bin" / program, *words]
        return subprocess.check_output(command, cwd=self.directory, env=self.environment, text=True)

    def seconds(self, program: str, *words: str | Path, runs: int = 1) -> float:
        """Return how long a program of the environment takes."""
        times = []
        for _ in range(runs):
            started = time.perf_counter()
            self.output(program, *words)
            times.append(time.perf_counter() - started)
        return statistics.median(times)

    def size(self) -> int:
        """Return the bytes of all files, with the bytecode that pip has written."""
        return sum(path.stat().st_size for path in (self.home / "lib").rglob("*") if path.is_file())

    def setups(self, *flags: str) -> list[float]:
        """Run the tests with one member, and return how long each has waited for it."""
        recorded = self.directory / "setups"
        recorded.unlink(missing_ok=True)
        self.output("pytest", *flags, "test_member.py")
        return [float(line) for line in recorded.read_text().split()]


def _install(project: Project) -> Iterator[tuple[str, str]]:
    pip = ("-q", "--disable-pip-version-check")
    build = ["wheel", "--no-deps", "--no-build-isolation", "-w", str(project.directory), str(ROOT)]
    subprocess.run([sys.executable, "-m", "pip", *pip, *build], check=True)
    (wheel,) = project.directory.glob("*.whl")
    empty = project.size()
    yield "`pip install` of the wheel", f"{project.seconds('pip', *pip, 'install', wheel):.1f} s"
    yield "size of the installed files, with bytecode", f"{(project.size() - empty) / 1e6:.0f} MB"
    yield "a program with a durable store", f"{project.seconds('python', '-c', STORE):.2f} s"
    yield "`pip install pytest`", f"{project.seconds('pip', *pip, 'install', 'pytest'):.1f} s"


def _tests(project: Project) -> Iterator[tuple[str, str]]:
    yield "pytest: the leader of three members dies", f"{project.seconds('pytest', 'test_cluster.py'):.1f} s"
    first_run = [project.setups("--cache-clear")[0] for _ in range(RUNS)]
    yield "the first test waits for `etcd_client`", f"{statistics.median(first_run):.2f} s"
    later_runs = [project.setups() for _ in range(RUNS)]
    yield "the same in later runs of pytest", f"{statistics.median(run[0] for run in later_runs):.2f} s"
    yield "each further test waits", f"{1000 * statistics.median(later_runs[-1][1:]):.1f} ms"
    yield "three members stop", f"{float(project.output('python', '-c', STOP)):.2f} s"


def _clients(project: Project) -> Iterator[tuple[str, str]]:
    command = [str(project.home / "bin" / "kvorum"), "--ephemeral"]
    with subprocess.Popen(command, env=project.environment, stdout=subprocess.PIPE) as member:
        try:
            assert member.stdout is not None
            endpoint = json.loads(member.stdout.readline())["endpoints"][0]
            yield "a program puts 10,000 keys", f"{project.seconds('python', '-c', SERVICE, endpoint):.2f} s"
            for words in (("version",), ("put", "colour", "green")):
                seconds = project.seconds("kvorumctl", "--endpoints", endpoint, *words, runs=RUNS)
                yield f"`kvorumctl {words[0]}`", f"{1000 * seconds:.0f} ms"
        finally:
            member.terminate()


def measure(directory: Path, python: str = sys.executable) -> dict[str, str]:
    """Return each step with its result."""
    project = Project(directory, python)
    return {step: result for part in (_install, _tests, _clients) for step, result in part(project)}


def main() -> None:
    """Print the results."""
    with tempfile.TemporaryDirectory() as directory:
        steps = measure(Path(directory), *sys.argv[1:2])
    for step, result in steps.items():
        print(f"{step:45} {result:>8}")


if __name__ == "__main__":
    main()
