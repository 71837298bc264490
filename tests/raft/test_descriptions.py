"""A failed assertion or a trace shows all fields of Raft's values that are set."""

from kvorum.raft.progress import REPLICATE, Inflights, Progress
from kvorum.raft.types import MSG_APP, Entry, HardState, Message, Snapshot, SnapshotMetadata


def test_a_message_shows_only_the_fields_that_are_set():
    assert repr(Message(MSG_APP, 10, 11, 3)) == "<MsgApp b->a term=3>"
    for fields, text in (
        ({"index": 5}, "at=0/5"),
        ({"reject": True, "reject_hint": 4}, "rejected hint=4"),
        ({"commit": 6, "context": b"c"}, "commit=6 context=b'c'"),
        ({"snapshot": Snapshot(metadata=SnapshotMetadata(index=7, term=2))}, "snapshot=2/7"),
        ({"entries": (Entry(1, 2, 0, b"x"),)}, "entries=[<1/2 b'x'>]"),
        ({"entries": [Entry(1, 2, 1)]}, "entries=[<1/2 ConfChange b''>]"),
        ({"entries": [Entry(1, 2, 2)]}, "entries=[<1/2 ConfChangeV2 b''>]"),
    ):
        assert repr(Message(MSG_APP, 10, 11, 3, **fields)) == f"<MsgApp b->a term=3 {text}>"


def test_a_progress_shows_why_nothing_is_sent():
    learner, voter = (Progress(5, Inflights(2, 100), is_learner) for is_learner in (True, False))
    learner.paused, learner.pending_snapshot = True, 9
    assert repr(learner) == "StateProbe match=0 next=5 learner paused pendingSnap=9 inactive"
    voter.state, voter.recent_active = REPLICATE, True
    for index, end in ((5, "next=5 inflight=1"), (6, " inflight=2[full]")):
        voter.inflights.add(index, 1)
        assert repr(voter).endswith(end)


def test_values_are_equal_only_if_all_their_fields_are():
    for kind, fields in ((Entry, (1, 1, 1, b"x")), (HardState, (1, 1, 1)), (Message, (1,) * 6)):
        assert len({kind(*fields), kind(*fields)}) == 1
        assert kind(*fields) != fields
        for at, value in enumerate(fields):
            assert kind(*fields[:at], 2 * value, *fields[at + 1 :]) != kind(*fields)
