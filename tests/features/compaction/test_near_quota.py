"""``--auto-compaction-near-quota``: history cannot fill the quota, and live data is reported."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum import errors
from kvorum.client import Client, PermissionDeniedError
from kvorum.diagnosis.limits import QUOTA_ACTION_SHARE, QUOTA_WARNING_SHARE
from kvorum.features.compaction import limits
from kvorum.features.compaction.near_quota import bytes_to_free
from tests.features.archive.support import archiving, restored_hash, wait_archived
from tests.support import process
from tests.support.client import op_put, refused_with
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.streams import WatchCall, metric
from tests.support.cluster import LOOSE, forming
from tests.support.waiting import wait_until
from tests.tools.utl.conftest import kvorumutl

__all__ = ["kvorumutl"]

QUOTA = 2_000_000
PERCENT = bytes(QUOTA // 100)
SMALL = f"--quota-backend-bytes={QUOTA}"
FLAGS = (SMALL, "--auto-compaction-near-quota")
QUICK = ("--heartbeat-interval=10", "--election-timeout=100")
COMPACTED = "compacted the history because the quota is near"


def used_share(member):
    return metric(member.url, "kvorum_quota_used_bytes") / QUOTA


def overwrite_until_refused(client):
    with refused_with(errors.ERR_NO_SPACE):
        for _ in range(5000):
            client.put(b"busy", PERCENT)
    wait_until(lambda: bool(client.status().errors), "the alarm")


@pytest.mark.parametrize(
    ("used", "history", "needed", "has_alarm", "freed"),
    [
        pytest.param(74, 73, 0, False, 0, id="not near"),
        pytest.param(75, 74, 0, False, 15, id="near"),
        pytest.param(89, 9, 0, False, 0, id="too small a gain"),
        pytest.param(90, 10, 0, False, 5, id="much live data"),
        pytest.param(100, 10, 1, False, 0, id="backs off"),
        pytest.param(81, 5, 0, True, 2, id="enough to end the alarm"),
        pytest.param(99, 16, 0, True, 0, id="nothing if the alarm would stay"),
        pytest.param(50, 50, 60, False, 20, id="a large write"),
        pytest.param(70, 20, 60, False, 0, id="a write that can never fit"),
    ],
)
def test_only_as_much_history_is_discarded_as_helps(used, history, needed, has_alarm, freed):
    assert bytes_to_free(100, used, history, needed, has_alarm=has_alarm) == pytest.approx(freed)


@pytest.mark.parametrize(
    ("problem_share", "alert_share"),
    [
        (limits.LIVE_DATA_WARNING_SHARE, QUOTA_WARNING_SHARE),
        (limits.LIVE_DATA_CRITICAL_SHARE, QUOTA_ACTION_SHARE),
    ],
)
def test_the_use_stays_below_each_alert_until_a_problem_explains_it(problem_share, alert_share):
    used = round(1000 * alert_share) - 10
    for live in range(round(1000 * problem_share) + 1):
        assert bytes_to_free(1000, used, used - live, 0, has_alarm=False), live


@pytest.mark.long
def test_growing_live_data_is_a_warning_before_it_is_critical(start_member, connect):
    member = start_member(process.kvorum(), flags=FLAGS)
    client = connect(member)

    def problems():
        kinds = ("quota-live-data", "quota-live-data-critical")
        return [metric(member.url, f'kvorum_problem{{kind="{kind}"}}') for kind in kinds]

    client.put(b"first", PERCENT * 66)
    member.wait_log("quota-live-data")
    assert problems() == [1, 0]
    client.put(b"second", PERCENT * 20)
    wait_until(lambda: problems() == [1, 1], "both problems")
    client.delete(b"second")
    wait_until(lambda: problems() == [1, 0], "only the warning")
    assert not metric(member.url, "kvorum_quota_alarm")


@pytest.mark.slow
def test_three_members_take_twenty_quotas_and_the_archive_keeps_them(tmp_path, kvorumutl):
    archive, sizes = tmp_path / "archive", [100, 6_000, 200_000] * 33
    with forming(tmp_path, [process.kvorum()] * 3, (*FLAGS, *archiving(archive))) as cluster:
        clients = [cluster.client(member) for member in cluster.members]
        wait_archived(archive, clients[0].put(b"early", b"first").header.revision)
        early = clients[0].put(b"early", b"second").header.revision
        early_hash = clients[0].hash_kv(early).hash
        clients[0].delete(b"early")

        def write(client, size):
            client.put(b"busy", bytes(size))
            client.txn(success=[op_put(b"busy", bytes(size))])

        assert 6 * sum(sizes) > 20 * QUOTA
        with ThreadPoolExecutor(3) as pool, WatchCall(clients[0]) as watch:
            watch.create(b"busy")
            revisions = []
            for size in sizes:  # in rounds, so that the watcher stays current on a busy machine
                writers = pool.map(write, clients, [size] * 3)
                revisions += [event.kv.mod_revision for event in watch.events(6)]
                list(writers)
        assert revisions == list(range(early + 2, early + 2 + 6 * len(sizes)))
        assert not any(client.status().errors for client in clients)
        with refused_with(errors.ERR_COMPACTED):
            clients[0].get(b"early", revision=early)
        wait_archived(archive, revisions[-1])
    assert restored_hash(kvorumutl, archive, tmp_path / "past", f"--to-revision={early}") == (
        early,
        early_hash,
    )


@pytest.mark.long
def test_history_is_measured_in_bytes_after_a_restart_with_authentication(start_member, connect):
    member = start_member(process.kvorum(), flags=(SMALL, *QUICK))
    client, dice = connect(member), random.Random(1)
    for number in range(20):
        client.put(b"lasting/%d" % number, PERCENT)
    for _ in range(100):
        client.put(b"%d" % dice.randrange(5), bytes(dice.choice((10, 3000, 20_000))))
        client.delete(b"%d" % dice.randrange(5))
    overwrite_until_refused(client)
    ctl = Etcdctl(member.url)
    for command in ("user add root:secret", "user grant-role root root", "auth enable"):
        ctl.run(*command.split())
    member.flags = (*FLAGS, *QUICK)
    member.restart()
    assert "history-revisions" in member.wait_log(COMPACTED)
    member.wait_log("disarmed the NOSPACE alarm")
    assert 0.58 < used_share(member) < 0.61
    assert metric(member.url, "kvorum_history_revisions") > 30
    wait_until(lambda: metric(member.url, "kvorum_history_seconds"), "the age of the history")
    ctl.run("--user=root:secret", "put", "busy", "again")


@pytest.mark.long
def test_live_keys_are_reported_and_deleting_them_ends_the_alarm(start_member, connect):
    member = start_member(process.kvorum(), flags=(*FLAGS, *QUICK))
    client = connect(member)
    for number in range(92):
        client.put(b"/app/%s/%d" % (b"dumps" if number % 4 else b"users", number), PERCENT)
    assert "the largest prefix is /app/dumps/," in member.wait_log("quota-live-data")
    client.put(b"busy", b"still accepted")
    overwrite_until_refused(client)
    assert metric(member.url, "kvorum_quota_alarm")
    assert client.get(b"/app/users/0", revision=2) == PERCENT, "nothing was compacted"
    client.delete(b"/app/dumps/", b"/app/dumps0")
    member.wait_log("disarmed the NOSPACE alarm")
    member.wait_log("a problem has ended")
    client.put(b"busy", PERCENT)


@pytest.mark.long
def test_a_write_that_is_larger_than_the_margin_waits_for_room(start_member, connect):
    client = connect(start_member(process.kvorum(), flags=FLAGS))
    for _ in range(20):
        client.put(b"busy", PERCENT * 40)
        client.grant(60)
    assert not client.status().errors


@pytest.mark.long
def test_writers_that_outrun_the_compaction_are_not_refused(start_member, connect):
    client = connect(start_member(process.kvorum(), flags=FLAGS))
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(client.put, [b"busy"] * 400, [PERCENT * 5] * 400))
    assert not client.status().errors


@pytest.mark.long
def test_a_follower_compacts_under_a_leader_that_runs_etcd(tmp_path):
    with forming(tmp_path, [process.etcd37()], LOOSE) as cluster:
        (leader,) = cluster.members
        follower = cluster.join(process.kvorum(), FLAGS)
        cluster.lead(leader)
        for _ in range(60):
            cluster.client(follower).put(b"busy", PERCENT * 5)
        follower.wait_log(COMPACTED)
        with refused_with(errors.ERR_COMPACTED):
            cluster.client(leader).get(b"busy", revision=2)


@pytest.mark.long
def test_neither_a_large_deletion_nor_a_forbidden_write_costs_the_history(start_member, connect):
    member = start_member(process.kvorum(), flags=(*FLAGS, "--bcrypt-cost=4"))
    client, ctl = connect(member), Etcdctl(member.url)
    for number in range(84):
        client.put(b"/app/%d" % number, PERCENT)
    member.wait_log("quota-live-data")
    client.delete(b"/app/", b"/app0")
    member.wait_log("a problem has ended")
    for command in ("user add root:secret", "user add guest:secret", "auth enable"):
        ctl.run(*command.split())
    with Client(member.url, user="guest", password="secret") as guest, pytest.raises(PermissionDeniedError):
        guest.put("large", PERCENT * 50)
    ctl.run("--user=root:secret", "auth", "disable")
    assert client.get(b"/app/0", revision=2) == PERCENT
