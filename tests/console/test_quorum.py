"""A lost quorum, as the frame and the login report it."""

import pytest

from tests.console.operating import CHEAP_PASSWORDS, enable_reader
from tests.support import process
from tests.support.clients.console import RefusedCallError, console_of
from tests.support.cluster import forming
from tests.support.waiting import wait_until


@pytest.mark.long
def test_a_lost_quorum_is_reported_without_a_login_and_ends_the_wait_for_one(tmp_path):
    with forming(tmp_path, [process.kvorum()] * 2, CHEAP_PASSWORDS) as cluster:
        survivor, other = cluster.members
        enable_reader(survivor.endpoint)
        console = console_of(survivor)
        assert console.call("quorum") == {"is_lost": False}
        other.kill()
        wait_until(lambda: console.call("quorum") == {"is_lost": True}, "the lost quorum")
        with pytest.raises(RefusedCallError, match="503 no_quorum"):
            console.log_in("ann", "secret")
        other.start()
        wait_until(lambda: console.call("quorum") == {"is_lost": False}, "the quorum")
        assert console.log_in("ann", "secret")
