"""A member whose keys were changed on disk is found by each of the checks, and equal members never are."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pytest

from kvorum.errors import ERR_CORRUPT
from kvorum.proto import rpc_pb2 as pb
from kvorum.storage.layout import DATABASE_FILE, member_folder
from kvorum.storage.mvcc.store import Store
from tests.api.http.test_endpoints import ask
from tests.support import process
from tests.support.client import refused_with
from tests.support.clients.workload import everything, same_everywhere
from tests.support.cluster import Cluster
from tests.support.fixtures.clusters import Form
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

SOON: Final = "--corrupt-check-time=300ms"
AFTER_COMPACTIONS: Final = ("--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=300ms")


def replace(member: Member, old: bytes, new: bytes) -> None:
    """Change the bytes of a value in a stopped member's database, with a right checksum."""
    path = member_folder(member.data_dir) / "snap" / DATABASE_FILE
    store = Store.open(str(path), clock=lambda: 0.0)
    ((revision, kv),) = [(revision, kv) for revision, kv in store.records(b"\0") if old in kv]
    store.table(b"key").put(revision, kv.replace(old, new))
    store.commit()
    store.close()


@contextmanager
def damaged(member: Member) -> Iterator[None]:
    """Change a value of a running member, and restore it at the end: the data must match the log again."""
    member.stop()
    replace(member, b"genuine", b"altered")
    try:
        yield
    finally:
        if member.running:
            member.stop()
        replace(member, b"altered", b"genuine")


def with_a_value(cluster: Cluster) -> None:
    """Write some keys, one of which `damaged` changes."""
    client = cluster.client(cluster.wait_leader())
    client.put(b"colour", b"genuine")
    for number in range(20):
        client.put(b"other", b"%d" % number)
    cluster.wait_level()


def alarms(cluster: Cluster) -> list[tuple[int, int]]:
    """Return the active alarms as a member lists them."""
    answer = cluster.client(cluster.live[0]).call(
        "etcdserverpb.Maintenance/Alarm",
        pb.AlarmRequest(action=pb.AlarmRequest.GET, alarm=pb.NONE),
        pb.AlarmResponse,
    )
    return [(alarm.memberID, alarm.alarm) for alarm in answer.alarms]


def wait_for_checks(leader: Member) -> None:
    """Wait until a check has begun after this call, and ended."""

    def finished() -> int:
        return sum("finished peer corruption check" in line for line in leader.log_lines)

    before = finished()
    wait_until(lambda: finished() > before + 1, "two checks")


def test_a_changed_member_does_not_start(form: Form) -> None:
    cluster = form(3, ["--feature-gates=InitialCorruptCheck=true"])
    # A new member has no data to compare.
    assert not any("initial corruption" in line for line in cluster.members[0].log_lines)
    with_a_value(cluster)
    member = cluster.followers()[0]
    member_id = cluster.id_of(member)
    with damaged(member):
        member.start(wait=False)
        assert member.wait_exit() == 1
        last = [record for record in member.log_records() if record["level"] == "fatal"][-1]
        assert last["msg"] == "discovery failed"
        assert last["error"] == f"{member_id:x} found data inconsistency with peers"
    member.start()
    member.wait_log("initial corruption checking passed; no corruption")
    cluster.check_equal()
    # Members that start together cannot ask each other, and start nevertheless.
    cluster.kill_all()
    cluster.restart_all()
    cluster.check_equal()


@pytest.mark.parametrize("leads", [False, True])
def test_the_leader_finds_a_changed_member(form: Form, leads: bool) -> None:
    cluster = form(3)
    with_a_value(cluster)
    member, other = cluster.followers()
    member_id = cluster.id_of(member)
    leader = member if leads else other
    leader.flags = (*leader.flags, SOON)
    other.restart()
    with damaged(member):
        member.start()
        cluster.lead(leader)
        found = wait_until(lambda: alarms(cluster) or None, "an alarm")
        assert found == [(member_id, pb.CORRUPT)]
        client = cluster.client(cluster.wait_leader())
        with refused_with(ERR_CORRUPT()):
            client.put(b"colour", b"red")
        with refused_with(ERR_CORRUPT()):
            client.grant(60)
        assert client.get(b"other") is not None, "reads continue, as in etcd"
        port = int(cluster.live[0].endpoint.rpartition(":")[2])
        assert b"ALARM CORRUPT" in ask(port, "/health")[2]


def test_a_compaction_shows_a_changed_member(form: Form) -> None:
    cluster = form(3, AFTER_COMPACTIONS)
    with_a_value(cluster)
    member = cluster.followers()[0]
    member_id = cluster.id_of(member)
    with damaged(member):
        member.start()
        client = cluster.client(cluster.wait_leader())
        assert alarms(cluster) == []
        client.compact(client.put(b"more", b"").header.revision - 3, physical=True)
        wait_until(lambda: (member_id, pb.CORRUPT) in alarms(cluster), "the member's alarm")
        # As in etcd, a check before the other follower has its hash finds no majority, and blames the ID 0.
        assert set(alarms(cluster)) <= {(member_id, pb.CORRUPT), (0, pb.CORRUPT)}


@pytest.mark.slow
def test_equal_members_of_all_releases_raise_no_alarm(form: Form) -> None:
    """All members check, under all leaders, while keys are written, deleted and compacted."""
    ours = process.kvorum()
    cluster = form(
        [process.etcd(), ours, process.etcd34(), ours], ["--experimental-corrupt-check-time=300ms"]
    )
    for seed, member in enumerate(cluster.members):
        cluster.lead(member)
        everything(cluster, seed=seed)
        client = cluster.client(member)
        wait_for_checks(member)
        client.delete(b"\0", b"\0")  # the hash of an empty store is special
        client.compact(client.range(b"a").header.revision, physical=True)
        wait_for_checks(member)
        client.put(b"a", b"")
        same_everywhere(cluster)
        assert alarms(cluster) == []


def test_a_compaction_at_revision_0_raises_no_alarm_under_etcd_3_7(form: Form) -> None:
    """That leader takes the hash of this compaction for the current one, and asks for revision 0."""
    cluster = form([process.kvorum(), process.etcd37()], [SOON])
    ours, leader = cluster.members
    cluster.lead(ours)  # a check of etcd that runs during the compaction reports even members of etcd
    cluster.client(leader).put(b"a", b"")
    cluster.client(leader).compact(0, physical=True)
    cluster.lead(leader)
    wait_for_checks(leader)
    assert alarms(cluster) == []
