"""Without self-repair, a member with restored, empty or old files must not serve wrong data."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from tests.support import process
from tests.support.cluster import LOOSE
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, copy_of, doubt, force, mount, read, started, wipe
from tests.system.repair.test_mounts import probe
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long
slow = pytest.mark.slow
LOST = '"problem":"lost-log"'
APART = '"problem":"history"'
STEADY = (*LOOSE, "--election-timeout=2000")


@pytest.fixture
def back_up(kvorumctl, tmp_path):
    """Save a backup with the amount 1000, and then change it."""

    def save(cluster):
        leader, path = cluster.wait_leader(), tmp_path / "backup.db"
        assert not kvorumctl(f"--endpoints={leader.endpoint}", "snapshot", "save", str(path)).status
        cluster.client(leader).put(b"account", b"amount=5")
        cluster.wait_level()
        return path

    return save


def restore(member, backup):
    wipe(member)
    command = [Path(sys.executable).with_name("kvorumutl"), "snapshot", "restore", backup]
    command += [f"--data-dir={member.data_dir}", f"--name={member.name}"]
    command += [f"--initial-cluster={member.initial_cluster}"]
    command += [f"--initial-advertise-peer-urls={member.peer_url}"]
    subprocess.run(command, check=True, capture_output=True)


def refuses(cluster, member, problem, cause):
    """Check that a member reports the cause and serves nothing. Returns the end of its log."""
    wait_until(lambda: any(problem in line and cause in line for line in member.log_tail(500).splitlines()))
    status = json.loads(wait_until(lambda: probe(member, "/self-repair"))[1])
    with cluster.fresh_client(member, 5) as client, pytest.raises(grpc.RpcError):
        client.get(b"account", serializable=True)
    assert probe(member, "/v2/keys/")[0] == 503
    return int(status["last_term"]), int(status["last_index"])


def leader_among(cluster, members):
    def found():
        statuses = {member: cluster.status(member) for member in members}
        return next(
            (one for one, its in statuses.items() if its and its.leader == its.header.member_id), None
        )

    return wait_until(found, "a leader")


def elect_another(cluster, members):
    leader = leader_among(cluster, members)
    other = next(one for one in members if one is not leader)
    cluster.client(leader).move_leader(cluster.status(other).header.member_id)
    cluster.client(other).put(b"after", b"the election")


def replace_as_advised(cluster, member):
    member.stop()
    member.data_dir.rename(member.data_dir.with_name("kept"))
    cluster.remove(member)
    cluster.client(cluster.wait_leader()).member_add(member.peer_url)
    cluster.members.append(member)
    member.initial_cluster_state = "existing"
    member.start()


@pytest.mark.parametrize(
    ("has_led", "peers"),
    [
        (True, process.kvorum),
        pytest.param(False, process.kvorum, marks=slow),
        pytest.param(True, process.etcd37, marks=slow),
    ],
)
def test_a_member_that_is_restored_alone_stays_out_until_it_is_replaced(form, back_up, has_led, peers):
    """The successor of a leader does not know what that one had, so no heartbeat reveals the loss."""
    cluster, _ = started(form, [process.kvorum(), peers(), peers()], FAST)
    member, *others = cluster.members
    cluster.lead(member if has_led else others[0])
    restore(member, back_up(cluster))
    for _ in range(2):
        member.start(wait=False).wait_log(APART)
        elect_another(cluster, others)
        assert refuses(cluster, member, APART, "restored from a backup") == (1, 3)
        member.kill()
    replace_as_advised(cluster, member)
    assert read(cluster, member, b"account") == b"amount=5"


@slow
@pytest.mark.parametrize("flags", [(), ("--auto-repair",)])
def test_the_archive_has_the_data_of_the_peers_after_one_member_was_restored(form, back_up, tmp_path, flags):
    archive = tmp_path / "archive"
    cluster, _ = started(
        form, 3, (*FAST, *flags, f"--archive-url={archive.as_uri()}", "--archive-max-lag=200ms")
    )
    member, others = cluster.wait_leader(), cluster.followers()
    restore(member, back_up(cluster))
    member.start(wait=False).wait_log(APART)
    elect_another(cluster, others)
    assert probe(member, "/health")[0] == 503
    for one in (member, *others):
        one.stop()
    command = [Path(sys.executable).with_name("kvorumutl"), "archive", "restore", archive.as_uri()]
    subprocess.run([*command, f"--data-dir={tmp_path / 'restored'}"], check=True)
    with process.Member(process.kvorum(), tmp_path / "restored", name="restored") as restored:
        assert read(cluster, restored, b"account") == b"amount=5"
        assert read(cluster, restored, b"after") == b"the election"


@slow
@pytest.mark.parametrize("last", [process.kvorum, process.etcd37])
def test_members_that_are_restored_one_by_one_form_the_restored_cluster(form, back_up, last):
    cluster, _ = started(form, [process.kvorum(), process.kvorum(), last()], FAST)
    backup, (first, second, third) = back_up(cluster), cluster.members
    restore(first, backup)
    refuses(cluster, first.start(wait=False), APART, "restored from a backup")
    restore(second, backup)
    second.start()
    assert read(cluster, first, b"account") == b"amount=1000"
    if last is process.kvorum:
        refuses(cluster, third, APART, "restored from a backup")
    else:
        assert cluster.client(third).get(b"account", serializable=True) == b"amount=5"
    restore(third, backup)
    third.program = process.kvorum()
    assert read(cluster, third.start(), b"account") == b"amount=1000"
    wait_until(lambda: not reports_unrestored_peer(first), "the problem has ended")
    elect_another(cluster, [first, second])
    cluster.check_equal()


def reports_unrestored_peer(member):
    return 'kvorum_problem{kind="history"} 1' in probe(member, "/metrics")[1]


@pytest.mark.parametrize(
    ("last", "was_down"),
    [
        (process.kvorum, False),
        pytest.param(process.kvorum, True, marks=slow),
        pytest.param(process.etcd37, True, marks=slow),
    ],
)
def test_restored_members_keep_an_unrestored_one_out_after_a_restart(form, back_up, last, was_down):
    cluster, _ = started(form, [process.kvorum(), process.kvorum(), last()], FAST)
    backup, (*restored, old) = back_up(cluster), cluster.members
    if was_down:
        old.kill()
    for member in restored:
        restore(member, backup)
        member.start(wait=False)
    assert [read(cluster, one, b"account") for one in restored] == [b"amount=1000"] * 2
    for member in restored:
        member.kill()
    if was_down:
        old.start(wait=False)
    for member in restored:  # at first, only the old member could give it a quorum
        member.start(wait=False).wait_log("histories exist")
    assert [read(cluster, one, b"account") for one in restored] == [b"amount=1000"] * 2
    wait_until(lambda: all(map(reports_unrestored_peer, restored)), "the problem is reported")
    old.program = process.kvorum()
    if was_down:
        replace_as_advised(cluster, old)
    else:
        restore(old, backup)
        old.start()
    assert read(cluster, old, b"account") == b"amount=1000"
    wait_until(lambda: not any(map(reports_unrestored_peer, restored)), "the problem has ended")


@slow
def test_a_restored_member_follows_a_peer_that_has_joined_in_its_absence(form, back_up):
    """The peer has compacted its log, so that no comparison can show that it was restored too."""
    cluster, _ = started(form, 3, (*STEADY, "--snapshot-count=10", "--snapshot-catchup-entries=5"))
    backup, (absent, witness, late) = back_up(cluster), cluster.members
    cluster.kill_all()
    for member in cluster.members:
        restore(member, backup)
    absent.start(wait=False)
    witness.start()
    assert read(cluster, absent, b"account") == b"amount=1000"
    absent.kill()
    late.start()
    for number in range(40):
        cluster.client(late).put(b"count", b"%d" % number)
    late.stop()
    cluster.lead(late.start())
    assert read(cluster, absent.start(), b"account") == b"amount=1000"


@slow
def test_a_member_that_a_restore_has_left_empty_gets_the_restored_data(form, back_up):
    cluster, _ = started(form, 3, FAST)
    backup, (empty, *others) = back_up(cluster), cluster.members
    cluster.kill_all()
    for member in others:
        restore(member, backup)
    wipe(empty)
    for member in others:
        member.start(wait=False)
    leader_among(cluster, others)
    assert read(cluster, empty.start(), b"account") == b"amount=1000"


@slow
@pytest.mark.parametrize("keeps_restore", [False, True])
def test_a_forced_start_decides_between_two_members(form, back_up, keeps_restore):
    cluster, _ = started(form, 2, FAST)
    restored, other = cluster.members
    restore(restored, back_up(cluster))
    refuses(cluster, restored.start(wait=False), "2 histories exist", "restored from a backup")
    cluster.kill_all()
    kept = force(restored if keeps_restore else other)
    assert read(cluster, kept, b"account") == (b"amount=1000" if keeps_restore else b"amount=5")


def roll_back(cluster, member, lagging=None):
    """Start a member on files that lack a write which it has acknowledged, and ``lagging`` has not."""
    member.stop()
    old = copy_of(member)
    member.start()
    if lagging is not None:
        lagging.kill()
    cluster.client(member).put(b"account", b"amount=5")
    cluster.wait_logged()
    member.stop()
    mount(member, old)
    return member.start(wait=False)


@slow
@pytest.mark.parametrize("ending", ["leader returns", "forced", "file is deleted"])
def test_a_member_remembers_its_loss_after_a_restart(form, ending):
    """Otherwise it would form a quorum with a member that lacks the write as well."""
    cluster, _ = started(form, 3, STEADY)
    member, lagging = cluster.followers()
    roll_back(cluster, member, lagging).wait_log(LOST)
    cluster.kill_all()
    member.start(wait=False)
    lagging.start(wait=False).wait_log("became pre-candidate")
    refuses(cluster, member, LOST, "it had the entry")
    if ending != "leader returns":
        member.kill()
    if ending == "forced":
        lagging.kill()
        force(member)
    elif ending == "file is deleted":
        (member.data_dir / "member" / "identity").unlink()
        member.start(wait=False)
    else:
        cluster.restart_all()
        member = lagging
    is_lost = ending in ("forced", "file is deleted")
    assert read(cluster, member, b"account") == (b"amount=1000" if is_lost else b"amount=5")


@slow
def test_files_from_before_a_restore_get_no_entries_of_the_restored_cluster(form, back_up):
    cluster, _ = started(form, 3, STEADY)
    backup = back_up(cluster)
    cluster.kill_all()
    old = {member: copy_of(member) for member in cluster.members}
    for member in cluster.members:
        restore(member, backup)
    cluster.restart_all()
    leader, (member, other) = cluster.wait_leader(), cluster.followers()
    for number in range(30):
        cluster.client(leader).put(b"count", b"%d" % number)
    cluster.wait_logged()
    member.kill()
    shutil.rmtree(member.data_dir)
    mount(member, old[member])
    member.start(wait=False).wait_log("2 histories exist")
    elect_another(cluster, [leader, other])
    refuses(cluster, member, "2 histories exist", "restored from a backup")


@slow
def test_an_old_copy_beside_etcd_waits_until_that_has_a_quorum(form):
    cluster, _ = started(form, [process.kvorum(), process.etcd37(), process.etcd37()], FAST)
    member, complete, lagging = cluster.members
    member.stop()
    old = copy_of(member)
    member.start()
    lagging.kill()
    wait_until(lambda: cluster.leader() in (member, complete), "a leader")
    cluster.client(complete).put(b"account", b"amount=5")
    cluster.kill_all()
    mount(member, old)
    doubt(member)
    lagging.start(wait=False)
    member.start(wait=False).wait_log('"problem":"copy"')
    complete.start(wait=False)
    assert {read(cluster, one, b"account") for one in cluster.members} == {b"amount=5"}


@slow
def test_an_emptied_first_member_stops_when_its_peers_of_etcd_return(form):
    cluster, _ = started(form, 1, FAST)
    first, peers = cluster.members[0], [cluster.join(process.etcd37()) for _ in range(2)]
    cluster.kill_all()
    wipe(first)
    cluster.client(first.start()).put(b"only here", b"1")
    for peer in peers:
        peer.start(wait=False)
    refuses(cluster, first, LOST, "runs as a cluster of its own")
    assert read(cluster, peers[0], b"account") == b"amount=1000"
    assert read(cluster, peers[0], b"only here") is None
