"""Which bytes are a record, and which records prove that the bytes before them were synced."""

import pytest
from crc32c import crc32c

from kvorum.raft.codec import encode_hard_state
from kvorum.raft.types import HardState
from kvorum.storage.wal.decoder import DamagedRecordError, SegmentDecoder, synced_after
from kvorum.storage.wal.record import (
    CRC_TYPE,
    ENTRY_TYPE,
    METADATA_TYPE,
    SNAPSHOT_TYPE,
    STATE_TYPE,
    encode_frame,
)

ENTRY = ENTRY_TYPE, b"entry"
MARKER = SNAPSHOT_TYPE, b"\x08\x07\x10\x02"  # index 7, term 2


def state(term=2, vote=1, commit=7):
    return STATE_TYPE, encode_hard_state(HardState(term, vote, commit))


def frames(*records):
    crc, found = 0, []
    for kind, data in records:
        crc = crc32c(data or b"", crc)
        found.append(encode_frame(kind, crc, data))
    return found


def flipped(frame, bit):
    return (int.from_bytes(frame, "little") ^ 1 << bit).to_bytes(len(frame), "little")


@pytest.mark.parametrize(
    ("records", "is_proof"),
    [
        ([ENTRY, state()], False),
        ([ENTRY, ENTRY, ENTRY], False),
        ([ENTRY, state(), ENTRY], True),
        ([ENTRY, state(), (CRC_TYPE, None)], True),
        ([state(), state(commit=8), ENTRY], False),
        ([state(), state(term=3), ENTRY], True),
        ([state(), state(vote=2), ENTRY], True),
        ([state(), (STATE_TYPE, b"\x08"), ENTRY], False),
        ([MARKER, ENTRY], True),
        ([MARKER, state()], False),
        ([MARKER, state(), ENTRY], False),
        ([MARKER, state(commit=8)], True),
        ([MARKER, (STATE_TYPE, b"\x08")], True),
    ],
)
def test_only_a_record_after_a_synced_batch_proves_a_sync(records, is_proof):
    segment = b"".join(frames(ENTRY, *records))
    assert synced_after(segment, 0) is is_proof
    assert not synced_after(bytes(4) + segment, 0)  # frames are aligned


def test_a_damaged_or_incomplete_frame_proves_no_sync():
    *batch, last = frames(ENTRY, ENTRY, state(), ENTRY)
    before, padding_at = b"".join(batch), 8 + last[0]
    assert synced_after(before + last, 0)
    assert padding_at < len(last)
    for size in range(len(last)):
        assert not synced_after(before + last[:size], 0), size
    for bit in set(range(8 * padding_at)) - {72}:  # that bit gives another valid type
        assert not synced_after(before + flipped(last, bit), 0), bit


@pytest.mark.parametrize(
    ("frame", "chained", "reason"),
    [
        (frames(ENTRY)[0][:7], True, "ends within a length field"),
        (frames(ENTRY)[0][:-1], True, "ends within a record"),
        (flipped(frames(ENTRY)[0], 63), True, "impossible length"),
        (flipped(frames(ENTRY)[0], 64), True, "not a record"),
        (flipped(frames(ENTRY)[0], 80), True, "not a record"),
        (frames(ENTRY)[0], False, "does not start with its crc"),
        (encode_frame(ENTRY_TYPE, 0, None), True, "without data"),
        (encode_frame(ENTRY_TYPE, 1, b"x"), True, "crc mismatch"),
        (encode_frame(CRC_TYPE, 1, None), True, "between segments"),
        (encode_frame(CRC_TYPE, 0, b"x"), False, "between segments"),
    ],
    ids=range(10),
)
@pytest.mark.parametrize("is_last", [False, True])
def test_a_bad_frame_is_refused_with_its_reason(frame, chained, reason, is_last):
    with pytest.raises(DamagedRecordError, match=reason) as raised:
        SegmentDecoder(frame, 0, chained=chained, is_last=is_last).advance()
    assert raised.value.offset == 0
    assert is_last or not raised.value.torn


def test_metadata_may_have_no_data():
    decoder = SegmentDecoder(encode_frame(METADATA_TYPE, 0, None), 0, chained=True, is_last=True)
    assert (decoder.advance(), decoder.data, decoder.advance()) == (True, b"", False)


@pytest.mark.parametrize("size", [128, 300, 16383])
def test_the_fast_path_reads_only_intact_entries(size):
    data = next(one for one in (bytes([n]) * size for n in range(9)) if crc32c(one) >> 28)
    (frame,) = frames((ENTRY_TYPE, data))
    decoder = SegmentDecoder(frame, 0, chained=True, is_last=True)
    assert decoder.next_entry() == decoder.data == data
    assert (decoder.type, decoder.start, decoder.offset) == (ENTRY_TYPE, 0, len(frame))
    assert decoder.crc == crc32c(data)
    assert SegmentDecoder(frame, 0, chained=False, is_last=True).next_entry() is None
    for bad in (frame[:-1], *(flipped(frame, bit) for bit in range(8 * 20))):
        assert SegmentDecoder(bad, 0, chained=True, is_last=True).next_entry() is None


@pytest.mark.parametrize("missing", [0, 1])
def test_a_wrong_record_at_the_end_of_the_file_is_torn_only_if_it_is_incomplete(missing):
    frame = encode_frame(ENTRY_TYPE, 1, b"xy")  # it needs no padding
    with pytest.raises(DamagedRecordError) as raised:
        SegmentDecoder(frame[: len(frame) - missing], 0, chained=True, is_last=True).advance()
    assert raised.value.torn is bool(missing)
