"""Data that fits in etcd's quota fits in Kvorum's, although it takes more pages there."""

import json
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from kvorum.diagnosis.metric_lines import MetricLines
from tests.support import process
from tests.support.client import op_put
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

QUOTA = 3_200_000


def metric(member: Member, name: str) -> float:
    with urllib.request.urlopen(f"{member.url}/metrics", timeout=10) as answer:
        return MetricLines(answer.read().decode()).total(name)


def test_a_member_that_joins_a_nearly_full_etcd_raises_no_alarm(tmp_path):
    with forming(tmp_path, [process.etcd37()], [f"--quota-backend-bytes={QUOTA}"]) as cluster:
        (etcd,) = cluster.members
        for batch in range(5):
            puts = [op_put(b"/pods/%d/%d" % (batch, number), bytes(4200)) for number in range(85)]
            cluster.client(etcd).txn([], puts)
        joined = cluster.join(process.kvorum())
        cluster.wait_level()
        wait_until(lambda: metric(joined, "etcd_mvcc_db_total_size_in_bytes") > QUOTA, "the commit")
        cluster.client(joined).put(b"probe", b"1")
        status = cluster.client(joined).status()
        assert not status.errors
        assert status.dbSize >= status.dbSizeInUse > QUOTA
        assert 425 * 4200 < metric(joined, "kvorum_quota_used_bytes") <= cluster.client(etcd).status().dbSize
        doctor = [Path(sys.executable).with_name("kvorumctl"), f"--endpoints={joined.endpoint}", "doctor"]
        report = json.loads(subprocess.run([*doctor, "-w", "json"], capture_output=True).stdout)
        (seen,) = [one for one in report["members"] if one["name"] == joined.name]
        assert 425 * 4200 < seen["used_bytes"] < 0.6 * QUOTA
