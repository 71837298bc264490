"""The revision after a restore or a forced start."""

from datetime import UTC, datetime

from hypothesis import given
from hypothesis import strategies as st

from kvorum.state.apply.revision_skip import BUMP, clock_revision, revision_after


def nanoseconds(year):
    return int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) * 10**9


@given(st.integers(1, 9 * 10**13), st.integers(0, nanoseconds(2300)))
def test_with_any_clock_the_revision_grows_and_has_at_most_14_digits(revision, time_ns):
    assert revision < revision_after(revision, clock_revision(time_ns)) < 10**14


@given(st.integers(nanoseconds(2027), nanoseconds(2054)), st.integers(1, 10**7), st.integers(0, 10**7))
def test_a_later_start_passes_all_that_was_written_since_an_earlier_one(time_ns, seconds, kept):
    first = revision_after(1, clock_revision(time_ns))
    last = first + 99_999 * seconds
    for restored in (1, min(first + kept, last)):
        assert revision_after(restored, clock_revision(time_ns + seconds * 10**9)) > last


def test_a_clock_that_was_never_set_skips_a_billion():
    assert revision_after(7, clock_revision(0)) == 7 + BUMP
