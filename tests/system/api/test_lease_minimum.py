"""Different election timeouts mean different minimum TTLs, but members report only TTLs that all honour."""

import pytest

from tests.support import process
from tests.support.clients.streams import KeepAliveCall

pytestmark = pytest.mark.long


def renew(cluster, member, lease_id):
    with KeepAliveCall(cluster.client(member)) as stream:
        return stream.renew(lease_id)[0].TTL


@pytest.mark.parametrize("program", [process.kvorum, pytest.param(process.etcd37, marks=pytest.mark.slow)])
def test_a_lease_has_one_ttl_under_each_leader(form, program):
    """``program`` is that of the member with the short timeout."""
    cluster = form([program(), process.kvorum()])
    quick, patient = cluster.members
    early = cluster.client(patient).grant(60)
    patient.flags = (*patient.flags, "--election-timeout=50000")
    patient.restart()
    cluster.wait_leader()
    grants = [early, cluster.client(quick).grant(60), cluster.client(patient).grant(60)]
    assert [granted.TTL for granted in grants] == [60, 60, 75]
    for leader in (patient, quick):
        cluster.lead(leader)
        for granted in grants:
            assert [renew(cluster, member, granted.ID) for member in cluster.members] == [granted.TTL] * 2
            told = cluster.client(leader).time_to_live(granted.ID)
            assert told.TTL <= told.grantedTTL == granted.TTL
