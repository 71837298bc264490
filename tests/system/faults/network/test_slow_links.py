"""Members catch up over a link of 3 Mbit/s."""

import os
import shutil

import pytest

from tests.support.process import etcd37, kvorum
from tests.system.faults.network.testbed import encoded

pytestmark = pytest.mark.slow

BYTES_PER_SECOND = 375_000
KEYS = 20
VALUE_BYTES = 200_000


def fill(testbed, leader):
    for number in range(KEYS):
        assert testbed.put(leader, b"large/%d" % number, os.urandom(VALUE_BYTES), timeout_seconds=30)


def wait_complete(testbed, host):
    keys = {"key": encoded(b"large/"), "range_end": encoded(b"large0"), "count_only": True}
    found = testbed.wait(lambda: testbed.call(host, "kv/range", 10, **keys), f"a read at {host.name}", 120)
    assert int(found["count"]) == KEYS


@pytest.mark.parametrize("program", [kvorum, etcd37])
def test_a_restarted_follower_gets_its_missing_entries_once(testbed, program):
    testbed.form(programs=[kvorum(), kvorum(), program()])
    first, _, follower = testbed.hosts
    follower.member.kill()
    testbed.wait_writable(first)
    fill(testbed, first)
    testbed.links.limit(follower, BYTES_PER_SECOND)
    before = follower.received_bytes()
    follower.start()
    wait_complete(testbed, follower)
    assert follower.received_bytes() - before <= 1.2 * KEYS * VALUE_BYTES


def test_an_emptied_member_repairs_itself_despite_lost_packets(testbed):
    leader, follower, _ = testbed.form("--auto-repair")
    fill(testbed, leader)
    follower.member.kill()
    shutil.rmtree(follower.member.data_dir)
    testbed.links.limit(follower, BYTES_PER_SECOND)
    testbed.links.lose(2, follower)
    follower.start()
    wait_complete(testbed, follower)
    testbed.wait_writable(follower)
