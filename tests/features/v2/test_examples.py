"""The eight programs in ``examples/``, each run by several processes, one of which is killed.

The same tests run the versions for the v2 and the v3 API, because both give the same guarantees.
"""

import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final, final

import pytest

from tests.support import process
from tests.support.process import Member, clean_environment
from tests.system.docs.pages import ROOT

pytestmark = pytest.mark.long

WAIT_SECONDS: Final = 120.0
DATAGRAM_BYTES: Final = 1 << 18
END: Final = b""
Line = list[str]


@final
class Running:
    """A running example, and its output so far."""

    def __init__(self, said: Said, words: list[str]) -> None:
        self.lines: Final[list[Line]] = []
        self.has_ended = False
        self._said = said
        self._output = said.connect(self)
        buffered = clean_environment({"PYTHONUNBUFFERED": ""})  # so that each line is one datagram
        self._process = subprocess.Popen(
            words, stdout=self._output.fileno(), stderr=subprocess.STDOUT, env=buffered
        )

    def wait(self, condition: Callable[[list[Line]], object]) -> None:
        """Wait until its output satisfies a condition."""
        self._said.wait(lambda: condition(self.lines))

    def says(self, *words: str) -> None:
        """Wait for a line that begins with these words."""
        self.wait(lambda lines: any(line[: len(words)] == list(words) for line in lines))

    def ends(self) -> None:
        """Wait until it exits successfully."""
        status = self._process.wait(WAIT_SECONDS)
        self._read_to_end()
        assert status == 0, self.lines

    def kill(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.wait()
        self._read_to_end()

    def _read_to_end(self) -> None:
        """Wait until everything that the process printed is in ``lines``."""
        if not self.has_ended:
            self._output.send(END)
            self._said.wait(lambda: self.has_ended)
            self._output.close()


@final
class Said:
    """The output of all examples, in the order in which they printed it.

    All processes print to one socket. If each had a pipe, the test could read a line before an earlier line
    of another process.
    """

    def __init__(self) -> None:
        self.changed: Final = threading.Condition()
        self.all: Final[list[tuple[Running, Line]]] = []
        self._sources: Final[dict[bytes, Running]] = {}
        self._socket: Final = _datagram_socket()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def connect(self, example: Running) -> socket.socket:
        """Return the socket to which this example prints."""
        output = _datagram_socket()
        self._sources[output.getsockname()] = example
        output.connect(self._socket.getsockname())
        return output

    def close(self) -> None:
        """Stop reading, after all examples have ended."""
        with _datagram_socket() as other:
            other.sendto(END, self._socket.getsockname())
        self._reader.join()
        self._socket.close()

    def _read(self) -> None:
        while True:
            data, address = self._socket.recvfrom(DATAGRAM_BYTES)
            example = self._sources.get(address)
            if example is None:
                return
            lines = [line.split() for line in data.decode().splitlines() if line.strip()]
            with self.changed:
                example.lines.extend(lines)
                self.all.extend((example, line) for line in lines)
                example.has_ended = data == END
                self.changed.notify_all()

    def wait(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        with self.changed:
            while not condition():
                left = deadline - time.monotonic()
                assert left > 0, [line for _, line in self.all]
                self.changed.wait(left)


def _datagram_socket() -> socket.socket:
    """Return a Unix datagram socket with an address that the kernel chose."""
    made = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    made.bind("")
    return made


@final
class Examples:
    """Starts the programs for one API against one member."""

    def __init__(self, api: str, member: Member) -> None:
        self.api: Final = api
        self.said: Final = Said()
        self._member: Final = member
        self._running: Final[list[Running]] = []

    def start(self, program: str, *arguments: object) -> Running:
        path = ROOT / "examples" / self.api / f"{program}.py"
        words = [sys.executable, str(path), self._member.endpoint, *map(str, arguments)]
        self._running.append(Running(self.said, words))
        return self._running[-1]

    def close(self) -> None:
        for one in self._running:
            one.kill()
        self.said.close()


@pytest.fixture(scope="module", params=["v2", pytest.param("v3", marks=pytest.mark.slow)])
def member(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[str, Member]]:
    with Member(process.kvorum(), tmp_path_factory.mktemp("examples") / "kvorum.etcd") as running:
        yield request.param, running


@pytest.fixture
def examples(member: tuple[str, Member]) -> Iterator[Examples]:
    started = Examples(*member)
    yield started
    started.close()


def test_discovery(examples: Examples) -> None:
    one = examples.start("discovery", "register", "web", "one", "10.0.0.1:80")
    two = examples.start("discovery", "register", "web", "two", "10.0.0.2:80")
    for instance in (one, two):
        instance.says("registered")
    found = examples.start("discovery", "find", "web")
    found.says("found", "('one',", "'10.0.0.1:80')", "('two',", "'10.0.0.2:80')")
    one.kill()
    found.wait(lambda lines: lines[-1] == ["found", "('two',", "'10.0.0.2:80')"])
    examples.start("discovery", "register", "web", "six", "10.0.0.6:80")
    found.wait(lambda lines: lines[-1][1] == "('six',")


def test_configuration(examples: Examples) -> None:
    examples.start("configuration", "publish", "colour", "red").ends()
    subscribers = [examples.start("configuration", "subscribe") for _ in range(3)]
    for subscriber in subscribers:
        subscriber.says("now", "colour", "red")
        subscriber.says("following")
    subscribers[0].kill()
    for value in ("green", "blue", "black"):
        examples.start("configuration", "publish", "colour", value).ends()
    for subscriber in subscribers[1:]:
        subscriber.says("now", "colour", "black")
        values = [line[2] for line in subscriber.lines if line[:2] == ["now", "colour"]]
        assert values == ["red", "green", "blue", "black"]


@pytest.mark.slow
def test_balancing(examples: Examples) -> None:
    servers = [examples.start("balancing", "serve", name) for name in ("one", "two")]
    for server in servers:
        server.says("serving")
    asking = examples.start("balancing", "ask", 1_500)
    for name in ("one", "two"):
        asking.says(name, "did")
    servers[0].kill()
    already = len(asking.lines)
    asking.ends()
    assert [line[2] for line in asking.lines] == [str(number) for number in range(1_500)]
    assert {line[0] for line in asking.lines[already + 100 :]} <= {"two"}


def test_coordination(examples: Examples) -> None:
    workers = [examples.start("coordination", "work", name) for name in ("ann", "bob")]
    for worker in workers:
        worker.says("ready")
    control = examples.start("coordination", "control", 12)
    workers[0].says("finished")
    workers[0].kill()
    control.ends()
    assert control.lines[-1] == ["all", "done"]
    done = {line[1] for worker in workers for line in worker.lines if line[0] == "finished"}
    assert len(done) >= 11  # the killed process may have finished one without printing it
    given_twice = [line[1] for line in control.lines if line[0] == "gave"]
    assert len(given_twice) > 12, "what the killed one had was given to the other"


@pytest.mark.parametrize("kind", ["exclusive", "ordered"])
def test_lock(examples: Examples, kind: str) -> None:
    clients = [examples.start("lock", kind, "printer", name, 3) for name in ("ann", "bob", "cat")]
    clients[0].says("holds")
    clients[0].wait(lambda lines: lines[-1][0] == "holds")
    clients[0].kill()
    for client in clients[1:]:
        client.ends()
    said = [(one, line) for one, line in examples.said.all if line[0] in ("holds", "releases", "lost")]
    tokens = [int(line[2]) for _, line in said if line[0] == "holds"]
    assert tokens == sorted(set(tokens)), "tokens rise"
    # If the machine pauses a process for longer than its TTL, it loses the lock, and says so afterwards.
    lost = {line[2] for _, line in said if line[0] == "lost"}
    holder = None
    for one, line in said:
        if line[0] == "holds" and line[2] not in lost:
            assert holder in (None, clients[0]), f"{line} while another client holds it"
            holder = one
        elif line[0] == "releases":
            holder = None
    assert len(tokens) >= 7, "two who took it three times, and the one who died with it"


def test_election(examples: Examples) -> None:
    candidates = {name: examples.start("election", "candidate", name) for name in ("ann", "bob", "cat")}
    for candidate in candidates.values():
        candidate.says("stands")
    observer = examples.start("election", "observe")
    observer.wait(lambda lines: lines and lines[-1][1] in candidates)
    first = observer.lines[-1]
    candidates[first[1]].says("leads")
    candidates[first[1]].kill()
    observer.wait(lambda lines: lines[-1][1] in candidates and lines[-1] != first)
    second = observer.lines[-1]
    assert second[1] != first[1]
    assert int(second[2]) > int(first[2]), "terms rise"
    candidates[second[1]].says("leads", second[1], second[2])


def test_queue(examples: Examples) -> None:
    examples.start("work_queue", "put", "jobs", 30).ends()
    workers = [examples.start("work_queue", "take", "jobs", name) for name in ("ann", "bob", "cat")]
    workers[0].says("finished")
    workers[0].wait(lambda lines: lines[-1][0] == "begins")
    workers[0].kill()
    workers[1].says("empty")
    begun = [int(line[3]) for _, line in examples.said.all if line[0] == "begins"]
    assert set(begun) == set(range(30)), "every job at least once"
    assert len(begun) <= 31, "and only the killed one's again"


def test_gated_queue(examples: Examples) -> None:
    examples.start("work_queue", "put", "gated", 5).ends()
    workers = [examples.start("work_queue", "take", "gated", name, "gated") for name in ("ann", "bob")]
    for worker in workers:
        worker.says("waits")
    workers[0].kill()
    assert not any(line[0] == "begins" for line in workers[1].lines)
    examples.start("work_queue", "open", "gated").ends()
    workers[1].says("empty")
    assert [line[3] for line in workers[1].lines if line[0] == "finished"] == list("01234")


def test_liveness(examples: Examples) -> None:
    monitor = examples.start("liveness", "monitor")
    monitor.says("watching")
    beats = {name: examples.start("liveness", "beat", name) for name in ("ann", "bob")}
    for name in beats:
        monitor.says("up", name)
    beats["ann"].kill()
    monitor.says("down", "ann")
    assert ["down", "bob"] not in monitor.lines


def test_every_example_documents_its_guarantee() -> None:
    for api in ("v2", "v3"):
        programs = [
            path for path in (ROOT / "examples" / api).glob("*.py") if not path.name.startswith("etcd")
        ]
        assert len(programs) == 8
        for path in programs:
            text = path.read_text().partition('"""\n\n')[0]
            assert "uarantee" in text, path
            assert "Not guaranteed" in text or "NOT guaranteed" in text, path
            assert f"{path.name} 127.0.0.1:2379" in text, path
        lock = (ROOT / "examples" / api / "lock.py").read_text()
        assert "without a fencing token does not protect" in " ".join(lock.split())
