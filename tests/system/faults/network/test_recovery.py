"""A majority serves during each silent fault, and afterwards all members have every acknowledged write."""

import pytest

from tests.support.process import etcd37, kvorum
from tests.system.faults.network.faults import FAULTS, fault
from tests.system.faults.network.testbed import encoded

pytestmark = pytest.mark.slow

VALUE = 3000 * b"v"
"""Needs several packets, so that a wrong MTU affects it."""


def check_recovery(testbed, name):
    key = name.encode()
    with fault(testbed, name) as (leader, follower, other):
        if name == "leader_mtu":  # heartbeats still arrive, so the leader may stay although it cannot commit
            testbed.put(leader, b"uncertain", VALUE)
            testbed.links.heal()
        testbed.wait_writable(other, key=key, value=VALUE)
        if name in ("spare_link", "port_in", "port_out", "leader_in", "loss"):
            testbed.wait_writable(leader, follower, value=VALUE)
        if name == "partition":
            assert testbed.call(follower, "kv/range", key=encoded(key)) is None
    testbed.wait_writable(*testbed.hosts, value=VALUE)
    for host in testbed.hosts:
        found = testbed.wait(lambda host=host: testbed.call(host, "kv/range", key=encoded(key)), "a read")
        assert [pair["value"] for pair in found["kvs"]] == [encoded(VALUE)]


@pytest.mark.parametrize("name", FAULTS)
def test_a_cluster_recovers(testbed, name):
    testbed.form()
    check_recovery(testbed, name)


@pytest.mark.parametrize("leading", [kvorum, etcd37])
def test_a_mixed_cluster_recovers(testbed, leading):
    following = etcd37 if leading is kvorum else kvorum
    testbed.form(programs=[leading(), following(), kvorum()])
    first = testbed.hosts[0]
    first_id = testbed.status(first)["header"]["member_id"]

    def is_led_by_first():
        leader = testbed.by_role()[0]
        if leader is not first:
            testbed.call(leader, "maintenance/transfer-leadership", targetID=first_id)
        return leader is first

    for name in ("partition", "link", "deaf", "reboot"):
        testbed.wait(is_led_by_first, "the transfer of the leadership")
        check_recovery(testbed, name)
