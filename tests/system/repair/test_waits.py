"""A member waits only as long as it must: for silent peers, and after a wrong address."""

import pytest

from tests.support import process
from tests.system.repair.support import FAST, REPAIR, read, started

pytestmark = [pytest.mark.long, pytest.mark.slow]


@pytest.mark.parametrize("flags", [FAST, REPAIR], ids=["default", "self-repair"])
def test_an_added_voter_replaces_a_dead_one_in_the_quorum_once_its_id_is_confirmed(form, flags):
    cluster, _ = started(form, 2, flags)
    survivor, dead = cluster.members
    added = cluster.announce(process.kvorum())
    cluster.client(survivor).put(b"later", b"write")
    dead.kill()
    added.start(wait=False).wait_log("touch DATA_DIR/never-served")
    confirmation = added.data_dir / "never-served"
    confirmation.touch()
    assert read(cluster, added, b"later") == b"write"
    assert not confirmation.exists(), "it would be wrong after the next loss of the files"
