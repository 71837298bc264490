"""During each silent fault, the doctor's first finding is the cause, and its advice is harmless."""

import json

import pytest

from tests.support.process import etcd37, kvorum
from tests.system.faults.network.faults import FAULTS, fault

pytestmark = pytest.mark.slow

SUMMARIES = {
    "vanish": "Connections to {leader} ",
    "reboot": "Connections to {leader} ",
    "readdress": "Connections to {leader} ",
    "partition": "The links of {follower} are broken",
    "link": "The link between {leader_and_follower} is broken",
    "spare_link": "The link between {followers} is broken",
    "deaf": "The links of {leader} are broken",
    "port_in": "Other members cannot connect to {follower}",
    "port_out": "{follower} cannot connect to other members",
    "leader_in": "Other members cannot connect to {leader}",
    "mtu": "{follower}",  # which of its links fail depends on the size of their messages
    "leader_mtu": "{leader}",  # and on whether it stays the leader
}
"""The other faults leave all links working."""


def examine(testbed):
    """Return the report, without findings about the disks and the short-lived certificates of a test."""
    report = json.loads(testbed.ctl("doctor", "-w", "json").stdout)
    findings = [found for found in report["findings"] if found["check"] not in ("disk", "certificate")]
    for words in ("survivor", "force-new-cluster", "electing", "uthenticat"):
        assert words not in str(findings)
    return report | {"findings": findings}


def wait_cause(testbed, name, leader, follower, other):
    summary = SUMMARIES[name].format(
        leader=leader.name,
        follower=follower.name,
        leader_and_follower=" and ".join(sorted((leader.name, follower.name))),
        followers=" and ".join(sorted((follower.name, other.name))),
    )

    def first_finding():
        if "mtu" in name:  # only large messages reveal it, and a new leader may discard the first one
            for host in (leader, other):
                testbed.put(host, value=3000 * b"v")
        report = examine(testbed)
        first = next(iter(report["findings"]), None)
        is_cause = first and summary in first["summary"] and ("mtu" not in name or "MTU" in first["advice"])
        return first if is_cause and report["can_lose"] == 0 else None

    first = testbed.wait(first_finding, summary)
    assert first["advice"].startswith("Check ")
    assert not first["commands"]


@pytest.mark.parametrize("name", FAULTS)
def test_the_first_finding_is_the_cause(testbed, name):
    testbed.form("--auto-repair")
    with fault(testbed, name) as (leader, follower, other):
        if name in SUMMARIES:
            wait_cause(testbed, name, leader, follower, other)
        else:
            testbed.wait(
                lambda: {found["check"] for found in examine(testbed)["findings"]} <= {"lag", "elections"},
                "a report that blames no member or link",
            )


def test_a_broken_link_to_etcd_is_named(testbed):
    testbed.form(programs=[kvorum(), kvorum(), etcd37()])
    first, second, third = testbed.hosts
    testbed.links.separate(second, [third])
    wait_cause(testbed, "spare_link", first, second, third)


def test_stopz_and_the_metrics_know_the_links_between_other_members(testbed):
    testbed.form()
    with fault(testbed, "spare_link") as (leader, _, _):
        testbed.wait(lambda: testbed.http(leader, "/stopz")[0] == 503, "a refusal of /stopz")
        lines = testbed.http(leader, "/metrics", timeout_seconds=30)[1].splitlines()
        assert "kvorum_fault_tolerance 0" in lines
        assert any(line.startswith("kvorum_peer_link_broken") and line.endswith(" 1") for line in lines)
    testbed.wait(lambda: testbed.http(leader, "/stopz")[0] == 200, "the consent of /stopz")
    testbed.wait(lambda: examine(testbed)["can_lose"] == 1, "the full fault tolerance")
