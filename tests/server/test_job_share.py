"""The time that a background job gets beside other work."""

import pytest

from kvorum.base import limits
from kvorum.server.maintenance.job_share import JobShare


@pytest.mark.parametrize(
    ("other_seconds", "step_seconds", "steps"),
    [(0.0, 0.0001, 1), (0.01, 0.0001, 10), (60.0, 0.0001, 20), (60.0, 0.004, 3), (60.0, 1.0, 1)],
)
def test_a_slice_grows_with_other_work_and_ends_by_the_clock(
    other_seconds: float, step_seconds: float, steps: int
) -> None:
    assert limits.LONGEST_JOB_SLICE_SECONDS == 0.02, "the expected steps are for this limit"
    now = 0.0
    share = JobShare(lambda: now)
    now += other_seconds
    done = 0
    for _ in share.steps():
        now += step_seconds
        done += 1
    assert done == steps
