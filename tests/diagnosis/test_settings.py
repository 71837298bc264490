"""The doctor reports the settings that must agree and do not."""

from functools import partial

import pytest

from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.test_doctor import found, member
from tests.support import process
from tests.support.fixtures.clusters import form as form
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, REPAIR, started
from tests.system.upgrades.old_releases import LAST_RELEASE, release

TOKEN = "--initial-cluster-token=confidential"


def differing(report):
    return {one["summary"].split()[-1] for one in report["findings"] if one["check"] == "settings"}


def restart(member, *flags):
    member.stop()
    member.flags = [*member.flags, *flags]
    member.start()


@pytest.mark.parametrize(("heartbeat", "expected"), [(200, []), (201, [("warning", "settings", "")])])
def test_timeouts_may_differ_while_heartbeats_are_frequent_enough(heartbeat, expected):
    usual = member(1, heartbeat_interval_ms=100, election_timeout_ms=1000)
    assert found(usual, member(2, heartbeat_interval_ms=heartbeat, election_timeout_ms=5000)) == expected


@pytest.mark.long
def test_limits_must_agree_but_the_token_need_not_without_self_repair(form, doctor, tmp_path):
    cluster, _ = started(form, 2, FAST)
    limits = ["--quota-backend-bytes=-1", "--max-learners=2", "--max-txn-ops=9", "--max-request-bytes=9000"]
    flags = [*limits, f"--archive-url={(tmp_path / 'archive').as_uri()}"]
    restart(cluster.members[1], TOKEN, "--auth-token=", *flags)
    expected = {flag.partition("=")[0] for flag in flags}
    wait_until(lambda: differing(doctor(at(cluster.members[0]))) == expected, "the differences")


@pytest.mark.slow
def test_a_mixed_cluster_has_only_the_differences_that_it_was_given(form, doctor):
    cluster, _ = started(form, [process.kvorum(), release(LAST_RELEASE), process.etcd()], FAST)
    new, old, etcd = cluster.members
    ask = partial(doctor, at(new))
    assert differing(ask()) == set()
    restart(etcd, "--quota-backend-bytes=3000000000")
    wait_finding(ask, "settings", "m3: 3000000000.")
    restart(new, *REPAIR)
    restart(old, *REPAIR, TOKEN)
    assert "m3" not in wait_finding(ask, "settings", "cluster-token")["evidence"]


@pytest.mark.long
def test_a_different_token_is_reported_until_all_members_have_it(form, doctor):
    """The members may agree on another token than that of the founding, as they do after a restore."""
    cluster, _ = started(form)
    *others, odd = cluster.members
    ask = partial(doctor, at(odd))
    assert differing(ask()) == set()
    restart(odd, TOKEN)
    assert "confidential" not in str(wait_finding(ask, "settings", "The token of m3 is not that of"))
    for other in others:
        restart(other, TOKEN)
    wait_until(lambda: not differing(ask()), "the same token")
