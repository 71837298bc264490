"""Flags of kvorumctl that set a limit."""

import json

import pytest

from kvorum.client import Client
from tests.support.process import Member
from tests.tools.ctl.conftest import Run

pytestmark = pytest.mark.long


def test_a_response_above_max_recv_bytes_is_refused(kvorum: Member, kvorumctl: Run) -> None:
    words = ("--endpoints", kvorum.endpoint, "--keepalive-time=30s")
    assert kvorumctl(*words, "put", "key", "v" * 1000).status == 0
    assert kvorumctl(*words, "--max-recv-bytes=2000", "get", "key").stdout == b"key\n%s\n" % (b"v" * 1000)
    refused = kvorumctl(*words, "--max-recv-bytes=500", "get", "key")
    assert (refused.status, refused.stdout) == (1, b"")
    assert "500" in refused.error[0]


def test_prune_keeps_leases_that_expire_within_min_ttl(kvorum: Member, kvorumctl: Run) -> None:
    words = ("--endpoints", kvorum.endpoint, "-w=json")
    short, _long = (json.loads(kvorumctl(*words, "lease", "grant", ttl).stdout) for ttl in ("3000", "9000"))
    done = kvorumctl(*words, "lease", "prune", "--min-ttl=1h", "--include-recent", "--yes")
    assert json.loads(done.stdout) == {"leases": 2, "unused": 1, "skipped": 0, "revoked": 1}
    with Client(kvorum.endpoint) as client:
        assert list(client.leases.list()) == [short["ID"]]
