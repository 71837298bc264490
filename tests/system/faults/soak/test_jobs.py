"""Each pair of background jobs, under writes near the quota.

CI runs the pairs with a compaction on one member, in ``tests/server/maintenance/test_precedence.py``.
"""

from itertools import combinations

import pytest

from tests.system.faults.soak.jobs import JOBS, soak_jobs

pytestmark = pytest.mark.long


@pytest.mark.slow
@pytest.mark.parametrize("jobs", list(combinations(JOBS, 2)), ids="-".join)
def test_both_jobs_finish_and_no_request_fails(jobs, tmp_path):
    soak_jobs(jobs, tmp_path, print)
