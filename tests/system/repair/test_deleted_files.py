"""Files that are deleted under a running member."""

import json
import shutil

import grpc
import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.diagnosis.advice import at, paste, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.process import MemberError
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.system.repair.support import FAST, JOIN, REPAIR, flip, meet_damage, read, started, wait_replaced
from tests.system.repair.test_mounts import SNAPSHOTS, Replaced, probe
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long

PROBLEM = '"problem":"deleted-files"'
REFUSAL = "this member's files were deleted"


def delete(member, pattern="."):
    """Delete a folder or the last matching file, while the member cannot create another."""
    member.pause()
    path = member.data_dir if pattern == "." else max(member.data_dir.glob(pattern))
    shutil.rmtree(path) if path.is_dir() else path.unlink()
    member.resume()


def write_until_refused(cluster, member, value=b"newer"):
    """Return the keys that the member has acknowledged."""
    keys = []

    def is_refused():
        try:
            client.put(key := b"key%d" % len(keys), value)
        except grpc.RpcError:
            return True
        keys.append(key)
        return False

    with cluster.fresh_client(member, 3) as client:
        wait_until(is_refused, "a write is refused")
    return keys


def printed_command(member):
    return json.loads(member.wait_log(PROBLEM))["command"]


def restore_member(member, snapshot):
    shutil.rmtree(member.data_dir, ignore_errors=True)
    names = ("--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls")
    flags = [f"'{flag}'" for flag in member.command() if flag.partition("=")[0] in names]
    paste([f"kvorumutl snapshot restore {snapshot} {' '.join(flags)}"])


def restore(cluster, commands, directory):
    """Run the commands that save a snapshot, and start all members from it."""
    (directory := directory / "rescue").mkdir()
    paste(commands, directory=directory)
    (snapshot,) = directory.iterdir()
    cluster.kill_all()
    for member in cluster.members:
        restore_member(member, snapshot)
    cluster.restart_all()


@pytest.mark.parametrize(
    ("pattern", "flags"),
    [
        (".", FAST),
        pytest.param(".", REPAIR, marks=pytest.mark.slow),
        pytest.param("member/wal", FAST, marks=pytest.mark.slow),
        pytest.param("member/wal/*.wal", REPAIR, marks=pytest.mark.slow),
        pytest.param("member/snap/db", FAST, marks=pytest.mark.slow),
    ],
)
def test_the_printed_command_rescues_every_write_of_a_single_member(form, tmp_path, pattern, flags):
    cluster, _ = started(form, 1, flags)
    (member,) = cluster.members
    delete(member, pattern)
    keys = write_until_refused(cluster, member)
    with pytest.raises(grpc.RpcError, match=REFUSAL):
        cluster.client(member).put(b"refused", b"write")
    assert cluster.client(member).get(b"account") == b"amount=1000"
    assert [probe(member, path)[0] for path in ("/livez", "/health?serializable=true")] == [200, 200]
    for status, text in (probe(member, "/health"), probe(member, "/readyz")):
        assert (status, REFUSAL in text) == (503, True)
    restore(cluster, [printed_command(member)], tmp_path)
    assert all(read(cluster, member, key) for key in (b"account", *keys))


@pytest.mark.parametrize(
    ("flags", "value"),
    [(("--snapshot-count=1",), b"small"), pytest.param((), bytes(1 << 20), marks=pytest.mark.slow)],
    ids=["snap file", "segment"],
)
def test_a_member_survives_the_failure_to_create_a_file(form, tmp_path, flags, value):
    cluster, _ = started(form, 1, (*FAST, *flags))
    (member,) = cluster.members
    for _ in range(0 if flags else 60):  # a segment has 61 MiB
        cluster.client(member).put(b"filler", value)
    delete(member)
    keys = write_until_refused(cluster, member, value)
    restore(cluster, [printed_command(member)], tmp_path)
    assert all(read(cluster, member, key) for key in (b"account", *keys))


@pytest.mark.slow
def test_the_open_files_are_rescued_if_a_copy_has_taken_their_place(form, tmp_path):
    cluster, _ = started(form, 1, (*REPAIR, *SNAPSHOTS))
    (member,) = cluster.members
    replaced = Replaced(member)
    cluster.client(member).put(b"later", b"write")
    shutil.rmtree(replaced.own)
    keys = write_until_refused(cluster, member)
    restore(cluster, [printed_command(member)], tmp_path)
    assert all(read(cluster, member, key) for key in (b"later", *keys))


@pytest.mark.slow
@pytest.mark.parametrize(("count", "flags"), [(2, REPAIR), (3, FAST), (3, REPAIR)])
def test_doctor_rescues_a_cluster_whose_majority_was_deleted(form, doctor, tmp_path, count, flags):
    (tmp_path / "archive").mkdir()
    cluster, _ = started(
        form, 3, (*flags, f"--archive-url=file://{tmp_path}/archive", "--archive-max-lag=1s")
    )
    members = [*cluster.followers(), cluster.leader()]
    for member in members[:count]:
        delete(member)
    keys = write_until_refused(cluster, members[-1])
    for member in members[:count]:
        member.wait_log(PROBLEM)
    report = doctor(at(members[0]))
    first, *others = report["findings"]
    assert (first["level"], first["check"]) == ("action", "deleted-files")
    assert not [one for one in others if one["level"] == "action"]
    restore(cluster, first["commands"], tmp_path)
    assert all(read(cluster, member, key) for member in members for key in (b"account", *keys))


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3])
def test_root_can_log_in_for_the_rescue(form, doctor, tmp_path, count):
    cluster, _ = started(form, 3, (*FAST, "--bcrypt-cost=4"))
    members = [*cluster.followers(), cluster.leader()]
    member = members[0]
    steps = ("user add root:secret", "user grant-role root root", "user add other:secret", "auth enable")
    paste([f"kvorumctl {at(member)} {step}" for step in steps])
    for one in members:
        one.wait_log("enabled authentication")
    for one in members[:count]:
        delete(one)
    for one in members[:count]:
        one.wait_log(PROBLEM)
    for user, refusal in (("root:wrong", "authentication failed"), ("other:secret", REFUSAL)):
        login = dict(zip(("name", "password"), user.split(":"), strict=True))
        with pytest.raises(grpc.RpcError, match=refusal):
            cluster.client(member).call(
                "etcdserverpb.Auth/Authenticate", pb.AuthenticateRequest(**login), pb.AuthenticateResponse
            )
    finding = wait_finding(lambda: doctor(at(member), "--user=root:secret"), "deleted-files")
    assert "snapshot save" in finding["commands"][0]
    everywhere = "--endpoints=" + ",".join(one.endpoint for one in reversed(members))
    assert doctor(everywhere, "--user=root:secret")["findings"][0]["check"] == "deleted-files"
    paste([f"{printed_command(member)} --user=root:secret"], directory=tmp_path)
    assert b"amount=1000" in next(tmp_path.glob("rescued-*.db")).read_bytes()


@pytest.mark.slow
def test_only_the_member_itself_trusts_a_login_that_no_quorum_has_confirmed(form, tmp_path):
    def call(one, method, request, token=""):
        metadata = [("token", token)] if token else []
        return cluster.client(one).call(f"etcdserverpb.{method}", request, pb.AuthenticateResponse, metadata)

    (tmp_path / "key").write_bytes(bytes(range(64)))
    signed = f"--auth-token=jwt,priv-key={tmp_path}/key,sign-method=HS256"
    cluster, _ = started(form, 3, (*FAST, "--bcrypt-cost=4", signed))
    leader, (member, other) = cluster.leader(), cluster.followers()
    steps = ("user add root:secret", "user grant-role root root", "auth enable")
    paste([f"kvorumctl {at(member)} {step}" for step in steps])
    leader.pause()
    other.pause()
    delete(member)
    member.wait_log(PROBLEM)
    paste([f"{printed_command(member)} --user=root:secret"], directory=tmp_path)
    token = call(member, "Auth/Authenticate", pb.AuthenticateRequest(name="root", password="secret")).token
    cluster.heal()
    with pytest.raises(grpc.RpcError, match="invalid auth token"):
        call(leader, "Maintenance/Hash", pb.HashRequest(), token)


def test_a_leader_hands_over_and_exits_once_the_others_have_a_quorum(form, tmp_path):
    cluster, _ = started(form, 3, FAST)
    member = cluster.leader()
    (segment,) = member.data_dir.glob("member/wal/*.wal")
    segment.rename(tmp_path / "segment")
    assert member.wait_exit(WAIT_SECONDS) == 1
    assert "The other members have a quorum and all data" in member.log_tail()
    cluster.client(cluster.wait_leader()).put(b"later", b"write")
    (tmp_path / "segment").rename(segment)
    assert read(cluster, member.start(), b"later") == b"write"


@pytest.mark.slow
@pytest.mark.parametrize("leader_is", ["stale", "restored"])
def test_a_leader_that_may_lack_writes_does_not_end_the_last_copy(form, tmp_path, leader_is):
    cluster, _ = started(form, 3, FAST)
    first, (second, member) = cluster.leader(), cluster.followers()
    paste([f"kvorumctl {at(first)} snapshot save {tmp_path}/old.db"])
    first.pause()
    cluster.client(cluster.wait_leader()).put(b"later", b"write")
    cluster.wait_level()
    for one in (second, member):
        delete(one)
    for one in (second, member):
        one.wait_log(PROBLEM)
    first.resume()
    for one in (first, second) if leader_is == "restored" else ():
        one.kill()
        restore_member(one, tmp_path / "old.db")
        one.start(wait=False)
    with pytest.raises(MemberError):
        member.wait_exit(15)
    assert cluster.client(member).get(b"later", serializable=True) == b"write"


def test_a_follower_counts_as_failed_until_its_log_returns(form, tmp_path):
    cluster, _ = started(form, 2, FAST)
    leader, (member,) = cluster.leader(), cluster.followers()
    (segment,) = member.data_dir.glob("member/wal/*.wal")
    segment.rename(tmp_path / "segment")
    wait_until(lambda: "RAFT NO LEADER" in probe(leader, "/health")[1], "the leader has lost its quorum")
    with pytest.raises(grpc.RpcError, match=REFUSAL):
        cluster.client(member).get(b"account")
    (tmp_path / "segment").rename(segment)
    assert read(cluster, member, b"account") == b"amount=1000"
    cluster.client(member).put(b"with", b"quorum")
    assert read(cluster, member.restart(), b"with") == b"quorum"


@pytest.mark.slow
def test_beside_etcd_a_member_stays_and_can_be_saved_although_it_falls_behind(form, doctor, tmp_path):
    cluster, _ = started(
        form, [process.kvorum(), process.kvorum(), process.etcd37()], (*FAST, "--bcrypt-cost=4")
    )
    leader, member, _ = cluster.members
    cluster.lead(leader)
    steps = ("user add root:secret", "user grant-role root root", "auth enable")
    paste([f"kvorumctl {at(member)} {step}" for step in steps])
    delete(member)
    member.wait_log(PROBLEM)
    paste([f"kvorumctl {at(leader)} --user=root:secret put later write"])
    with pytest.raises(MemberError):
        member.wait_exit(12)
    paste([f"{printed_command(member)} --user=root:secret"], directory=tmp_path)
    everywhere = "--endpoints=" + ",".join(one.endpoint for one in cluster.members)
    assert doctor(everywhere, "--user=root:secret")["findings"][0]["check"] == "deleted-files"


@pytest.mark.slow
def test_a_path_with_two_dots_is_watched_too(form, tmp_path):
    (tmp_path / "other").mkdir()
    cluster, _ = started(form, 1, (*FAST, f"--wal-dir={tmp_path}/other/../log"))
    shutil.rmtree(tmp_path / "log")
    cluster.members[0].wait_log(PROBLEM)


@pytest.mark.slow
@pytest.mark.parametrize("pattern", [".", "member/snap/db", "member/wal/*.wal"])
def test_self_repair_replaces_a_leader_whose_files_were_deleted(form, pattern):
    cluster, before = started(form)
    delete(member := cluster.leader(), pattern)
    wait_replaced(cluster, member, before)


@pytest.mark.slow
def test_a_damaged_member_is_not_replaced_while_the_quorum_needs_it(form):
    cluster, _ = started(form)
    leader, (damaged, deleted) = cluster.leader(), cluster.followers()
    deleted.stop()
    deleted.flags = JOIN  # so that it is not replaced first
    assert read(cluster, deleted.start(), b"account")
    delete(deleted)
    deleted.wait_log(PROBLEM)
    flip(damaged)
    meet_damage(cluster, damaged)
    damaged.wait_log("would lose its quorum without")
    cluster.client(leader).put(b"later", b"write")


@pytest.mark.slow
def test_a_wal_dir_is_watched_through_its_link_and_the_member_still_stops(form, tmp_path):
    (tmp_path / "log").mkdir()
    (tmp_path / "link").symlink_to("log")
    cluster, _ = started(form, 1, (*FAST, *SNAPSHOTS, f"--wal-dir={tmp_path / 'link'}"))
    (member,) = cluster.members
    for _ in range(5):
        cluster.client(member).grant(2)  # its revocation is held back
        paste([f"kvorumctl {at(member)} defrag"])
    assert PROBLEM not in member.log_tail(1000)
    shutil.rmtree(tmp_path / "log")
    member.wait_log(PROBLEM)
    wait_until(lambda: (status := cluster.status(member)).raftIndex and status.errors, "the status says why")
    assert member.stop() < 0
    assert "Traceback" not in member.log_tail(1000)
