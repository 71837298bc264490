"""The protocol of Readies and Writes: what each one contains, and what may happen while it is handled."""

from collections.abc import Callable

import pytest

from kvorum.raft import codec
from kvorum.raft.config import RaftConfig
from kvorum.raft.core import LEADER, ProposalDropped
from kvorum.raft.log import LogLostError
from kvorum.raft.rawnode import RawNode, Ready, Write
from kvorum.raft.types import (
    CONF_CHANGE_ADD_NODE,
    EMPTY_SNAPSHOT,
    ENTRY_CONF_CHANGE,
    MSG_APP,
    MSG_HEARTBEAT,
    MSG_SNAP,
    MSG_VOTE,
    NONE,
    ConfChange,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from tests.raft.cluster import Cluster, timeouts


def drain(
    node: RawNode,
    do: Callable[[Ready], None] = lambda ready: None,
    save: Callable[[Write], None] = lambda write: None,
) -> list[Entry]:
    """Handle Readies and Writes until there are none. Returns the applied entries."""
    applied: list[Entry] = []
    while node.has_ready() or node.has_write():
        ready = node.ready()
        save(node.take_write())
        node.check_invariants()
        do(ready)
        for entry in ready.committed_entries:
            if entry.type == ENTRY_CONF_CHANGE:
                node.apply_conf_change(codec.conf_change_of(entry))
            applied.append(entry)
            node.applied_to(entry.index)
        node.written()
        node.check_invariants()
    return applied


def single(**options: int) -> RawNode:
    node = RawNode.bootstrap(RaftConfig(id=1, random=timeouts(), **options), [(1, b"me")])  # type: ignore[arg-type]
    node.campaign()
    drain(node)
    return node


def test_bootstrap() -> None:
    """etcd ``raft/bootstrap.go``: one AddNode entry per member, term 1, committed."""
    node = RawNode.bootstrap(RaftConfig(id=2, random=timeouts()), [(1, b"a"), (2, b"b"), (3, b"c")])
    write = node.take_write()
    assert [(entry.term, entry.index, entry.type) for entry in write.entries] == [
        (1, 1, 1),
        (1, 2, 1),
        (1, 3, 1),
    ]
    assert codec.decode_conf_change(write.entries[1].data) == ConfChange(CONF_CHANGE_ADD_NODE, 2, b"b")
    assert write.hard_state == HardState(1, 0, 3)
    assert write.must_sync
    assert node.ready().committed_entries == [], "membership changes wait for the disk"
    node.written()
    assert [entry.index for entry in node.ready().committed_entries] == [1, 2, 3]
    assert not node.has_write()
    assert node.status().conf_state == ConfState((1, 2, 3))


def test_bootstrap_needs_a_peer() -> None:
    with pytest.raises(ValueError, match="at least one peer"):
        RawNode.bootstrap(RaftConfig(id=2, random=timeouts()), [])


def test_single_voter_from_start_to_first_entry() -> None:
    node = RawNode.bootstrap(RaftConfig(id=1, random=timeouts()), [(1, b"")])
    node.campaign()
    assert node.take_write().hard_state == HardState(2, 1, 1)
    assert node.lead == NONE, "the own vote is not durable yet"
    node.written()
    assert node.lead == 1
    ready = node.ready()
    assert ready.soft_state is not None
    assert (ready.soft_state.lead, ready.soft_state.role) == (1, LEADER)
    assert node.take_write().entries == [Entry(2, 2)]
    node.applied_to(1)
    node.written()
    node.propose([b"put"])
    write = node.take_write()
    assert (write.entries, write.hard_state) == ([Entry(2, 3, 0, b"put")], HardState(2, 1, 3))
    assert node.ready().committed_entries == [Entry(2, 2)]
    node.applied_to(2)
    node.written()
    assert node.commit == 3
    assert node.ready().committed_entries == [Entry(2, 3, 0, b"put")]
    assert not node.has_write()
    assert node.durable_state() == write.hard_state, "the log has said so already"


def test_a_slow_disk_does_not_restart_the_election() -> None:
    """Writing the member's own vote may take longer than an election timeout."""
    node = RawNode.bootstrap(RaftConfig(id=1, random=timeouts()), [(1, b"")])
    node.campaign()
    node.take_write()
    for _ in range(100):
        node.tick()
        node.campaign()
    node.written()
    assert (node.lead, node.term) == (1, 2)


def test_the_election_timeout_begins_when_the_own_vote_is_durable() -> None:
    """Otherwise a candidate with a slow disk would give its voters no time to respond."""
    for ticks in range(40):
        cluster = Cluster(3, pre_vote=False)
        cluster[1].raft.campaign()
        cluster[1].take()
        term = cluster[1].raft.term
        for _ in range(ticks):
            cluster[1].raft.tick()
        cluster[1].persist()
        cluster[1].raft.tick()
        assert cluster[1].raft.term == term


def test_a_single_voter_gets_a_second_one() -> None:
    """Entries written as committed by the single voter stay committed; later ones need the second voter."""
    node = single()
    node.propose([b"alone"])
    under_way = node.take_write()
    assert under_way.hard_state is not None
    node.apply_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 2))
    node.written()
    node.propose([b"together"])
    assert node.take_write().hard_state is None
    node.written()
    assert node.durable_state() == under_way.hard_state
    assert node.commit < node.status().last_index


def test_all_other_calls_work_while_a_write_is_in_progress() -> None:
    node = single()
    node.propose([b"1"])
    first = node.take_write()
    node.propose([b"2", b"3"])
    node.read_index(b"r")
    node.tick()
    assert not node.has_write(), "one at a time"
    assert [entry.data for entry in first.entries] == [b"1"]
    assert [(state.context, state.index) for state in node.ready().read_states] == [(b"r", 2)]
    node.written()
    assert [entry.data for entry in node.take_write().entries] == [b"2", b"3"]
    committed = node.ready().committed_entries
    assert [entry.data for entry in committed] == [b"1"]
    # Applying and writing may end in either order.
    node.written()
    node.applied_to(committed[-1].index)
    assert [entry.data for entry in drain(node)] == [b"2", b"3"]


def test_one_write_at_a_time() -> None:
    node = single()
    with pytest.raises(AssertionError):
        node.written()
    node.take_write()
    with pytest.raises(AssertionError):
        node.take_write()


def test_no_work_is_no_ready() -> None:
    node = single()
    assert not node.has_ready()
    for _ in range(100):
        node.tick()
        drain(node)
    assert node.is_leader
    node.propose([])
    assert not node.has_ready()
    assert not node.has_write()


def test_ready_and_write_contain_only_changes() -> None:
    node = single()
    ready, write = node.ready(), node.take_write()
    assert (ready.soft_state, ready.committed_entries, ready.messages, ready.read_states) == (
        None,
        [],
        [],
        [],
    )
    assert (write.hard_state, write.entries, write.messages) == (None, [], [])
    assert write.snapshot is EMPTY_SNAPSHOT
    assert not write.must_sync


def test_must_sync() -> None:
    """Figure 2, persistent state: term, vote and log need a sync; the commit index alone does not."""
    node = RawNode(RaftConfig(id=1, random=timeouts()), hard_state=HardState(3), conf_state=ConfState((1, 2)))

    def must_sync(message: Message) -> bool:
        node.step(message)
        write = node.take_write()
        node.written()
        return write.must_sync

    assert must_sync(Message(MSG_VOTE, to=1, from_=2, term=3, log_term=3, index=1)), "the vote"
    assert must_sync(Message(MSG_HEARTBEAT, to=1, from_=2, term=4)), "the term"
    assert not must_sync(Message(MSG_HEARTBEAT, to=1, from_=2, term=4)), "nothing"
    snapshot = Snapshot(b"s", SnapshotMetadata(ConfState((1, 2)), 9, 4))
    assert must_sync(Message(MSG_SNAP, to=1, from_=2, term=4, snapshot=snapshot)), "a snapshot"
    entry = Entry(4, 10)
    assert must_sync(Message(MSG_APP, to=1, from_=2, term=4, index=9, log_term=4, entries=[entry])), (
        "an entry"
    )
    assert not must_sync(Message(MSG_HEARTBEAT, to=1, from_=2, term=4, commit=10)), "the commit index"
    assert node.durable_state() == HardState(4, NONE, 10)
    node.step(
        Message(MSG_APP, to=1, from_=2, term=4, index=10, log_term=4, commit=11, entries=[Entry(4, 11)])
    )
    assert node.durable_state().commit == 10, "the disk lacks the entry"


def test_committed_entries_are_limited_by_size() -> None:
    """max_committed_size_per_ready limits the entries of one Ready; the rest is in the next one."""
    node = single(max_committed_size_per_ready=300)
    node.propose([b"x" * 100] * 7)
    pages: list[int] = []
    drain(node, lambda ready: pages.append(len(ready.committed_entries)))
    assert pages == [0, 2, 2, 2, 1]


def test_uncommitted_entries_are_limited_by_size() -> None:
    """The first proposal may have any size. Later ones are accepted or dropped as a whole."""
    node = single(max_uncommitted_size=1000)
    node.propose([b"x" * 2000])
    with pytest.raises(ProposalDropped, match="2000 bytes are uncommitted"):
        node.propose([b"y"])
    drain(node)
    node.propose([b"x" * 400])
    node.propose([b"x" * 600])
    before = node.status().last_index
    with pytest.raises(ProposalDropped):
        node.propose([b"", b"y"])
    node.propose([b""])
    assert node.status().last_index == before + 1
    drain(node)
    assert node.core.uncommitted_size == 0


def test_a_refused_change_does_not_count_as_uncommitted() -> None:
    """It is logged as an empty entry, and counted as such."""
    node = single()
    node.propose_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 1, b"x" * 50))
    node.propose_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 1, b"x" * 50))
    drain(node)
    assert node.core.uncommitted_size == 0


def test_restart() -> None:
    """The server restores snapshot, hard state, entries, applied index and configuration."""
    snapshot = Snapshot(b"", SnapshotMetadata(ConfState((9,)), 3, 2))
    node = RawNode(
        RaftConfig(id=1, random=timeouts()),
        snapshot=snapshot,
        hard_state=HardState(2, 1, 5),
        entries=[Entry(2, n, data=b"%d" % n) for n in range(2, 8)],
        applied=4,
        conf_state=ConfState((1,)),
    )
    assert node.status().conf_state == ConfState((1,))
    ready = node.ready()
    assert [entry.index for entry in ready.committed_entries] == [5]
    assert not node.has_write()
    node.applied_to(5)
    node.campaign()
    assert [entry.index for entry in drain(node)] == [6, 7, 8]
    assert node.term == 3


def test_restart_with_the_snapshots_configuration() -> None:
    snapshot = Snapshot(b"", SnapshotMetadata(ConfState((1, 2), (3,)), 3, 2))
    node = RawNode(RaftConfig(id=1, random=timeouts()), snapshot=snapshot, hard_state=HardState(2, 1, 3))
    assert node.status().conf_state == ConfState((1, 2), (3,))
    assert node.status().applied == 3


def test_restart_before_the_bootstrap_was_applied() -> None:
    node = RawNode.bootstrap(RaftConfig(id=1, random=timeouts()), [(1, b"")])
    write = node.take_write()
    assert write.hard_state is not None
    again = RawNode(RaftConfig(id=1, random=timeouts()), hard_state=write.hard_state, entries=write.entries)
    again.campaign()
    assert again.status().role != LEADER, "nobody votes before the first change is applied"
    drain(again)
    again.campaign()
    drain(again)
    assert again.is_leader


def test_restart_with_a_state_machine_ahead_of_the_log() -> None:
    with pytest.raises(LogLostError, match="corrupted, truncated, or lost"):
        RawNode(
            RaftConfig(id=1, random=timeouts()),
            hard_state=HardState(1, 1, 1),
            entries=[Entry(1, 1)],
            applied=9,
        )


def test_written_commit_index_does_not_exceed_the_written_entries() -> None:
    """After a restart, entries up to the written commit index are applied again, so they must be on disk."""
    node = single()
    written = 0
    last = 2

    def check(write: Write) -> None:
        nonlocal written, last
        last = write.entries[-1].index if write.entries else last
        if write.hard_state is not None:
            written = write.hard_state.commit
        assert written <= last

    for n in range(10):
        node.propose([b"%d" % n] * n)
        drain(node, save=check)
    assert written == node.commit


def test_step_down() -> None:
    """A member whose disk stalls stops leading within its term."""
    node = single()
    node.step_down()
    assert not node.is_leader
    assert node.lead == 0
    with pytest.raises(ProposalDropped, match="no leader"):
        node.propose([b"x"])
    node.step_down()
    assert node.term == 2


def test_compaction_keeps_later_entries() -> None:
    node = single()
    for n in range(20):
        node.propose([b"%d" % n])
        drain(node)
    node.create_snapshot(20, ConfState((1,)), b"s")
    node.compact(15)
    assert (node.status().first_index, node.status().last_index) == (16, 22)
    node.propose([b"after"])
    assert [entry.data for entry in drain(node)] == [b"after"]
    node.compact(20)
    node.check_invariants()


def test_status_is_a_copy() -> None:
    cluster = Cluster(3)
    cluster.campaign(1)
    before = cluster[1].raft.status()
    assert before.role_name == "StateLeader"
    assert {m: (p.match, p.state, p.is_learner) for m, p in before.progress.items()} == dict.fromkeys(
        (1, 2, 3), (4, "StateReplicate", False)
    )
    cluster.propose(1, b"x")
    assert before.progress[2].match == 4
    assert cluster[2].raft.status().progress == {}


def test_trace_uses_etcds_words() -> None:
    lines: list[str] = []
    node = RawNode.bootstrap(RaftConfig(id=0xABC, random=timeouts(), trace=lines.append), [(0xABC, b"")])
    node.campaign()
    drain(node)
    for said in (
        "abc became pre-candidate at term 1",
        "abc became candidate at term 2",
        "abc became leader at term 2",
    ):
        assert said in lines


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        ({"id": 0}, "none as id"),
        ({"heartbeat_ticks": 0}, "heartbeat tick"),
        ({"election_ticks": 1}, "election tick"),
        ({"max_inflight_messages": 0}, "max inflight messages"),
        ({"max_inflight_bytes": 1}, "max inflight bytes"),
    ],
)
def test_invalid_parameters(wrong: dict[str, int], says: str) -> None:
    options = {"id": 1, **wrong}
    with pytest.raises(ValueError, match=says):
        RaftConfig(random=timeouts(), **options)  # type: ignore[arg-type]
