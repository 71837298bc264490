"""Automatic compaction: when it happens, at which revision, and what it logs."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from kvorum import errors
from kvorum.base.duration import HOUR, MINUTE, Duration
from kvorum.features.compaction.schedule import AutoCompaction, ByRevision, Periodic
from kvorum.proto.rpc_pb2 import CompactionRequest
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
from tests.support.client import Client, refused_with
from tests.support.process import Member, Program, etcd37, kvorum
from tests.support.waiting import wait_until

Compactions = list[tuple[int, int]]
"""Minutes since the start, and compacted revisions."""


class Years:
    """A member with a clock that the test moves. Its revision is 1 at the start, and grows by 1 a minute."""

    def __init__(self) -> None:
        self.now = 0.0
        self.is_leader = True
        self.due: list[tuple[float, Callable[[], None]]] = []
        self.compactions: Compactions = []
        self.error: errors.EtcdError | None = None

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        self.due.append((self.now + delay, callback))

    @property
    def revision(self) -> int:
        return 1 + round(self.now / 60)

    def propose_as_leader(self, batch: Sequence[tuple[int, bytes, Callable[[Result], None]]]) -> None:
        ((number, body, done),) = batch
        assert number == request_numbers.COMPACTION
        self.compactions.append((round(self.now / 60), CompactionRequest.FromString(body).revision))
        done(Result(0, b"", self.error))

    def run(self, minutes: float) -> None:
        end = self.now + minutes * 60 + 1
        while self.due and self.due[0][0] <= end:
            self.now, callback = self.due.pop(0)
            callback()
        self.now = end - 1


def start(member: Years, rule: Periodic | ByRevision, problems: Problems | None = None) -> AutoCompaction:
    compaction = AutoCompaction(
        member,
        lambda: member.revision,
        member.propose_as_leader,
        rule,
        member,
        Logger([]),
        problems or Problems(Logger([])),
    )
    compaction.start()
    return compaction


def periodic(member: Years, period: int) -> AutoCompaction:
    return start(member, Periodic(Duration(period), member.revision, member.now))


@pytest.mark.parametrize(
    ("period", "minutes", "expected"),
    [
        (10 * MINUTE, 35, [(10, 1), (20, 10), (30, 20)]),
        (HOUR, 200, [(60, 1), (120, 55), (180, 115)]),
        (3 * HOUR, 310, [(180, 1), (240, 55), (300, 115)]),
    ],
)
def test_history_is_kept_for_a_period(period: int, minutes: int, expected: Compactions) -> None:
    """As in etcd, the oldest recorded revision is older than the period by up to one tenth."""
    member = Years()
    periodic(member, period)
    member.run(minutes)
    assert member.compactions == expected


def test_some_revisions_are_kept() -> None:
    member = Years()
    start(member, ByRevision(7))
    member.run(16)
    assert member.compactions == [(10, 4), (15, 9)]


def test_a_failed_compaction_is_repeated() -> None:
    member, problems = Years(), Problems(Logger([]))
    start(member, Periodic(Duration(HOUR), member.revision, member.now), problems)
    member.error = errors.ERR_TIMEOUT()
    member.run(63)
    assert [(one.kind, one.cause) for one in problems.current()] == [("auto-compaction", str(member.error))]
    member.error = errors.ERR_COMPACTED()
    member.run(50)
    assert problems.current() == []
    assert member.compactions == [(60, 1), (66, 1)]


def test_only_the_leader_compacts_and_a_new_leader_continues() -> None:
    member = Years()
    member.is_leader = False
    compaction = periodic(member, HOUR)
    member.run(130)
    assert member.compactions == []
    member.is_leader = True
    member.run(3)
    assert member.compactions == [(132, 67)]
    compaction.stop()
    member.run(300)
    assert len(member.compactions) == 1


def without_time(line: str) -> dict[str, Any]:
    return {name: value for name, value in json.loads(line).items() if name not in ("ts", "caller", "took")}


@pytest.mark.long
def test_members_compact_and_log_like_etcd(tmp_path: Path) -> None:
    def run(program: Program) -> list[dict[str, Any]]:
        flags = ("--auto-compaction-retention=1s", "--logger=zap")
        with (
            Member(program, tmp_path / program.name, flags=flags) as member,
            Client(member.endpoint) as client,
        ):
            for _ in range(3):
                client.put(b"a", b"v")
            member.wait_log('"completed auto periodic compaction"')

            def is_compacted() -> bool:
                with refused_with(errors.ERR_COMPACTED()):
                    client.range(b"a", revision=3)
                return True

            wait_until(lambda: client.hash_kv().compact_revision == 4, "the compaction of old revisions")
            assert is_compacted()
            assert client.range(b"a", revision=4).kvs

            def logged() -> list[dict[str, Any]] | None:
                lines = [without_time(line) for line in member.log_lines if "auto periodic" in line]
                last = lines[-1]["msg"], lines[-1]["revision"]  # the first may be revision 1
                return lines[-2:] if last == ("completed auto periodic compaction", 4) else None

            return wait_until(logged, "the last compaction is logged")

    assert run(kvorum()) == run(etcd37())
