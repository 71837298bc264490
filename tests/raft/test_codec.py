"""Raft's data types are encoded as etcd does: every non-nullable field, zeros too, ordered by field number.

With every field set explicitly, protobuf's own runtime produces the same bytes, which these tests compare.
The constants were derived by hand from the field numbers (etcd ``raft/raftpb/raft.pb.go`` v3.5.1).
"""

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from kvorum.base.limits import RAFT_MAX_FIELDS_PER_MESSAGE, RAFT_MAX_SIZE_PER_MESSAGE
from kvorum.proto import raft_pb2
from kvorum.proto.wire import varint
from kvorum.raft import codec, types
from kvorum.raft.types import (
    EMPTY_SNAPSHOT,
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
    SnapshotMetadata,
)
from tests.raft.entries import encode_entry

UINT64 = st.one_of(
    st.integers(0, 300),
    st.integers(0, 2**64 - 1),
    st.builds(lambda n, d: max(0, 2**n + d), st.integers(0, 63), st.integers(-1, 1)),
)
DATA = st.one_of(st.binary(max_size=40), st.sampled_from([b"x" * n for n in (127, 128, 16383, 16384, 70000)]))
ENTRIES = st.builds(Entry, UINT64, UINT64, st.integers(0, 2), DATA)
IDS = st.lists(UINT64, max_size=4).map(tuple)
CONF_STATES = st.builds(ConfState, IDS, IDS, IDS, IDS, st.booleans())
METADATA = st.builds(SnapshotMetadata, CONF_STATES, UINT64, UINT64)
SNAPSHOTS = st.builds(Snapshot, DATA, METADATA)
HARD_STATES = st.builds(HardState, UINT64, UINT64, UINT64)
CONF_CHANGES = st.builds(ConfChange, st.integers(0, 3), UINT64, DATA, UINT64)
SINGLES = st.lists(st.builds(ConfChangeSingle, st.integers(0, 3), UINT64), max_size=4).map(tuple)
CONF_CHANGES_V2 = st.builds(ConfChangeV2, st.integers(0, 2), SINGLES, DATA)
MESSAGES = st.builds(
    Message,
    st.integers(0, 18),
    to=UINT64,
    from_=UINT64,
    term=UINT64,
    log_term=UINT64,
    index=UINT64,
    entries=st.lists(ENTRIES, max_size=3),
    commit=UINT64,
    snapshot=st.one_of(st.just(EMPTY_SNAPSHOT), SNAPSHOTS),
    reject=st.booleans(),
    reject_hint=UINT64,
    context=DATA,
)


def submessage(content: bytes) -> bytes:
    """Return the content of a field with its length."""
    return varint(len(content)) + content


def pb_entry(e: Entry) -> raft_pb2.Entry:
    message = raft_pb2.Entry(Term=e.term, Index=e.index, Type=raft_pb2.EntryType.Name(e.type))
    if e.data:
        message.Data = e.data
    return message


def pb_conf_state(c: ConfState) -> raft_pb2.ConfState:
    return raft_pb2.ConfState(
        voters=c.voters,
        learners=c.learners,
        voters_outgoing=c.voters_outgoing,
        learners_next=c.learners_next,
        auto_leave=c.auto_leave,
    )


def pb_metadata(m: SnapshotMetadata) -> raft_pb2.SnapshotMetadata:
    return raft_pb2.SnapshotMetadata(conf_state=pb_conf_state(m.conf_state), index=m.index, term=m.term)


def pb_snapshot(s: Snapshot) -> raft_pb2.Snapshot:
    message = raft_pb2.Snapshot(metadata=pb_metadata(s.metadata))
    if s.data:
        message.data = s.data
    return message


def pb_message(m: Message) -> raft_pb2.Message:
    message = raft_pb2.Message(
        type=raft_pb2.MessageType.Name(m.type),
        to=m.to,
        term=m.term,
        logTerm=m.log_term,
        index=m.index,
        entries=[pb_entry(entry) for entry in m.entries],
        commit=m.commit,
        snapshot=pb_snapshot(m.snapshot),
        reject=m.reject,
        rejectHint=m.reject_hint,
    )
    setattr(message, "from", m.from_)
    if m.context:
        message.context = m.context
    return message


@given(ENTRIES)
def test_entry(entry: Entry) -> None:
    data = encode_entry(entry)
    assert data == pb_entry(entry).SerializeToString()
    assert codec.decode_entry(data) == entry
    assert codec.entry_at(b"\x08" + data + b"\x22\x00", 1, 1 + len(data)) == entry


@given(HARD_STATES)
def test_hard_state(state: HardState) -> None:
    data = codec.encode_hard_state(state)
    assert (
        data == raft_pb2.HardState(term=state.term, vote=state.vote, commit=state.commit).SerializeToString()
    )


@given(CONF_STATES)
def test_conf_state(state: ConfState) -> None:
    data = codec.encode_conf_state(state)
    assert data == pb_conf_state(state).SerializeToString()
    assert codec.decode_conf_state(data) == state


@given(SNAPSHOTS)
def test_snapshot(snapshot: Snapshot) -> None:
    data = codec.encode_snapshot(snapshot)
    assert data == pb_snapshot(snapshot).SerializeToString()
    assert codec.decode_snapshot(data) == snapshot


@given(CONF_CHANGES)
def test_conf_change(change: ConfChange) -> None:
    data = codec.encode_conf_change(change)
    message = raft_pb2.ConfChange(
        id=change.id, type=raft_pb2.ConfChangeType.Name(change.type), node_id=change.node_id
    )
    if change.context:
        message.context = change.context
    assert data == message.SerializeToString()
    assert codec.decode_conf_change(data) == change
    assert codec.conf_change_of(Entry(1, 1, types.ENTRY_CONF_CHANGE, data)) == change


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (types.ENTRY_CONF_CHANGE, b"\x10\x09\x18\x07"),
        (types.ENTRY_CONF_CHANGE_V2, b"\x12\x04\x08\x09\x10\x07"),
        (types.ENTRY_CONF_CHANGE_V2, b"\x08\x09\x12\x04\x08\x01\x10\x07"),
    ],
)
def test_an_unknown_kind_of_change_is_not_read_as_the_first(kind: int, data: bytes) -> None:
    with pytest.raises(codec.CodecError, match="unknown"):
        codec.conf_change_of(Entry(1, 1, kind, data))
    assert codec.decode_conf_change(b"\x18\x07") == ConfChange(types.CONF_CHANGE_ADD_NODE, 7)


@given(CONF_CHANGES_V2)
def test_conf_change_v2(change: ConfChangeV2) -> None:
    data = codec.encode_conf_change_v2(change)
    message = raft_pb2.ConfChangeV2(
        transition=raft_pb2.ConfChangeTransition.Name(change.transition),
        changes=[
            raft_pb2.ConfChangeSingle(type=raft_pb2.ConfChangeType.Name(single.type), node_id=single.node_id)
            for single in change.changes
        ],
    )
    if change.context:
        message.context = change.context
    assert data == message.SerializeToString()
    assert codec.decode_conf_change_v2(data) == change
    assert codec.conf_change_of(Entry(1, 1, types.ENTRY_CONF_CHANGE_V2, data)) == change


@given(MESSAGES)
def test_message(message: Message) -> None:
    data = codec.encode_message(message)
    assert data == pb_message(message).SerializeToString()
    assert codec.decode_message(data) == message


def decoded_by_protobuf(data: bytes) -> Message:
    read = raft_pb2.Message.FromString(data)
    head = read.type, read.to, getattr(read, "from"), read.term, read.logTerm, read.index
    entries = [Entry(entry.Term, entry.Index, entry.Type, entry.Data) for entry in read.entries]
    snapshot = codec.decode_snapshot(read.snapshot.SerializeToString())
    return Message(*head, entries, read.commit, snapshot, read.reject, read.rejectHint, read.context)


@pytest.mark.parametrize(
    "data",
    [
        "",
        "20 05 08 08 10 01",  # another order, without zeros and without a snapshot
        "08 08 68 07 72 02 08 01",  # the fields vote and responses of etcd 3.6
        "79 01 02 03 04 05 06 07 08 7d 01 02 03 04 08 03",  # unknown fields of fixed size
        "08 17",  # the last type
        "08 18",
    ],
)
def test_other_encodings_of_a_message(data: str) -> None:
    assert codec.decode_message(bytes.fromhex(data)) == decoded_by_protobuf(bytes.fromhex(data))


def test_a_message_with_any_damage_is_decoded_as_by_the_protobuf_runtime() -> None:
    def outcome(decode, data):
        try:
            return decode(data)
        except codec.CodecError, DecodeError:
            return None

    entries = [Entry(7, 301, data=b"put"), Entry(7, 302)]
    message = Message(types.MSG_APP, 2**64 - 2, 2**63 - 5, 7, 7, 300, entries, 299, context=b"read")
    whole = codec.encode_message(message)
    assert codec.decode_message(whole) == message
    for at in range(len(whole) + 1):
        for new in (b"", *(bytes([byte]) for byte in (0, 1, 2, 0x13, 0x3A, 0x62, 0x7F, 0x80, 0xFF))):
            for data in (whole[:at] + new + rest for rest in (b"", whole[at:], whole[at + 1 :])):
                assert outcome(codec.decode_message, data) == outcome(decoded_by_protobuf, data), data.hex()


@pytest.mark.parametrize(
    ("encoded", "expected"),
    [
        (encode_entry(Entry(0, 0)), "08 00 10 00 18 00"),
        (encode_entry(Entry(1, 300, 1, b"hi")), "08 01 10 01 18 ac 02 22 02 68 69"),
        (codec.encode_hard_state(HardState()), "08 00 10 00 18 00"),
        (codec.encode_hard_state(HardState(2, 128, 1)), "08 02 10 80 01 18 01"),
        (codec.encode_conf_state(ConfState()), "28 00"),
        (
            codec.encode_conf_state(ConfState((1, 2), (3,), (4,), (5,), True)),
            "08 01 08 02 10 03 18 04 20 05 28 01",
        ),
        (codec.encode_snapshot_metadata(SnapshotMetadata()), "0a 02 28 00 10 00 18 00"),
        (codec.encode_snapshot(EMPTY_SNAPSHOT), "12 08 0a 02 28 00 10 00 18 00"),
        (codec.encode_conf_change(ConfChange(0, 0)), "08 00 10 00 18 00"),
        (codec.encode_conf_change(ConfChange(1, 2, b"c", 3)), "08 03 10 01 18 02 22 01 63"),
        (codec.encode_conf_change_v2(ConfChangeV2()), "08 00"),
        (
            codec.encode_conf_change_v2(ConfChangeV2(1, (ConfChangeSingle(0, 0),), b"c")),
            "08 01 12 04 08 00 10 00 1a 01 63",
        ),
        (
            codec.encode_message(Message(types.MSG_HEARTBEAT)),
            "08 08 10 00 18 00 20 00 28 00 30 00 40 00 4a 0a 12 08 0a 02 28 00 10 00 18 00 50 00 58 00",
        ),
        (
            codec.encode_message(
                Message(types.MSG_APP_RESP, 1, 2, 3, 4, 5, [Entry(6, 7)], 8, EMPTY_SNAPSHOT, True, 9, b"c")
            ),
            "08 04 10 01 18 02 20 03 28 04 30 05 3a 06 08 00 10 06 18 07 40 08"
            " 4a 0a 12 08 0a 02 28 00 10 00 18 00 50 01 58 09 62 01 63",
        ),
    ],
)
def test_zeros_are_written(encoded: bytes, expected: str) -> None:
    assert encoded.hex(" ") == expected


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        ("", Entry(0, 0)),
        ("18 07 10 02 08 01", Entry(2, 7, 1)),
        ("22 01 61 08 00 10 02 18 07", Entry(2, 7, 0, b"a")),
        ("08 00 10 02 18 07 22 00", Entry(2, 7)),
        ("08 00 10 82 00 18 07", Entry(2, 7)),
        ("08 00 10 02 18 07 28 05", Entry(2, 7)),
        ("08 00 10 01 10 02 18 07", Entry(2, 7)),
        ("08 00 10 ff ff ff ff ff ff ff ff ff 01 18 07", Entry(2**64 - 1, 7)),
    ],
)
def test_other_encodings_of_an_entry(data: str, expected: Entry) -> None:
    """Unordered, unknown and repeated fields, and long varints are valid protobuf, decoded by its runtime."""
    assert codec.decode_entry(bytes.fromhex(data)) == expected


@pytest.mark.parametrize(
    "data", ["08", "08 00 10", "08 00 10 01 18 01 22 05 61", "ff", "08 00 10 01 18 01 22 ff"]
)
def test_truncated_entries_are_refused(data: str) -> None:
    with pytest.raises(codec.CodecError, match="not an entry"):
        codec.decode_entry(bytes.fromhex(data))


@given(st.binary(max_size=60))
def test_any_bytes_are_decoded_as_by_protobuf_or_refused(data: bytes) -> None:
    """The fast path agrees with protobuf on all input that is not in the usual form."""
    oracle = raft_pb2.Entry()
    try:
        oracle.ParseFromString(data)
    except Exception:
        with pytest.raises(codec.CodecError):
            codec.decode_entry(data)
        return
    assert codec.decode_entry(data) == Entry(oracle.Term, oracle.Index, int(oracle.Type), oracle.Data)


@pytest.mark.parametrize(
    "decode",
    [
        codec.decode_conf_state,
        codec.decode_snapshot,
        codec.decode_conf_change,
        codec.decode_conf_change_v2,
        codec.decode_message,
    ],
)
def test_malformed_data_is_refused(decode: object) -> None:
    assert callable(decode)
    with pytest.raises(codec.CodecError):
        decode(b"\xff\xff\xff")


@pytest.mark.parametrize(
    "flood",
    [
        b"\x3a\x00" * RAFT_MAX_FIELDS_PER_MESSAGE,  # empty entries
        b"\x78\x01" * RAFT_MAX_FIELDS_PER_MESSAGE,  # a field that does not exist
        b"\x4a" + submessage(b"\x12" + submessage(b"\x0a" + submessage(b"\x08\x01" * 2**20))),  # voters
    ],
    ids=["entries", "unknown", "voters"],
)
def test_messages_that_would_block_the_member_are_refused(flood: bytes) -> None:
    with pytest.raises(codec.CodecError, match="too many"):
        codec.decode_message(codec.encode_message(Message(types.MSG_PROP, to=1, from_=2)) + flood)


@pytest.mark.long
def test_a_full_message_of_the_shortest_entries_is_accepted() -> None:
    entries = [Entry(1, 1)] * (RAFT_MAX_SIZE_PER_MESSAGE // 6 - 20)
    message = Message(types.MSG_APP, to=1, from_=2, term=1, entries=entries)
    assert len(codec.decode_message(codec.encode_message(message)).entries) == len(entries)


def test_message_names_are_those_of_the_protocol() -> None:
    for number, name in enumerate(types.MESSAGE_NAMES):
        assert raft_pb2.MessageType.Value(name) == number
    for name, number in raft_pb2.EntryType.items():
        assert name == ("EntryNormal", "EntryConfChange", "EntryConfChangeV2")[number]
