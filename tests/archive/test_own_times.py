"""A step of a member's clock concerns the times that this member has uploaded, and no others."""

from kvorum.archive.batches import AppliedBatch, batches_in
from kvorum.archive.names import ClockStep, Mark, Position
from kvorum.archive.own_times import OwnTimes
from kvorum.raft.types import Entry


def state(entry):
    return Position(500, entry, Mark(entry, ""))


def upload(times, after, last):
    batches = [AppliedBatch([Entry(0, at)], 500, 500, at).encode() for at in range(after + 1, last + 1)]
    sent = b"".join(times.uploading_changes(after, state(last), batches))
    return [(batch.earliest_ms, batch.time_ms) for batch in batches_in(sent)]


def test_a_member_that_has_uploaded_only_entries_from_before_its_start_or_after_the_step_records_nothing():
    times = OwnTimes(10)
    upload(times, 5, 10)
    times.stepped(state(20), 100, 900)
    assert times.unrecorded is None
    assert (upload(times, 20, 21), times.unrecorded) == ([(500, 500)], None)


def test_uploads_before_and_after_the_step_are_covered():
    times = OwnTimes(10)
    upload(times, 15, 19)
    times.stepped(state(20), 100, 900)
    assert times.unrecorded == ClockStep(state(19), 15, 100, 900)
    times.recorded.append(times.unrecorded)
    assert times.unrecorded is None
    assert upload(times, 19, 21) == [(100, 900), (500, 500)]
    assert times.unrecorded == ClockStep(state(20), 15, 100, 900)


def test_uploads_are_covered_although_a_snapshot_of_the_leader_has_emptied_the_backlog():
    times = OwnTimes(10)
    upload(times, 8, 12)
    times.stepped(None, 100, 900)
    assert times.unrecorded == ClockStep(state(12), 10, 100, 900)


def test_a_snapshot_makes_no_change_seem_older():
    times = OwnTimes(10)
    times.uploading_snapshot(state(15))
    times.stepped(state(20), 100, 900)
    assert times.unrecorded == ClockStep(state(15), 14, 900, 900)
