"""Renewals that have to wait, and the counters for the metrics."""

import pytest

from tests.state.lease.test_lessor import lessor


@pytest.mark.parametrize(("now", "expired"), [(9.0, []), (10.0, [1])])
def test_only_a_living_lease_is_prolonged(now, expired):
    leases = lessor()
    leases.grant(1, 10, 0.0)
    leases.prolong(2, now)
    leases.prolong(1, now)
    assert leases.expired(18.0) == expired
    assert leases.has_expired(1) is bool(expired)
    leases.expired(19.5)
    assert leases.has_expired(1)


def test_grants_renewals_and_revocations_are_counted():
    leases = lessor()
    for lease_id in (1, 2):
        leases.grant(lease_id, 10, 0.0)
        leases.renew(lease_id, 1.0)
        leases.revoke(lease_id)
        leases.renew(lease_id, 2.0)
    assert (leases.granted, leases.renewed, leases.revoked) == (2, 2, 2)
