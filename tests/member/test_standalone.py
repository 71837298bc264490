"""``--force-new-cluster`` keeps every acknowledged write."""

import shutil
from pathlib import Path

import pytest

from kvorum.base.limits import MAX_PLAUSIBLE_TERM
from kvorum.cluster.conf_changes import MemberInfo, adding, removing
from kvorum.member.migrate import force_new_cluster
from kvorum.raft.codec import conf_change_of, encode_conf_change
from kvorum.raft.types import (
    CONF_CHANGE_REMOVE_NODE,
    ENTRY_CONF_CHANGE,
    ConfChange,
    ConfState,
    Entry,
    HardState,
)
from kvorum.storage.wal.memdisk import MemoryDisk
from kvorum.storage.wal.recovery import read_log
from kvorum.telemetry.logging import FATAL, Logger
from tests.storage.wal.logs import create, entry, reopen, save
from tests.support.client import Client
from tests.support.inside import running_inside

LOCAL, SECOND, THIRD = 1, 2, 3
MEMBERS = ConfState((LOCAL, SECOND, THIRD))


@pytest.mark.long
def test_a_lone_member_killed_after_a_response(tmp_path: Path) -> None:
    """A kill leaves the files as they are when a client has just received its response."""
    killed = tmp_path / "killed"
    with running_inside(tmp_path / "first") as first, Client(first.endpoint) as client:
        client.put(b"last", b"acknowledged")
        index = first.node.position.applied_index
        unsaved = shutil.ignore_patterns("history.tmp", "peers.tmp")  # a thread may be renaming them
        first.call(lambda: shutil.copytree(tmp_path / "first", killed, ignore=unsaved))
    state = read_log(str(killed / "member" / "wal")).state
    assert state.commit >= index, "etcd's tools discard what the log does not call committed"
    with running_inside(killed, ["--force-new-cluster"]) as alone, Client(alone.endpoint) as client:
        assert client.get(b"last") == b"acknowledged"


def forced(entries: list[Entry], state: HardState, applied: int = 0) -> list[Entry]:
    """Return the log of a member of three after ``--force-new-cluster`` and another start."""
    disk = MemoryDisk()
    wal = create(disk)
    save(wal, state, entries)
    wal.close()
    before = reopen(disk)
    log = Logger((), level=FATAL + 1)
    local = MemberInfo(LOCAL, ("http://127.0.0.1:2380",))
    after = force_new_cluster.remove_other_members(before, applied, MEMBERS, MEMBERS.voters, local, log)
    after.wal.close()
    again = reopen(disk)
    again.wal.close()
    assert again.entries == after.entries
    assert (again.state.term, again.state.commit) == (after.state.term, after.state.commit)
    assert again.state.commit == again.entries[-1].index
    return again.entries


def removed(entries: list[Entry]) -> list[int]:
    """Return the members that the entries remove."""
    changes = [conf_change_of(one) for one in entries if one.type == ENTRY_CONF_CHANGE]
    steps = [step for change in changes for step in change.as_v2().changes]
    return [step.node_id for step in steps if step.type == CONF_CHANGE_REMOVE_NODE]


def test_a_member_of_three_keeps_entries_that_may_be_acknowledged() -> None:
    """The commit index of the last responses was never written to the log."""
    entries = [entry(index) for index in range(1, 8)]
    found = forced(entries, HardState(2, LOCAL, 4), applied=3)
    assert found[:7] == entries
    assert removed(found) == [SECOND, THIRD]


def test_the_term_of_the_last_entry_counts() -> None:
    """A crash may leave entries of a term without the record of that term."""
    entries = [entry(1), entry(2, term=5)]
    found = forced(entries, HardState(2, LOCAL, 1))
    assert [one.term for one in found] == [2, 5, 5, 5]
    assert found[-1].term < MAX_PLAUSIBLE_TERM


def change(index: int, made: ConfChange) -> Entry:
    return Entry(2, index, ENTRY_CONF_CHANGE, encode_conf_change(made))


def test_an_uncommitted_removal_does_not_stop_the_last_member() -> None:
    """The majority was lost while an operator was removing this member."""
    stranger = MemberInfo(9, ("http://127.0.0.1:9",))
    entries = [
        entry(1),
        change(2, removing(LOCAL).encoded(7)),
        change(3, adding(stranger).encoded(8)),
        entry(4),
    ]
    found = forced(entries, HardState(2, LOCAL, 1))
    assert found[1] == Entry(2, 2)
    assert [found[0], *found[2:4]] == [entries[0], *entries[2:]]
    assert removed(found) == [SECOND, THIRD, stranger.id]
