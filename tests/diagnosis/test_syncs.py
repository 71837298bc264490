"""Slow syncs are blamed on the disk, on the CPU, or on both."""

import pytest

from kvorum.runtime.system.cpu_wait import waited_for_cpu
from kvorum.server.observe.slow_syncs import SlowSyncs, causes_of
from kvorum.server.observe.timeline import Spans
from tests.diagnosis.test_doctor import member, report

DISK, CPU = "The disk of m1 is slow", "m1 is short of CPU"
BOTH = f"{DISK}, or the member is short of CPU"


@pytest.mark.parametrize(
    ("period", "seconds", "waited", "late", "summary"),
    [
        pytest.param(0.1, 0.1, 0.001, 0, DISK, id="slow disk"),
        pytest.param(5, 0.1, 0.2, 0, DISK, id="slow disk with rare writes on a busy machine"),
        pytest.param(0.1, 0.1, 0.02, 0.02, DISK, id="slow disk with many short stalls"),
        pytest.param(0.1, 0.1, None, 0, DISK, id="slow disk and no report"),
        pytest.param(0.1, 0.1, 0.09, 0.07, CPU, id="throttled"),
        pytest.param(5, 0.1, 0.09, 0.07, CPU, id="throttled now and then"),
        pytest.param(0.6, 0.6, 0.55, 0.4, BOTH, id="throttled with a slow disk"),
        pytest.param(0.1, 0.1, 0.001, 0.07, BOTH, id="stopped by a hypervisor"),
        pytest.param(0.1, 0.1, None, 0.07, BOTH, id="late and no report"),
    ],
)
def test_the_finding_names_the_cause(period, seconds, waited, late, summary):
    count, stalls = 0, Spans()
    syncs = SlowSyncs(lambda _: None, lambda: count * period, lambda: waited and count * waited)
    for count in range(1, 1000):
        syncs.observe(seconds)
        if late:
            stalls.add(count * period - late, count * period)
    slow = syncs.recent()
    causes = dict(
        zip(("slow_sync_cpu_seconds", "slow_sync_disk_seconds"), causes_of(slow, stalls), strict=True)
    )
    (finding,) = report(
        member(1, slow_syncs=len(slow), slow_sync_seconds=len(slow) * seconds, **causes)
    ).findings
    assert finding.summary == summary
    assert ("faster disk" in finding.advice, "CPU" in finding.advice) == (summary != CPU, summary != DISK)


def test_both_are_named_for_etcd():
    assert report(member(1, slow_syncs=9, slow_sync_seconds=9)).findings[0].summary == BOTH


def test_linux_reports_the_wait_for_a_cpu():
    assert 0 <= waited_for_cpu() <= waited_for_cpu()
