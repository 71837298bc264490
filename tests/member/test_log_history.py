"""The marks of a log, held against a comparison of whole logs."""

import random

import pytest

from kvorum.member.integrity.history import MAX_MARKS, LogHistory, first_conflict
from kvorum.member.integrity.status import PeerStatus
from kvorum.raft.types import ENTRY_NORMAL, Entry


def continued(log, dice, elections):
    """Return a log after further elections. Each leader appends an empty entry and some proposals."""
    log = list(log)
    for _ in range(elections):
        term = (log[-1].term if log else 1) + dice.choice((1, 1, 2))
        for data in (b"", *(dice.randbytes(8) for _ in range(dice.randrange(4)))):
            log.append(Entry(term, len(log) + 1, ENTRY_NORMAL, data))
    return log


def with_gap(log, dice):
    """Return the history of a member that has received a part of the log as a snapshot."""
    first, last = sorted(dice.sample(range(len(log) + 1), 2))
    return LogHistory().extended(log[:first]).after_snapshot(last, log[last - 1].term).extended(log[last:])


@pytest.mark.parametrize("seed", range(3))
def test_marks_find_the_first_entry_in_which_a_rolled_back_log_differs(seed):
    dice = random.Random(seed)
    for _ in range(200):
        one = continued([], dice, 4)
        other = continued(one[: dice.randrange(len(one) + 1)], dice, 3)
        expected = next((a.index for a, b in zip(one, other, strict=False) if a != b), 0)
        end = min(len(one), len(other))
        assert (
            first_conflict(LogHistory().extended(one).marks, LogHistory().extended(other).marks, end, end)
            == expected
        )


def test_a_gap_is_no_conflict_and_the_leader_fills_it():
    dice = random.Random(1)
    for _ in range(300):
        log = continued([], dice, 4)
        log.append(Entry(log[-1].term, len(log) + 1, ENTRY_NORMAL, b"a proposal"))
        one, other, whole = with_gap(log, dice), with_gap(log, dice), LogHistory().extended(log)
        assert not first_conflict(one.marks, other.marks, len(log), len(log))
        assert one.completed_by(whole) == whole


def test_a_status_carries_the_longest_history():
    marks = LogHistory().extended(continued([], random.Random(1), MAX_MARKS)).marks
    status = PeerStatus(name="m1", peer_urls=("http://m1:2380",), state="running", run=1, marks=marks)
    assert len(marks) == MAX_MARKS
    assert PeerStatus.decode(status.encode()) == status
