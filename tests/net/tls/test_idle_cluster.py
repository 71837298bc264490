"""The members of an idle cluster keep their connections, because handshakes would triple their CPU time."""

import time

import psutil
import pytest

from tests.net.tls.test_clusters import flags
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import forming
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

TIMEOUTS = "--heartbeat-interval=100", "--election-timeout=1000"
QUIET_SECONDS = 12
"""Longer than the intervals of probes, of requests for the version, and of self-repair's statuses."""


def test_idle_members_open_no_connections(tmp_path):
    authority = Authority(tmp_path / "authority")
    pair = authority.issue("member", hosts=["127.0.0.1"])
    given = *TIMEOUTS, "--auto-repair", *flags(authority, pair)
    with forming(tmp_path, [process.kvorum()] * 2, given, credentials=authority.credentials(pair)) as cluster:
        member, first_seen = psutil.Process(cluster.wait_leader().pid), {}

        def is_quiet():
            for connection in member.net_connections("tcp"):
                first_seen.setdefault((connection.laddr, connection.raddr), time.monotonic())
            return time.monotonic() - max(first_seen.values()) > QUIET_SECONDS

        wait_until(is_quiet, "a time without new connections", 300, poll_seconds=0.5)
