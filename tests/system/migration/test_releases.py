"""Clusters change to another release member by member, with a Kvorum member among them all the time."""

import json
import re
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum import errors
from kvorum.member.migrate.import_etcd_member import TakeoverError
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.v3election_pb2 import LeaderKey, ResignRequest, ResignResponse
from kvorum.tools.utl.convert import convert_directory
from tests.state.auth.users import Users
from tests.support import process
from tests.support.client import CALL_SECONDS, Client, op_delete, op_put, op_range, refused_with
from tests.support.clients.streams import metric
from tests.support.clients.workload import everything, same_everywhere
from tests.support.cluster import LOOSE, Cluster
from tests.support.fixtures.clusters import Form
from tests.support.process import Member, Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

ACTIVATE: Final = pb.AlarmRequest.AlarmAction.ACTIVATE
ENABLE: Final = pb.DowngradeRequest.DowngradeAction.ENABLE


def replace(cluster: Cluster, member: Member, program: Program) -> None:
    """Start another program on a member's data, while the others serve."""
    member.stop()
    member.program = program
    member.start()
    cluster.wait_leader()


def agreed(member: Member) -> str:
    """Return the cluster version that a member reports."""
    with urllib.request.urlopen(f"{member.url}/version", timeout=20) as response:
        return str(json.load(response)["etcdcluster"])


def wait_version(cluster: Cluster, version: str) -> None:
    wait_until(
        lambda: {agreed(member) for member in cluster.members} == {version}, f"cluster version {version}"
    )


@pytest.mark.slow
def test_from_etcd_3_4_to_3_7_and_back_by_one(form: Form) -> None:
    cluster = form([process.etcd34(), process.kvorum(), process.etcd34()])
    wait_version(cluster, "3.4.0")
    everything(cluster, seed=50)
    others = [member for member in cluster.members if member.program.name != "kvorum"]
    for seed, (release, version) in enumerate(
        ((process.etcd, "3.5.0"), (process.etcd36, "3.6.0"), (process.etcd37, "3.7.0")), 51
    ):
        for member in others:
            replace(cluster, member, release())
            everything(cluster, seed, rounds=5)
        wait_version(cluster, version)
        same_everywhere(cluster)
    client = cluster.client(cluster.members[1])
    request = pb.DowngradeRequest(action=ENABLE, version="3.6")
    client.call("etcdserverpb.Maintenance/Downgrade", request, pb.DowngradeResponse)
    wait_version(cluster, "3.6.0")
    for member in others:
        replace(cluster, member, process.etcd36())
        everything(cluster, seed=60, rounds=5)
    same_everywhere(cluster)


def test_a_learner_stays_one_when_etcd_3_7_changes_its_address(form: Form) -> None:
    """Its log entry does not say that the member is a learner. All must agree who votes after a promotion."""
    cluster = form([process.kvorum(), process.kvorum(), process.etcd37()])
    wait_version(cluster, "3.7.0")
    etcd = cluster.client(cluster.members[2])
    learner = cluster.join(process.kvorum(), learner=True)
    number = cluster.id_of(learner)
    etcd.member_update(number, learner.peer_url)
    cluster.wait_level()
    assert cluster.client(learner).status().isLearner
    cluster.promote(number, through=cluster.members[2])
    wait_until(lambda: not cluster.client(learner).status().isLearner, "the promotion is applied")
    assert not any(member.isLearner for member in cluster.client(cluster.members[0]).member_list().members)


def test_kvorum_reports_an_older_release(form: Form) -> None:
    """Then members of that release can join, which refuse a newer cluster."""
    cluster = form([process.kvorum_as("3.5.9")] * 2)
    wait_version(cluster, "3.5.0")
    cluster.join(process.etcd())
    everything(cluster, seed=61, rounds=5)
    same_everywhere(cluster)


@pytest.mark.parametrize(("release", "target"), [("3.4", "3.3"), ("3.5", "3.4")])
def test_a_cluster_cannot_be_downgraded_to_etcd_3_4(form: Form, release: str, target: str) -> None:
    """Its members would panic at the log entry, at every start."""
    cluster = form([process.kvorum_as(f"{release}.9")])
    wait_version(cluster, f"{release}.0")
    client = cluster.client(cluster.members[0])
    request = pb.DowngradeRequest(action=ENABLE, version=target)
    with refused_with(errors.ERR_INVALID_DOWNGRADE_TARGET_VERSION()):
        client.call("etcdserverpb.Maintenance/Downgrade", request, pb.DowngradeResponse)


def test_a_member_of_etcd_3_6_joins_after_a_downgrade(form: Form) -> None:
    """It would panic at the old log entry that sets the version 3.7."""
    cluster = form([process.kvorum()])
    wait_version(cluster, "3.7.0")
    (member,) = cluster.members
    client = cluster.client(member)
    request = pb.DowngradeRequest(action=ENABLE, version="3.6")
    client.call("etcdserverpb.Maintenance/Downgrade", request, pb.DowngradeResponse)
    wait_version(cluster, "3.6.0")
    replace(cluster, member, process.kvorum_as("3.6.0"))
    wait_until(lambda: not cluster.client(member).status().downgradeInfo.enabled, "the end of the downgrade")
    cluster.join(process.etcd36())
    cluster.check_equal()


def test_a_refused_transaction_does_not_end_a_member_of_etcd_that_joins_later(form: Form) -> None:
    cluster = form([process.kvorum()])
    wait_version(cluster, "3.7.0")
    client = cluster.client(cluster.members[0])
    client.put(b"b", b"v")
    with refused_with(errors.ERR_KEY_NOT_FOUND()):
        client.txn(success=[op_delete(b"a", b"\0"), op_put(b"b", b"", ignore_value=True)])
    assert cluster.client(cluster.join(process.etcd37())).get(b"b") == b"v"


def test_the_removal_of_the_last_voter_does_not_end_a_learner_of_etcd(form: Form) -> None:
    cluster = form([process.kvorum()])
    voter, learner = cluster.members[0], cluster.join(process.etcd37(), learner=True)
    with refused_with(errors.ERR_MEMBER_NOT_ENOUGH_STARTED()):
        cluster.client(voter).member_remove(cluster.id_of(voter))
    cluster.client(voter).put(b"k", b"v")
    cluster.wait_level(5)
    assert learner.running


def test_members_of_etcd_3_4_get_passwords(form: Form) -> None:
    """They ignore the hash in the log entry, and would accept an empty password."""
    cluster = form([process.etcd34(), process.kvorum()], ["--bcrypt-cost=4"])
    wait_version(cluster, "3.4.0")
    old, new = (Users(member.endpoint) for member in cluster.members)
    new.add("root", "root")
    cluster.wait_level()
    old.enable()
    assert old.anonymous.auth("Authenticate", name="root", password="root").token
    with refused_with(errors.ERR_AUTH_FAILED()):
        old.anonymous.auth("Authenticate", name="root", password="")
    old.close()
    new.close()


@pytest.mark.parametrize("is_late", [False, True])
def test_members_of_etcd_3_4_get_no_empty_password_in_a_new_cluster(tmp_path: Path, is_late: bool) -> None:
    """The cluster version is not decided, because one member has not started."""
    members = [
        Member(program, tmp_path / name, name=name, flags=["--bcrypt-cost=4"])
        for name, program in zip("abc", (process.etcd34(), process.kvorum(), process.kvorum()), strict=True)
    ]
    for member in members:
        member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in members)
    late = members[0 if is_late else 2]
    for member in members[1:]:
        member.flags += ("--bootstrap-with-majority",)
    with (
        process.serving([member for member in members if member is not late]),
        closing(Users(members[1].endpoint)) as new,
    ):
        members[1].wait_log("stream-writer-type")  # the other member has told its release
        new.add("root", "root")
        with late, closing(Users(members[0].endpoint)) as old:
            old.enable()
            assert (new if is_late else old).token_of("root")
            with refused_with(errors.ERR_AUTH_FAILED()):
                old.anonymous.auth("Authenticate", name="root", password="")


def test_kvorum_joins_a_cluster_that_etcdctl_3_4_has_restored(form: Form, tmp_path: Path) -> None:
    """The database of such a cluster still has the old members, and one removed member is there again."""
    cluster = form([process.etcd34()] * 3)
    first, dropped, returned = cluster.members
    cluster.lead(first)
    cluster.client(first).member_remove(cluster.id_of(returned))
    etcdctl = ("env", "ETCDCTL_API=3", str(Path(first.program.command[0]).with_name("etcdctl")), "snapshot")
    run = partial(subprocess.run, check=True, capture_output=True, timeout=CALL_SECONDS)
    run([*etcdctl, "save", str(tmp_path / "backup"), f"--endpoints={first.url}"])
    cluster.kill_all()
    cluster.members.remove(dropped)
    cluster.gone.append(dropped)
    for member in cluster.members:
        member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in cluster.members)
        shutil.rmtree(member.data_dir)
        run([
            *etcdctl, "restore", str(tmp_path / "backup"), f"--data-dir={member.data_dir}",
            f"--name={member.name}", f"--initial-cluster={member.initial_cluster}",
            f"--initial-advertise-peer-urls={member.peer_url}",
        ])  # fmt: skip
    cluster.restart_all()
    cluster.wait_leader()
    ours = cluster.join(process.kvorum(), LOOSE)
    listed = cluster.client(ours).member_list().members
    assert {member.name for member in listed} == {first.name, returned.name, ours.name}
    first.kill()
    cluster.wait_leader()
    cluster.client(ours).put(b"k", b"")


def test_members_of_etcd_3_4_get_no_entry_that_they_would_apply_differently(form: Form) -> None:
    """They ignore the hash of a password, and store an alarm of the type NONE."""
    cluster = form([process.kvorum(), process.etcd34()])
    ours, theirs = (cluster.client(member) for member in cluster.members)
    add = pb.AuthUserAddRequest(name="ann", password="secret")
    ours.call("etcdserverpb.Auth/UserAdd", add, pb.AuthUserAddResponse)
    change = pb.AuthUserChangePasswordRequest(name="ann", hashedPassword="aGFzaA==")
    with refused_with(errors.ERR_NOT_CAPABLE()):
        ours.call("etcdserverpb.Auth/UserChangePassword", change, pb.AuthUserChangePasswordResponse)
    alarm = "etcdserverpb.Maintenance/Alarm"
    ours.call(alarm, pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1), pb.AlarmResponse)
    assert not theirs.call(alarm, pb.AlarmRequest(), pb.AlarmResponse).alarms


def test_a_missing_permission_does_not_end_members_of_etcd_3_4(form: Form) -> None:
    cluster = form([process.etcd34(), process.kvorum()])
    old, ours = cluster.members
    client = cluster.client(ours)
    client.call("etcdserverpb.Auth/RoleAdd", pb.AuthRoleAddRequest(name="role"), pb.AuthRoleAddResponse)
    request = pb.AuthRoleGrantPermissionRequest(name="role")
    with refused_with(errors.ERR_PERMISSION_NOT_GIVEN()):
        client.call("etcdserverpb.Auth/RoleGrantPermission", request, pb.AuthRoleGrantPermissionResponse)
    cluster.check_equal()
    assert old.running


@pytest.mark.parametrize(("release", "version"), [(process.etcd, "3.5.0"), (process.etcd36, "3.6.0")])
def test_a_refused_transaction_changes_no_member(
    form: Form, release: Callable[[], Program], version: str
) -> None:
    """Members of etcd 3.4 to 3.6 execute its writes if it is in the log, or panic."""
    cluster = form([release(), process.kvorum()], ["--bcrypt-cost=4"])
    wait_version(cluster, version)
    old, ours = cluster.members
    client = cluster.client(ours)
    revision = client.put(b"a", b"").header.revision
    with refused_with(errors.ERR_FUTURE_REV()):
        client.txn(success=[op_put(b"a", b"1"), op_range(b"a", revision=revision + 9)])
    client.compact(revision)
    with refused_with(errors.ERR_COMPACTED()):
        client.txn(success=[op_put(b"a", b"2"), op_range(b"a", revision=revision - 1)])
    with refused_with(errors.ERR_KEY_NOT_FOUND()):
        client.txn(success=[op_delete(b"a", b"\0"), op_put(b"a", b"", ignore_value=True)])
    assert client.txn(success=[op_put(b"a", b"3"), op_range(b"a", revision=revision)]).succeeded
    assert client.txn(success=[op_put(b"a", b"", ignore_value=True), op_delete(b"b", b"\0")]).succeeded
    new = pb.Compare(key=b"new", target=pb.Compare.CREATE)
    keep = op_put(b"b", b"", ignore_value=True)
    with refused_with(errors.ERR_KEY_NOT_FOUND()):  # another branch may run after the next put
        client.txn([new], [op_put(b"a", b"4")], [op_delete(b"a", b"\0"), keep])
    assert client.txn([new], [op_delete(b"b", b"\0")], [keep]).succeeded
    _compact_meanwhile(client)
    cluster.check_equal()
    users = Users(ours.endpoint)
    users.role("a", ("WRITE", b"a", b"b"))
    users.add("root", "root")
    users.add("alice", "a")
    users.enable()
    alice = users.log_in("alice")
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        alice.txn(op_put(b"a", b"4"), op_range(b"b"))
    nested = pb.TxnRequest(success=[op_put(b"b", b"4")])
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        alice.txn(pb.RequestOp(request_txn=nested))
    assert alice.txn(op_put(b"a", b"5")).succeeded
    root = users.log_in("root")
    created = root.put(b"b", b"5").header.revision
    raise_alarm = pb.AlarmRequest(action=ACTIVATE, memberID=1, alarm=pb.NOSPACE)
    root.call("etcdserverpb.Maintenance/Alarm", raise_alarm, pb.AlarmResponse)
    with refused_with(errors.ERR_PERMISSION_DENIED()):
        alice.call("etcdserverpb.KV/DeleteRange", pb.DeleteRangeRequest(key=b"b"), pb.DeleteRangeResponse)
    resign = ResignRequest(leader=LeaderKey(name=b"b", key=b"b", rev=created, lease=9))
    with pytest.raises(grpc.RpcError, match="permission denied"):
        alice.call("v3electionpb.Election/Resign", resign, ResignResponse)
    with refused_with(errors.ERR_NO_SPACE()):
        root.txn(pb.RequestOp(request_txn=nested))
    disarm = pb.AlarmRequest(action=pb.AlarmRequest.AlarmAction.DEACTIVATE, memberID=1, alarm=pb.NOSPACE)
    root.call("etcdserverpb.Maintenance/Alarm", disarm, pb.AlarmResponse)
    raising = root.channel.unary_unary("/etcdserverpb.Maintenance/Alarm").future(
        raise_alarm.SerializeToString(), metadata=root.metadata
    )
    with suppress(grpc.RpcError):  # the alarm may come first in the log
        root.txn(pb.RequestOp(request_txn=nested))
    raising.result()
    root.auth("AuthDisable")
    users.close()
    cluster.check_equal()
    assert old.running


def _compact_meanwhile(client: Client) -> None:
    """Send transactions that read at a revision together with its compaction."""
    compact = client.channel.unary_unary("/etcdserverpb.KV/Compact")
    for number in range(20):
        revision = client.put(b"a", b"").header.revision
        compacted = compact.future(pb.CompactionRequest(revision=revision).SerializeToString())
        with suppress(grpc.RpcError):
            client.txn(success=[op_put(b"a%d" % number, b""), op_range(b"a", revision=revision - 1)])
        compacted.result()
    client.put(b"a", b"")


def test_older_releases_accept_deeply_nested_transactions(form: Form) -> None:
    cluster = form([process.kvorum_as("3.5.9")])
    wait_version(cluster, "3.5.0")
    nested = op_put(b"a", b"")
    for _ in range(49):  # more than that, and the parser refuses it
        nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[nested]))
    assert cluster.client(cluster.members[0]).txn(failure=[nested]).succeeded


def test_a_transaction_that_waits_for_a_leader_is_answered_as_the_client_sent_it(form: Form) -> None:
    """Beside older releases, its entry has another form, which always succeeds and only counts old keys."""
    cluster = form([process.kvorum_as("3.5.9")] * 2)
    wait_version(cluster, "3.5.0")
    member, (other,) = cluster.wait_leader(), cluster.followers()
    client = cluster.client(member)
    revision = client.put(b"a", b"old").header.revision
    other.pause()
    wait_until(lambda: not client.status().leader, "no leader")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(
            client.txn,
            compare=[pb.Compare(key=b"a", version=9)],
            success=[pb.RequestOp(request_txn=pb.TxnRequest(success=[op_put(b"a", b"new")]))],
            failure=[op_range(b"a", revision=revision)],
        )
        wait_until(lambda: metric(member.url, "etcd_server_proposals_pending"), "the proposal")
        other.resume()
    answer = waiting.result()
    assert not answer.succeeded
    assert [kv.value for kv in answer.responses[0].response_range.kvs] == [b"old"]


def test_no_member_differs_while_one_has_never_run(tmp_path: Path) -> None:
    """Until then, the cluster version does not show that there are members of etcd 3.5."""
    with closing(Cluster(tmp_path, LOOSE)) as cluster:
        members = [cluster.make(program) for program in (process.etcd(), process.kvorum(), process.kvorum())]
        for member in members:
            member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in members)
        members[1].flags += ("--bootstrap-with-majority",)
        cluster.members.extend(members[:2])
        cluster.restart_all()
        wait_version(cluster, "3.0.0")
        client = cluster.client(members[1])
        revision = client.put(b"a", b"").header.revision
        with refused_with(errors.ERR_FUTURE_REV()):
            client.txn(success=[op_put(b"a", b"1"), op_range(b"a", revision=revision + 9)])
        request = pb.AlarmRequest(action=ACTIVATE, memberID=1, alarm=7)  # type: ignore[arg-type]
        with refused_with(errors.ERR_NOT_CAPABLE()):
            client.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)
        cluster.check_equal()


def test_a_revoked_role_ends_nested_deletes_on_all_members(form: Form) -> None:
    """The role is revoked between the check of the transaction and its log entry."""
    cluster = form([process.etcd(), process.kvorum()], ["--bcrypt-cost=4"])
    wait_version(cluster, "3.5.0")
    users = Users(cluster.members[1].endpoint)
    users.role("a", ("WRITE", b"a", b"b"))
    users.add("root", "root")
    users.add("alice", "a")
    users.enable()
    root, alice = users.log_in("root"), users.log_in("alice")
    root.put(b"a", b"")
    revoke = pb.AuthUserRevokeRoleRequest(name="alice", role="a").SerializeToString()
    revoking = root.channel.unary_unary("/etcdserverpb.Auth/UserRevokeRole").future(
        revoke, metadata=root.metadata
    )
    with suppress(grpc.RpcError):
        alice.txn(pb.RequestOp(request_txn=pb.TxnRequest(success=[op_delete(b"a")])))
    revoking.result()
    root.auth("AuthDisable")
    users.close()
    cluster.check_equal()


def test_a_former_root_adds_no_user_while_an_alarm_is_active(form: Form) -> None:
    """The user loses the role while the password is hashed. Members of etcd 3.5 would not notice."""
    cluster = form([process.etcd(), process.kvorum()], ["--bcrypt-cost=13"])
    wait_version(cluster, "3.5.0")
    ours = Users(cluster.members[1].endpoint)
    ours.add("root", "root")
    ours.add("alice", "root")
    ours.enable()
    root, alice = ours.log_in("root"), ours.log_in("alice")
    raise_alarm = pb.AlarmRequest(action=ACTIVATE, memberID=1, alarm=pb.NOSPACE)
    root.call("etcdserverpb.Maintenance/Alarm", raise_alarm, pb.AlarmResponse)
    add = alice.channel.unary_unary("/etcdserverpb.Auth/UserAdd")
    request = pb.AuthUserAddRequest(name="mallory", password="m").SerializeToString()
    adding = add.future(request, metadata=alice.metadata, timeout=CALL_SECONDS)
    root.auth("UserRevokeRole", name="alice", role="root")
    with pytest.raises(grpc.RpcError, match="permission denied"):
        adding.result()
    root.auth("AuthDisable")
    for member in cluster.members:
        users = Users(member.endpoint)
        with refused_with(errors.ERR_USER_NOT_FOUND()):
            users.anonymous.auth("UserGet", name="mallory")
        users.close()
    ours.close()


def test_an_unknown_alarm_does_not_end_members_of_etcd_3_5(form: Form) -> None:
    cluster = form([process.etcd(), process.kvorum()])
    wait_version(cluster, "3.5.0")
    old, ours = cluster.members
    request = pb.AlarmRequest(action=ACTIVATE, memberID=1, alarm=7)  # type: ignore[arg-type]
    with refused_with(errors.ERR_NOT_CAPABLE()):
        cluster.client(ours).call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)
    cluster.check_equal()
    assert old.running


def test_kvorum_refuses_a_newer_cluster(form: Form) -> None:
    cluster = form([process.kvorum()])
    member = cluster.members[0]
    wait_version(cluster, "3.7.0")
    member.stop()
    member.program = process.kvorum_as("3.5.9")
    member.start(wait=False)
    assert member.wait_exit() == 1
    assert "invalid downgrade; server version 3.5.9 is lower than" in member.log_tail(3)
    member.program = process.kvorum_as("3.5")
    member.start(wait=False)
    assert member.wait_exit() == 1
    assert "is not a release from 3.4 to 3.7" in member.log_tail(3)


def check_converted_voters(cluster: Cluster, voters: list[Member]) -> None:
    """Convert the first member with the command, and compare the voters of its Raft."""
    member = cluster.members[0]
    cluster.client(member).put(b"k", b"")
    wanted = {*map(cluster.id_of, voters)}
    member.stop()
    converted = member.data_dir.with_name("converted")
    convert_directory(member.data_dir, "", converted, "")
    shutil.rmtree(member.data_dir)
    converted.rename(member.data_dir)
    member.program = process.kvorum()
    member.start()
    assert {*map(int, re.findall(r"voters=\(([\d ]*)\)", "".join(member.log_lines))[-1].split())} == wanted


def test_a_conversion_keeps_voters_that_were_learners_at_the_same_time(form: Form) -> None:
    cluster = form([process.etcd37()], ["--max-learners=3"])
    learners = [cluster.join(process.etcd37(), learner=True) for _ in range(2)]
    cluster.wait_level()
    for learner in learners:
        cluster.promote(cluster.id_of(learner))
    check_converted_voters(cluster, cluster.members)


def test_a_conversion_keeps_a_voter_that_was_refused_as_a_learner(form: Form) -> None:
    """Both additions have the same ID if they are made in the same second, which is nearly always so."""
    cluster = form([process.etcd36()])
    first = cluster.members[0]
    cluster.join(process.etcd36(), learner=True)
    voter = cluster.make(process.etcd36())
    with refused_with(errors.ERR_TOO_MANY_LEARNERS()):
        cluster.client(first).member_add(voter.peer_url, learner=True)
    cluster.client(first).member_add(voter.peer_url)
    cluster.members.append(voter)
    voter.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in cluster.members)
    voter.initial_cluster_state = "existing"
    voter.start()
    check_converted_voters(cluster, [first, voter])


def test_a_conversion_keeps_a_learner_that_was_refused_as_a_voter(form: Form) -> None:
    cluster = form([process.etcd36()], ["--max-learners=3"])
    client = cluster.client(cluster.members[0])
    for url in ("http://127.0.0.1:1", "http://127.0.0.1:2"):
        client.member_add(url, learner=True)
    with pytest.raises(grpc.RpcError, match="already exist"):
        client.member_add("http://127.0.0.1:2")
    check_converted_voters(cluster, cluster.members)


def idle(client: Client) -> Client:
    """Return the client after a read. etcd 3.4 may drop a change of members that follows another at once."""
    client.get(b"k")
    return client


def test_a_conversion_keeps_learners_that_etcd_3_4_has_updated(form: Form) -> None:
    """It no longer counts them as learners, and its database has them as voters."""
    cluster = form([process.etcd34()])
    client = cluster.client(cluster.members[0])
    for port in (1, 2):
        added = idle(client).member_add(f"http://127.0.0.1:{port}", learner=True).member
        idle(client).member_update(added.ID, f"http://127.0.0.2:{port}")
    check_converted_voters(cluster, cluster.members)
    assert len(client.member_list().members) == 3
    cluster.members[0].flags += ("--max-learners=2",)  # for the replay of its log at the end of the test


@pytest.mark.parametrize("attempt", ["promotion", "addition"])
def test_a_conversion_refuses_an_updated_learner_that_may_have_a_vote(form: Form, attempt: str) -> None:
    """The log has an entry that would make a voter of it. etcd 3.4 has refused that entry."""
    cluster = form([process.etcd34()])
    member, client = cluster.members[0], cluster.client(cluster.members[0])
    if attempt == "promotion":
        doubtful = cluster.id_of(learner := cluster.join(process.etcd34(), learner=True))
        client.member_update(doubtful, learner.peer_url.replace("127.0.0.1", "localhost"))
        cluster.wait_level()
        with refused_with(errors.ERR_MEMBER_NOT_LEARNER()):
            cluster.promote(doubtful)
    else:
        first = idle(client).member_add("http://127.0.0.1:1", learner=True).member
        idle(client).member_update(first.ID, "http://h:1")
        time.sleep(1 - time.time() % 1)  # both additions have the same ID only within a second
        doubtful = idle(client).member_add("http://127.0.0.1:2", learner=True).member.ID
        with refused_with(errors.ERR_MEMBER_EXIST()):
            idle(client).member_add("http://127.0.0.1:2")
        idle(client).member_update(doubtful, "http://127.0.0.2:2")
    for reason in (
        "the log ends with changes of members",
        f"the member {doubtful:x} was updated as a learner",
    ):
        member.stop()
        with pytest.raises(TakeoverError, match=reason):
            convert_directory(member.data_dir, "", member.data_dir.with_name("converted"), "")
        member.start()
        # A compaction commits the database. Just after its start, etcd does not do that at SIGTERM.
        client.compact(client.put(b"k", b"").header.revision, physical=True)
    client.member_remove(doubtful)
    check_converted_voters(cluster, [member])
    member.flags += ("--max-learners=2",)  # for the replay of its log at the end of the test


def test_a_new_member_that_refuses_a_voter_in_the_log_of_etcd_neither_serves_nor_leads(form: Form) -> None:
    """It has a lower limit of learners. With the first member, it would have two of its three votes."""
    cluster = form([process.etcd36()], ["--max-learners=2"])
    first = cluster.members[0]
    others = [cluster.join(process.etcd36(), learner=True) for _ in range(2)]
    cluster.wait_level()
    for member in others:
        cluster.promote(cluster.id_of(member))
    refused = f"the cluster has accepted the member {cluster.id_of(others[1]):x}, but this member has refused"
    new = cluster.announce(process.kvorum(), ["--max-learners=1"])
    assert new.start(wait=False, failpoints="wal_create_after_rename=kill").wait_exit() == -signal.SIGKILL
    new.start(wait=False).wait_log(refused)
    assert new.wait_exit() == 1
    new.start(wait=False).wait_log(refused)
    assert new.wait_exit() == 1
    for member in others:
        member.kill()
    first.wait_log("stepped down to follower")
    new.start(wait=False)
    wait_until(lambda: "".join(new.log_lines).count("cast MsgPreVote") >= 3, "three elections")
    assert "is starting a new election" not in "".join(new.log_lines)
