"""Self-repair works between members of the previous release and of this one."""

import pytest

from tests.diagnosis.advice import at
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.clients.load import Load
from tests.support.cluster import forming
from tests.system.repair.support import ONLY_REPAIR, REPAIR, flip, read, wait_replaced, wait_voters, wipe
from tests.system.upgrades.old_releases import LAST_RELEASE, release
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long


def damage(member):
    member.stop()
    flip(member)


@pytest.mark.slow
def test_each_release_repairs_the_other_and_a_change_of_release_keeps_all_ids(tmp_path):
    """The first member to change is the only one of its release, so the other release leads its repairs."""
    old = release(LAST_RELEASE)
    with forming(tmp_path, [old] * 3, REPAIR) as cluster:
        ids = wait_voters(cluster, cluster.members[0], 3)
        cluster.client(cluster.members[0]).put(b"account", b"amount=1000")
        with Load(cluster, 1, workers=1).running(0.05) as load:
            for program, members in ((process.kvorum(), cluster.members), (old, cluster.members[::-1])):
                for member in members:
                    member.stop()
                    member.program = program
                    assert read(cluster, member.start(), b"account") == b"amount=1000"
                    load.wait_acknowledged(3)
                    assert wait_voters(cluster, member, 3) == ids
                    for accident in (wipe, damage) if member is members[0] else ():
                        accident(member)
                        after = wait_replaced(cluster, member.start(wait=False), ids)
                        assert [name for name in ids if after[name] != ids[name]] == [member.name]
                        ids = after
        load.check()
        assert wait_voters(cluster, member, 3) == ids


@pytest.mark.slow
def test_doctor_finds_no_other_flags_during_an_upgrade(tmp_path, doctor):
    with forming(tmp_path, [release(LAST_RELEASE)] * 3, ONLY_REPAIR) as cluster:
        member = cluster.members[0]
        wait_voters(cluster, member, 3)
        member.stop()
        member.program = process.kvorum()
        wait_voters(cluster, member.start(), 3)
        checks = {one["check"] for one in doctor(at(member))["findings"]}
        assert "upgrade" in checks
        assert "flags" not in checks
