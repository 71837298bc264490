"""A log whose records are intact is still refused if they contradict each other, or end too early."""

import pytest

from kvorum.base.limits import MAX_PLAUSIBLE_TERM
from kvorum.raft.codec import entry_head
from kvorum.raft.types import Entry
from kvorum.storage.wal.errors import CorruptWalError
from kvorum.storage.wal.expected import Expected, LogEnd
from kvorum.storage.wal.reader import LogReader
from kvorum.storage.wal.record import CRC_TYPE, ENTRY_TYPE, METADATA_TYPE, SNAPSHOT_TYPE, WalSnapshot
from kvorum.storage.wal.segments import Segment
from tests.storage.wal.test_decoder import MARKER, frames, state

HEAD = (CRC_TYPE, None), (METADATA_TYPE, b"member")


def entry(index, term=2):
    return ENTRY_TYPE, entry_head(Entry(term, index))


def read(*records, start=(0, 0)):
    reader = LogReader(WalSnapshot(*start))
    reader.feed("segment", b"".join(frames(*records)), is_last=True)
    reader.finish("segment")
    return reader


@pytest.mark.parametrize(
    ("records", "reason"),
    [
        ([(METADATA_TYPE, b"other")], "conflicting metadata"),
        ([(6, b"x")], "unexpected record type 6"),
        ([(SNAPSHOT_TYPE, b"\x10\x01")], "not a snapshot marker"),
        ([(SNAPSHOT_TYPE, b"\x08")], "not a snapshot marker"),
        ([entry(1, 0)], "impossible term"),
        ([entry(1, MAX_PLAUSIBLE_TERM)], "impossible term"),
        ([entry(1), entry(3)], "missing before index 3"),
        ([entry(1), state(commit=1), entry(1, 3)], "committed entry 1 is replaced"),
        ([state(2), state(1)], "impossible term"),
        ([state(0)], "impossible term"),
        ([state(MAX_PLAUSIBLE_TERM)], "impossible term"),
    ],
)
def test_the_record_that_contradicts_the_log_is_named(records, reason):
    with pytest.raises(CorruptWalError, match=reason) as raised:
        read(*HEAD, *records)
    assert (raised.value.path, raised.value.offset) == (
        "segment",
        sum(map(len, frames(*HEAD, *records[:-1]))),
    )


@pytest.mark.parametrize(
    ("records", "reason"), [(HEAD[:1], "no metadata"), ((*HEAD, entry(1), state(commit=2)), "last is 1")]
)
def test_a_log_needs_its_metadata_and_its_committed_entries(records, reason):
    with pytest.raises(CorruptWalError, match=reason) as raised:
        read(*records)
    assert (raised.value.path, raised.value.offset) == ("segment", sum(map(len, frames(*records))))


@pytest.mark.parametrize(("term", "kept"), [(1, 0), (2, 1)])
def test_a_snapshot_of_another_term_replaces_the_entries_after_it(term, kept):
    assert len(read(*HEAD, entry(7, term), entry(8, term), MARKER, start=(7, 2)).entries) == kept


def test_a_log_must_reach_the_end_that_its_member_knows():
    reader, tail = read(*HEAD, entry(1)), Segment("segment", 3, 0)
    end = reader.offset
    for expected, size, is_torn, reason in (
        (Expected(end + 1), end, True, "has cut a record"),
        (Expected(end + 1), end, False, ""),
        (Expected(end), end, True, ""),
        (Expected(lacks_database=True), end + 7, False, "database is missing"),
        (Expected(lacks_database=True), end + 7, True, ""),
        (Expected(lacks_database=True), end + 8, False, ""),
        (Expected(end=LogEnd(b"member", 4, 0)), end, False, "is missing after the last record"),
        (Expected(end=LogEnd(b"other", 4, 0)), end, False, ""),
        (Expected(end=LogEnd(b"member", 3, end + 8)), end, False, r"\b8 bytes that were synced"),
        (Expected(end=LogEnd(b"member", 3, end)), end, False, ""),
        (Expected(end=LogEnd(b"member", 2, end + 8)), end, False, ""),
    ):
        if reason:
            with pytest.raises(CorruptWalError, match=reason) as raised:
                expected.check(reader, tail, size, is_torn)
            assert (raised.value.path, raised.value.offset) == ("segment", end)
        else:
            expected.check(reader, tail, size, is_torn)
