"""Fixtures for tests against real members."""

import gc
import os
import re
import signal
import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Final, Protocol

import pytest
from hypothesis import HealthCheck, settings

from kvorum.runtime import garbage
from tests.support import peers, process, surroundings
from tests.support.client import Client
from tests.support.examples import examples
from tests.support.process import Member, Program

# Members start in half the time if Python caches compiled modules.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# Under nohup, members would inherit that SIGHUP is ignored. They do not inherit a handler.
if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda *_: None)

# The time of an example depends on the machine's load.
settings.register_profile(
    "kvorum", deadline=None, max_examples=examples(100), suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("kvorum")

collect_ignore = [] if find_spec("playwright") else ["system/browser"]  # `make test-browser` installs it
collect_ignore += [] if find_spec("basedpyright") else ["system/types"]  # `make test-types` installs it
collect_ignore += [
    "system/platforms/hosts"
]  # `make test-hosts` names its files, and gives them a private network

_POSITION: Final = pytest.StashKey[int]()
_ONLY_COSTLY_TESTS: Final = re.compile(rb"^pytestmark = \[?\s*pytest\.mark\.(long|slow|tidy)\b", re.M)


class StartMember(Protocol):
    """Starts a member, which is stopped at the end of the test."""

    def __call__(
        self,
        program: Program,
        *,
        flags: Sequence[str] = (),
        name: str = "default",
        failpoints: str = "",
        wait: bool = True,
    ) -> Member:
        """Return the member. It serves clients unless ``wait`` is False."""
        ...


def _close(member: Member) -> None:
    """End a member. pytest shows its log if the test failed."""
    member.close()
    sys.stderr.write(f"--- log of {member.program.name} ({member.data_dir})\n{member.log_tail()}\n")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option of ``tests/raft/test_transcripts.py``."""
    parser.addoption(
        "--rewrite", action="store_true", help="write what happens now into the Raft transcripts"
    )


@pytest.hookimpl(trylast=True)
def pytest_configure() -> None:
    """Remove the user's settings, after pytest has read those for its own output."""
    surroundings.standardize()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep ``make test`` from importing files without a quick test, which each worker would compile."""
    if config.option.markexpr == "not slow and not long and not tidy" and collection_path.match("test_*.py"):
        return bool(_ONLY_COSTLY_TESTS.search(collection_path.read_bytes())) or None
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude modules and tests from garbage collection. Each full one would spend 0.1 s on them."""
    gc.disable()
    try:
        return (yield)
    finally:
        garbage.own_process()  # members in this process freeze their keys, as real ones do
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Give a test the ``MARKERS`` of its packages, because pytest reads ``pytestmark`` only in modules."""
    package = item.module.__name__
    while package := package.rpartition(".")[0]:
        for marker in getattr(sys.modules[package], "MARKERS", ()):
            item.add_marker(marker)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Leave out a test that cannot work with compiled modules."""
    if item.get_closest_marker("interpreted"):
        peers.needs_interpreted_modules()


def pytest_collection_finish(session: pytest.Session) -> None:
    """Note the position of each test."""
    for position, item in enumerate(session.items):
        item.stash[_POSITION] = position


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """End all fixtures before a worker goes back to an earlier test, which it has taken from another worker.

    Tests share members, and some of them rely on later tests not having run there.
    """
    if nextitem is None or nextitem.stash[_POSITION] > item.stash[_POSITION]:
        return None
    item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
    return True


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how many tests were left out and why."""
    left_out = terminalreporter.stats.get("skipped", [])
    if left_out:
        reasons = sorted({str(report.longrepr[2]).removeprefix("Skipped: ") for report in left_out})
        terminalreporter.write_line(
            f"{len(left_out)} tests were left out, because this machine has {', '.join(reasons)}."
            " `make peers` installs missing programs."
        )


@pytest.fixture(scope="module", autouse=True)
def _allocator(request: pytest.FixtureRequest) -> Iterator[None]:
    """Start the members of a file marked ``memory`` without the debug allocator, whose blocks are larger."""
    with pytest.MonkeyPatch.context() as patch:
        if request.node.get_closest_marker("memory"):
            patch.delenv("PYTHONMALLOC", raising=False)
        yield


@pytest.fixture
def start_member(tmp_path: Path) -> Iterator[StartMember]:
    """Start members with data under tmp_path. All are ended after the test."""
    members: list[Member] = []

    def start(
        program: Program,
        *,
        flags: Sequence[str] = (),
        name: str = "default",
        failpoints: str = "",
        wait: bool = True,
    ) -> Member:
        directory = tmp_path / f"{program.name}-{len(members)}.etcd"
        member = Member(program, directory, flags=flags, name=name)
        members.append(member)
        return member.start(failpoints=failpoints, wait=wait)

    yield start
    for member in members:
        _close(member)


@pytest.fixture
def kvorum(start_member: StartMember) -> Member:
    """A new Kvorum member."""
    return start_member(process.kvorum())


@pytest.fixture
def etcd(start_member: StartMember) -> Member:
    """A new etcd 3.5.1 member, for tests with an old release. Answers are compared with ``etcd37``."""
    return start_member(process.etcd())


@pytest.fixture
def connect() -> Iterator[Callable[[Member], Client]]:
    """Return a function that returns a member's client. Clients are closed after the test."""
    clients: list[Client] = []

    def client_of(member: Member) -> Client:
        clients.append(Client(member.endpoint))
        return clients[-1]

    yield client_of
    for client in clients:
        client.close()
