"""Invalid messages never stop a member, neither now nor at its next start."""

import random
from typing import Final

import pytest

from kvorum.base.limits import MAX_PLAUSIBLE_TERM
from kvorum.raft.codec import encode_conf_change
from kvorum.raft.config import RaftConfig
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import (
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    MESSAGE_NAMES,
    MSG_APP,
    MSG_HEARTBEAT,
    MSG_PRE_VOTE_RESP,
    MSG_PROP,
    MSG_READ_INDEX,
    MSG_SNAP,
    MSG_VOTE_RESP,
    ConfChange,
    ConfState,
    Entry,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from kvorum.raft.validity import is_valid
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.recovery import valid_snapshots
from tests.server.test_ready import MESSAGES, VOTERS, Follower
from tests.storage.wal.logs import WAL_DIR, reopen
from tests.storage.wal.logs import entry as normal

ODD: Final = (0, 1, 2, 3, 4, 5, 50, 51, MAX_PLAUSIBLE_TERM - 1, MAX_PLAUSIBLE_TERM, 1 << 63, (1 << 64) - 1)
ADDITION: Final = encode_conf_change(ConfChange(0, 9, b"{}"))


class Hostile:
    """Generates messages: some are consistent with the member's state, and some are invalid."""

    def __init__(self, seed: int) -> None:
        self.dice: Final = random.Random(seed)

    def number(self, *likely: int) -> int:
        """Return one of the likely numbers, or sometimes an unusual one."""
        return self.dice.choice(likely) if self.dice.random() < 0.9 else self.dice.choice(ODD)

    def message(self, raft: RawNode) -> Message:
        dice = self.dice
        status = raft.status()
        term = self.number(raft.term, raft.term, raft.term + 1)
        index = self.number(status.last_index, status.commit, status.first_index)
        conf_state = dice.choice((VOTERS, VOTERS, ConfState((1,)), ConfState()))
        metadata = SnapshotMetadata(conf_state, self.number(index + 5), self.number(term))
        kind = dice.randrange(len(MESSAGE_NAMES) + 2)
        return Message(
            kind,
            to=1,
            from_=self.number(2, 3, 9),
            term=dice.choice((0, term, term)),
            index=index,
            log_term=self.number(raft.term, 1),
            entries=[self.entry(index + place, term) for place in range(1, dice.randrange(1, 5))],
            commit=self.number(status.commit, status.last_index),
            reject=dice.random() < 0.2,
            reject_hint=self.number(status.last_index),
            context=dice.choice((b"", bytes(8), b"CampaignTransfer")),
            snapshot=Snapshot() if kind in (MSG_PROP, MSG_READ_INDEX) else Snapshot(metadata=metadata),
        )

    def entry(self, index: int, term: int) -> Entry:
        kind = self.number(0, 0, 0, ENTRY_CONF_CHANGE)
        return Entry(self.number(term), self.number(index), kind, self.dice.choice((b"", b"\xff", ADDITION)))


def lead(member: Follower) -> None:
    member.raft.campaign()
    for kind, ahead in ((MSG_PRE_VOTE_RESP, 1), (MSG_VOTE_RESP, 0)):
        member.run()
        member.raft.step(Message(kind, to=1, from_=2, term=member.raft.term + ahead))
    member.run()
    assert member.raft.is_leader


@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.long
def test_any_message_is_survived(leads: bool) -> None:
    for seed in range(400):
        hostile = Hostile(seed)
        disk = MemoryDisk()
        member = Follower(disk)
        for message in MESSAGES[:2]:
            member.raft.step(message)
            member.run()
        if leads:
            lead(member)
        for _ in range(hostile.dice.randrange(1, 20)):
            member.raft.step(hostile.message(member.raft))
            member.run()
            member.raft.check_invariants()
        member.loop.stop(lambda: None)
        member.wal.close()
        newest = max(valid_snapshots(WAL_DIR, disk=disk), key=lambda marker: marker.index)
        found = reopen(disk, newest)
        found.wal.close()
        metadata = SnapshotMetadata(VOTERS, newest.index, newest.term)
        RawNode(
            RaftConfig(1, lambda n: 0),
            snapshot=Snapshot(metadata=metadata),
            hard_state=found.state,
            entries=found.entries,
            applied=max(member.position.applied_index, newest.index),
        )


def append(*entries: Entry, term: int = 3, log_term: int = 2) -> Message:
    return Message(MSG_APP, to=1, from_=2, term=term, index=4, log_term=log_term, entries=entries)


def proposal(*entries: Entry) -> Message:
    return Message(MSG_PROP, to=1, from_=2, entries=entries)


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        (append(normal(5), normal(6, term=3)), True),
        (append(), True),
        (append(normal(5), normal(7), normal(7)), False),
        (append(normal(5, term=1)), False),
        (append(normal(5, term=4)), False),
        (append(Entry(0, 5), log_term=0), False),
        (append(Entry(3, 5, 3)), False),
        (Message(MSG_HEARTBEAT, to=1, from_=2, term=MAX_PLAUSIBLE_TERM), False),
        (Message(MSG_HEARTBEAT, to=1, from_=2), False),
        (Message(MSG_HEARTBEAT, to=1, from_=1, term=1), False),
        (Message(MSG_PROP, to=1, from_=2, entries=[Entry(0, 0, ENTRY_CONF_CHANGE, ADDITION)]), True),
        (Message(MSG_PROP, to=1, from_=2, entries=[Entry(0, 0, ENTRY_CONF_CHANGE, b"\xff")]), False),
        (proposal(Entry(0, 0, ENTRY_CONF_CHANGE_V2, b"\x12\0" * 100)), True),
        (proposal(Entry(0, 0, ENTRY_CONF_CHANGE_V2, b"\x12\0" * 2000)), False),
        (proposal(*100 * [Entry(0, 0, ENTRY_CONF_CHANGE, ADDITION)]), False),
        (proposal(Entry(0, 0, ENTRY_CONF_CHANGE, b'"\x80\x80\x80\2' + bytes(1 << 22))), False),
    ],
)
def test_is_valid(message: Message, expected: bool) -> None:
    assert is_valid(message, 1) is expected


@pytest.mark.parametrize("kind", [MSG_PROP, MSG_READ_INDEX])
def test_requests_have_no_long_parts_that_no_limit_counts(kind: int) -> None:
    short, long = [Entry(0, 0, data=bytes(8))], bytes(100_000)
    assert is_valid(Message(kind, from_=2, entries=short), 1)
    assert not is_valid(Message(kind, from_=2, entries=short, context=long), 1)
    assert not is_valid(Message(kind, from_=2, entries=short, snapshot=Snapshot(data=long)), 1)
    for entries in (short * 1000, [Entry(0, 0, data=long)]):
        assert is_valid(Message(kind, from_=2, entries=entries), 1) == (kind == MSG_PROP)


def test_a_snapshot_from_before_the_committed_term_is_ignored() -> None:
    """Snapshot files are sorted by term, so the next start would choose an older one, and fail."""
    member = Follower(MemoryDisk())
    member.raft.step(Message(MSG_APP, to=1, from_=2, term=2, entries=[Entry(2, 1)], commit=1))
    snapshot = Snapshot(metadata=SnapshotMetadata(VOTERS, 1000, 1))
    member.raft.step(Message(MSG_SNAP, to=1, from_=2, term=2, snapshot=snapshot))
    member.run()
    assert member.position.applied_index == 1
