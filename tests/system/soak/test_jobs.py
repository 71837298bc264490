"""Each pair of background jobs, under writes near the quota."""

from itertools import combinations

import pytest

from tests.system.soak.jobs import JOBS, soak_jobs

pytestmark = pytest.mark.long


def test_a_defragmentation_and_a_backup_on_a_single_member(tmp_path):
    soak_jobs(("defragmentation", "backup"), tmp_path, print, quota=2 << 20, voters=1)


@pytest.mark.slow
@pytest.mark.parametrize("jobs", list(combinations(JOBS, 2)), ids="-".join)
def test_both_jobs_finish_and_no_request_fails(jobs, tmp_path):
    soak_jobs(jobs, tmp_path, print)
