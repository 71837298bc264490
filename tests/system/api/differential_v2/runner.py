"""Runs a program on both servers, compares all results, and shrinks programs with different ones."""

import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, final

from tests.system.api.differential_v2.normal import normal, normal_body
from tests.system.api.differential_v2.programs import CLIENTS
from tests.system.api.differential_v2.steps import FORM, Ask, Outlive, Program, Step, Watch, absolute
from tests.system.api.differential_v2.wire import Answer, Connection

_EXPIRY_SECONDS: Final = 10.0
_CHECK_SECONDS: Final = 0.05
_QUIET_SECONDS: Final = 0.2


@final
class Side:
    """One server: its connections, and its index at the program's start."""

    def __init__(self, name: str, port: int) -> None:
        self.name: Final = name
        self._port: Final = port
        self._clients: Final = [Connection(port) for _ in range(CLIENTS)]
        self._watches: list[tuple[Watch, Connection, Answer]] = []
        self._base = 0

    def play(self, root: str, steps: Sequence[Step]) -> list[object]:
        """Run a program. Returns the comparable results of each step, and then of each long poll."""
        path = f"/v2/keys/{root}".encode()
        begun = self._clients[0].ask("PUT", path, (FORM,), b"dir=true")
        self._base = int(begun.header("x-etcd-index") or 0)
        answers: list[object] = [normal(begun, self._base, is_sorted=True)]
        answers += [self._step(step) for step in steps]
        ended = self._clients[0].ask("DELETE", path + b"?recursive=true&dir=true", (), b"")
        answers.append(normal(ended, self._base, is_sorted=True))
        answers += self._collect(root)
        return answers

    def close(self) -> None:
        """Close the connections."""
        for client in self._clients:
            client.close()
        for _, connection, _ in self._watches:
            connection.close()

    def _step(self, step: Step) -> object:
        if isinstance(step, Ask):
            target = absolute(step.target, self._base)
            body = absolute(step.body, self._base).encode("utf-8", "surrogateescape")
            answer = self._clients[step.client].ask(step.method, target.encode(), step.headers, body)
            if self.name == "etcd" and answer.status == 500 and target.startswith("/v2/members"):
                # etcd's Raft drops a membership change that follows too closely on another one. The request
                # then ends with a timeout.
                answer = self._clients[step.client].ask(step.method, target.encode(), step.headers, body)
            return normal(answer, self._base, is_sorted="sorted=true" in target)
        if isinstance(step, Watch):
            connection = Connection(self._port)
            connection.send("GET", absolute(step.target, self._base).encode(), (), b"")
            head = connection.read_head()
            self._watches.append((step, connection, head))
            return normal(head, self._base, is_sorted=True)
        return self._outlive(step)

    def _outlive(self, step: Outlive) -> object:
        """Wait until keys have expired, without changing the store's state."""
        deadline = time.monotonic() + _EXPIRY_SECONDS
        for target in step.targets:
            while self._clients[0].ask("GET", target.encode(), (), b"").status != 404:
                if time.monotonic() > deadline:
                    return f"{target} does not expire"
                time.sleep(_CHECK_SECONDS)
        return "expired"

    def _collect(self, root: str) -> list[object]:
        """Return what the long polls received before no more events arrived."""
        polls = [LongPoll(root, *watch) for watch in self._watches]
        self._watches = []
        quiet_since = time.monotonic()
        while not all(poll.ended for poll in polls) and time.monotonic() - quiet_since < _QUIET_SECONDS:
            for poll in polls:
                while not poll.ended and poll.connection.has_more():
                    poll.read(self._base)
                    quiet_since = time.monotonic()
            time.sleep(_CHECK_SECONDS / 10)
        for poll in polls:
            poll.connection.close()
        return [poll.outcome() for poll in polls]


@final
class LongPoll:
    """A long poll whose program has ended."""

    def __init__(self, root: str, watch: Watch, connection: Connection, head: Answer) -> None:
        self.watch: Final = watch
        self.connection: Final = connection
        self.events: Final[list[object]] = []
        self.ended = False
        self._head: Final = head
        self._root: Final = root

    def outcome(self) -> object:
        """Return the comparable result. For a stream from the history, that is only the first event.

        etcd sends no more events after it. Kvorum does.
        """
        if "stream=true" in self.watch.target and "waitIndex" in self.watch.target:
            return self.watch.target, self.events[:1]
        return self.watch.target, self.ended, self.events

    def read(self, base: int) -> None:
        """Read an event or the end."""
        piece = self.connection.read_piece(self._head)
        chunked = self._head.header("transfer-encoding") is not None
        self.ended = not piece or not chunked or _is_the_end(piece, self._root)
        if piece:
            self.events.append(normal_body(piece, base, is_sorted=True))


def _is_the_end(piece: bytes, root: str) -> bool:
    """Return whether this event is the deletion of the program's directory, a stream's last event."""
    event = json.loads(piece)
    return bool(event["action"] == "delete" and event["node"]["key"] == f"/{root}")


@final
class Pair:
    """Two servers that run the same programs. Both are replaced if a program didn't finish."""

    def __init__(self, start: Callable[[], tuple[Side, Side]]) -> None:
        self._start: Final = start
        self._sides = start()
        self._threads: Final = ThreadPoolExecutor(2, "side")

    def run(self, root: str, program: Sequence[Step]) -> str | None:
        """Run a program. Returns the difference, or None."""
        futures = [self._threads.submit(side.play, root, program) for side in self._sides]
        try:
            first, second = (future.result() for future in futures)
        except (OSError, ValueError, KeyError) as error:
            failed = [
                side.name for side, future in zip(self._sides, futures, strict=True) if future.exception()
            ]
            self._replace()
            return f"did not end: {failed}: {error!r}"
        for number, (one, other) in enumerate(zip(first, second, strict=False)):
            if one != other:
                return self._told(program, number, one, other)
        return None

    def close(self) -> None:
        """Close all connections to both servers."""
        for side in self._sides:
            side.close()
        self._threads.shutdown()

    def _replace(self) -> None:
        for side in self._sides:
            side.close()
        self._sides = self._start()

    def _told(self, program: Sequence[Step], number: int, *answers: object) -> str:
        at = number - 1
        what = f"step {at}: {program[at]}" if 0 <= at < len(program) else f"what came at the end ({at})"
        done = "\n".join(f"  {i}: {step}" for i, step in enumerate(program[: at + 1]))
        sides = "\n".join(f"{side.name}: {answer}" for side, answer in zip(self._sides, answers, strict=True))
        return f"{done}\n{what} differs\n{sides}"


def shrunk(pair: Pair, root: str, program: Program) -> list[Step]:
    """Remove steps as long as the results still differ."""
    left = list(program)
    size = max(len(left) // 2, 1)
    while size:
        at = 0
        while at < len(left):
            fewer = left[:at] + left[at + size :]
            if pair.run(root, fewer) is not None:
                left = fewer
            else:
                at += size
        size //= 2
    return left
