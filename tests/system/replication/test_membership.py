"""Membership changes while the cluster serves, most of them through the official etcdctl."""

import json
import os
import re
import time
import urllib.request
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from tests.support import process
from tests.support.client import refused_with
from tests.support.clients.load import Load
from tests.support.cluster import Cluster, once_in_sync
from tests.support.fixtures.clusters import Form, programs
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.long

ADDED: Final = re.compile(
    r"Member +([0-9a-f]+) added to cluster +([0-9a-f]+)\n\n"
    r'ETCD_NAME="(.*)"\nETCD_INITIAL_CLUSTER="(.*)"\n'
    r'ETCD_INITIAL_ADVERTISE_PEER_URLS="(.*)"\nETCD_INITIAL_CLUSTER_STATE="(.*)"\n'
)


def add_by_etcdctl(cluster: Cluster, *options: str) -> Member:
    """Run ``etcdctl member add``. Returns the new member, configured as etcdctl printed and not started."""
    (program,) = programs(1)
    member = cluster.make(program)
    ctl = cluster.etcdctl(cluster.wait_leader())
    printed = ctl.run("member", "add", member.name, f"--peer-urls={member.peer_url}", *options).stdout
    found = ADDED.fullmatch(printed)
    assert found is not None, printed
    assert (found[3], found[5], found[6]) == (member.name, member.peer_url, "existing")
    member.initial_cluster, member.initial_cluster_state = found[4], found[6]
    cluster.members.append(member)
    assert f"{cluster.id_of(member):x}" == found[1]
    return member


@pytest.mark.slow
def test_a_member_is_added_and_another_removed_while_serving(form: Form) -> None:
    cluster = form(3)
    load = Load(cluster, seed=21)
    with load.running():
        load.wait_acknowledged(30)
        added = add_by_etcdctl(cluster).start()
        load.wait_acknowledged(30)
        removed = cluster.followers()[0]
        number = cluster.id_of(removed)
        cluster.members.remove(removed)
        cluster.gone.append(removed)
        printed = cluster.etcdctl(cluster.wait_leader()).run("member", "remove", f"{number:x}").stdout
        assert re.fullmatch(rf"Member +{number:x} removed from cluster +[0-9a-f]+\n", printed)
        assert removed.wait_exit() == 0, "it stops by itself"
        load.wait_acknowledged(30)
    load.check()
    assert cluster.client(added).get(load.prefix + b"0") is not None
    assert {m.name for m in cluster.client(added).member_list().members} == {m.name for m in cluster.members}


def test_a_removed_member_cannot_return(form: Form) -> None:
    cluster = form(3)
    removed = cluster.followers()[0]
    cluster.remove(removed)
    assert removed.wait_exit() == 0
    removed.start(wait=False)
    status = removed.wait_exit()
    assert "removed" in removed.log_tail(), status
    assert cluster.client(cluster.wait_leader()).put(b"k", b"v").header.revision > 0
    assert len(cluster.client(cluster.wait_leader()).member_list().members) == 2


def test_a_member_that_was_down_when_it_was_removed_learns_of_it(form: Form) -> None:
    cluster = form(3)
    removed = cluster.followers()[0]
    removed.kill()
    cluster.remove(removed)
    removed.start(wait=False)
    removed.wait_exit()
    assert "removed" in removed.log_tail()


def test_a_removed_member_lets_no_call_wait(form: Form) -> None:
    """The member answers the write. Otherwise it would close the connection after its grace period."""
    cluster = form()
    removed = cluster.followers()[0]
    number = cluster.id_of(removed)
    with closing(HTTPConnection("127.0.0.1", removed.client_port, timeout=WAIT_SECONDS)) as connection:
        connection.request("POST", "/v3/kv/put", b'{"key": "YQ=="}')
        assert b"revision" in connection.getresponse().read()
        removed.pause()
        cluster.client(cluster.wait_leader()).member_remove(number)
        connection.request("POST", "/v3/kv/put", b'{"key": "YQ=="}')
        removed.resume()
        assert b"etcdserver: server stopped" in connection.getresponse().read()
    removed.wait_exit()


@pytest.mark.slow
def test_a_removed_member_ends_while_a_name_server_does_not_answer(form: Form, tmp_path: Path) -> None:
    cluster = form()
    aliases = tmp_path / "aliases"  # the C library reads this file before it asks a name server
    os.mkfifo(aliases)
    removed = cluster.followers()[0]
    removed.stop()
    removed.env["HOSTALIASES"] = str(aliases)
    removed.start()
    cluster.client(cluster.wait_leader()).member_add("http://nowhere:2380", learner=True)
    with aliases.open("w"):  # this waits until the member looks for the name
        cluster.remove(removed)
        assert removed.wait_exit() == 0


def test_the_leader_removes_itself(form: Form) -> None:
    cluster = form(3)
    load = Load(cluster, seed=22)
    with load.running():
        load.wait_acknowledged(20)
        leader = cluster.wait_leader()
        number = cluster.id_of(leader)
        with suppress(grpc.RpcError):  # etcd may stop before it answers
            cluster.client(leader).member_remove(number)
        assert leader.wait_exit() == 0
        cluster.members.remove(leader)
        cluster.gone.append(leader)
        cluster.wait_leader()
        load.wait_acknowledged(20)
    load.check()
    assert len(cluster.client(cluster.wait_leader()).member_list().members) == 2


def test_a_member_moves_to_another_peer_url(form: Form) -> None:
    cluster = form(3)
    leader, moving = cluster.wait_leader(), cluster.followers()[0]
    number = cluster.id_of(moving)
    moving.stop()
    moving.peer_port = free_port()
    printed = cluster.etcdctl(leader).run("member", "update", f"{number:x}", f"--peer-urls={moving.peer_url}")
    assert re.fullmatch(rf"Member +{number:x} updated in cluster +[0-9a-f]+\n", printed.stdout)
    cluster.client(leader).put(b"k", b"while it moved")
    moving.start()
    cluster.check_equal()
    assert cluster.client(moving).get(b"k", serializable=True) == b"while it moved"
    assert cluster.id_of(moving) == number
    cluster.lead(moving)


def test_changes_are_refused_as_etcd_does(trio: Cluster) -> None:
    leader = trio.wait_leader()
    client = trio.client(leader)
    with refused_with(errors.ERR_MEMBER_NOT_FOUND()):
        client.member_remove(1)
    with refused_with(errors.ERR_MEMBER_NOT_FOUND()):
        client.member_update(1, "http://127.0.0.1:1")
    with refused_with(errors.ERR_MEMBER_NOT_FOUND()):
        client.member_promote(1)
    with refused_with(errors.ERR_MEMBER_NOT_LEARNER()):
        client.member_promote(trio.id_of(trio.members[0]))
    with refused_with(errors.ERR_PEER_URL_EXIST()):
        client.member_add(trio.members[1].peer_url)
    with refused_with(errors.ERR_MEMBER_BAD_URLS()):
        client.member_add("127.0.0.1")
    with refused_with(errors.ERR_MEMBER_NOT_FOUND()):
        trio.client(trio.followers()[0]).member_promote(1)
    assert len(client.member_list().members) == 3


def test_no_member_is_added_while_others_are_not_connected(form: Form) -> None:
    """With ``--strict-reconfig-check``, a majority must have been connected for five seconds."""
    cluster = form(3, ["--strict-reconfig-check=true"])
    client = cluster.client(cluster.wait_leader())
    with refused_with(errors.ERR_UNHEALTHY()):
        client.member_add(f"http://127.0.0.1:{free_port()}")

    def added() -> bool:
        try:
            client.member_add(f"http://127.0.0.1:{free_port()}")
        except grpc.RpcError:
            return False
        return True

    wait_until(added, "a majority is connected", 15.0)
    followers = cluster.followers()
    for follower in followers:
        follower.pause()
    add = client.channel.unary_unary("/etcdserverpb.Cluster/MemberAdd")
    requests = [pb.MemberAddRequest(peerURLs=[f"http://127.0.0.1:{free_port()}"]) for _ in range(2)]
    calls = [add.future(request.SerializeToString()) for request in requests]
    client.status()  # follows both calls on their connection
    for follower in followers:
        follower.resume()
    assert sum(call.exception() is None for call in calls) == 1, "three of six members would be no quorum"
    with refused_with(errors.ERR_MEMBER_NOT_ENOUGH_STARTED()):
        client.member_add(f"http://127.0.0.1:{free_port()}")


# --- learners ---------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_learner_is_added_and_promoted(form: Form) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    learner = add_by_etcdctl(cluster, "--learner")
    number = cluster.id_of(learner)
    with refused_with(errors.ERR_LEARNER_NOT_READY()):
        cluster.client(leader).member_promote(number)
    with refused_with(errors.ERR_TOO_MANY_LEARNERS()):
        cluster.client(leader).member_add(f"http://127.0.0.1:{free_port()}", learner=True)
    cluster.client(leader).put(b"k", b"v")
    learner.start()
    cluster.wait_level()
    client = cluster.client(learner)
    assert client.get(b"k", serializable=True) == b"v"
    assert client.status().isLearner
    # Compare only the text: the code was UNAVAILABLE up to etcd 3.5.
    for call in (lambda: client.range(b"k"), lambda: client.put(b"k", b"w"), client.hash_kv):
        with pytest.raises(grpc.RpcError, match=errors.ERR_NOT_SUPPORTED_FOR_LEARNER.message):
            call()
    with refused_with(errors.ERR_BAD_LEADER_TRANSFEREE()):
        cluster.client(leader).move_leader(number)
    etcdctl = cluster.etcdctl(cluster.followers()[0])
    printed = once_in_sync(lambda: etcdctl.run("member", "promote", f"{number:x}")).stdout
    assert re.fullmatch(rf"Member +{number:x} promoted in cluster +[0-9a-f]+\n", printed)
    wait_until(lambda: not client.status().isLearner, "the learner applied its promotion")
    cluster.lead(learner)
    cluster.check_equal()


@pytest.mark.slow
def test_a_new_member_has_the_voters_that_a_higher_limit_of_learners_allowed(form: Form) -> None:
    """From the log, it would refuse the second learner, and never count its vote."""
    cluster = form([process.kvorum()], ["--max-learners=2"])
    first = cluster.members[0]
    learners = [cluster.join(process.kvorum(), learner=True) for _ in range(2)]
    cluster.wait_level()
    cluster.promote(cluster.id_of(learners[0]), through=first)
    new = cluster.announce(process.kvorum(), ["--max-learners=1"], learner=True)
    new.start(wait=False).wait_log("membership: too many learner members in cluster")
    assert new.wait_exit() == 1
    cluster.promote(cluster.id_of(learners[1]), through=first)
    listed = cluster.client(first).member_list().members
    assert [(each.ID, each.isLearner) for each in listed] == roles_at(new.start())
    assert not list(new.data_dir.glob("member/expected-members"))


@pytest.mark.slow
def test_a_learner_that_was_refused_can_join_after_the_limit_was_raised(form: Form) -> None:
    """From the log, it would accept its first addition, which has another ID, and refuse the second one."""
    cluster = form([process.kvorum()])
    first, new = cluster.members[0], cluster.make(process.kvorum(), ["--max-learners=2"])
    cluster.join(process.kvorum(), learner=True)
    with refused_with(errors.ERR_TOO_MANY_LEARNERS()):
        cluster.client(first).member_add(new.peer_url, learner=True)
    refused_at = int(time.time())
    for member in cluster.members:
        member.stop()
        member.flags += ("--max-learners=2",)
        member.start()
    wait_until(lambda: int(time.time()) > refused_at, "the next second, which gives another ID")
    listed = cluster.client(first).member_add(new.peer_url, learner=True).members
    cluster.members.append(new)
    new.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in cluster.members)
    new.initial_cluster_state = "existing"
    assert [(each.ID, each.isLearner) for each in listed] == roles_at(new.start())


def roles_at(member: Member) -> list[tuple[int, bool]]:
    """Return the members that a learner has. It lists them only at its peer port."""
    with urllib.request.urlopen(f"{member.peer_url}/members", timeout=20) as response:
        return [(each["id"], each.get("isLearner", False)) for each in json.load(response)]


def test_a_learner_does_not_count_towards_the_quorum(form: Form) -> None:
    cluster = form(3)
    learner = cluster.join(programs(1)[0], learner=True)
    cluster.wait_level()
    for member in cluster.members:
        if member is not learner and member is not cluster.members[0]:
            member.kill()
    with cluster.fresh_client(cluster.members[0], 1.5) as client, pytest.raises(grpc.RpcError):
        client.put(b"k", b"v")


# --- leadership -------------------------------------------------------------------------------------------


def test_move_leader(trio: Cluster) -> None:
    leader, (target, other) = trio.wait_leader(), trio.followers()
    from_id, to_id = trio.id_of(leader), trio.id_of(target)
    done = trio.etcdctl(leader).run("move-leader", f"{to_id:x}")
    assert done.stdout == f"Leadership transferred from {from_id:x} to {to_id:x}\n"
    assert trio.wait_leader() is target
    refused = trio.etcdctl(other).run("move-leader", f"{to_id:x}", check=False)
    assert refused.status != 0
    assert "no leader endpoint given" in refused.stderr
    with refused_with(errors.ERR_NOT_LEADER()):
        trio.client(other).move_leader(from_id)
    with refused_with(errors.ERR_BAD_LEADER_TRANSFEREE()):
        trio.client(target).move_leader(1)
    trio.client(target).move_leader(to_id)  # to itself: a no-op
    assert trio.wait_leader() is target


def test_a_stopping_leader_transfers_its_leadership(form: Form) -> None:
    cluster = form(3)
    load = Load(cluster, seed=23)
    with load.running():
        load.wait_acknowledged(20)
        leader = cluster.wait_leader()
        leader.stop()
        cluster.wait_leader(1.0)  # sooner than an election
        load.wait_acknowledged(20)
        leader.start()
    load.check()


@pytest.mark.parametrize(
    ("survivor_leads", "request_to"),
    [
        (True, "survivor"),
        (False, "survivor"),
        (False, "removed"),
        pytest.param(True, "removed", marks=pytest.mark.slow),
        pytest.param(False, "removed, by v2", marks=pytest.mark.slow),
        pytest.param(True, "removed, by v2", marks=pytest.mark.slow),
    ],
)
def test_the_last_voter_remembers_an_acknowledged_removal_after_a_crash(form, survivor_leads, request_to):
    """Otherwise it would wait forever for the vote of the removed member."""
    cluster = form(2, ["--backend-batch-interval=1m", "--enable-v2"])
    leader, (follower,) = cluster.wait_leader(), cluster.followers()
    survivor, removed = (leader, follower) if survivor_leads else (follower, leader)
    if request_to == "removed, by v2":
        with closing(HTTPConnection(removed.endpoint, timeout=WAIT_SECONDS)) as connection:
            connection.request("DELETE", f"/v2/members/{cluster.id_of(removed):x}")
            assert connection.getresponse().status == 204
    else:
        cluster.remove(removed, through=survivor if request_to == "survivor" else removed)
    survivor.kill()
    removed.kill()
    cluster.client(survivor.start()).put(b"alone", b"yes")
    assert cluster.client(survivor).get(b"alone") == b"yes"


@pytest.mark.slow
@pytest.mark.parametrize("survivor_runs", ["etcd", "self-repair"])
@pytest.mark.parametrize("survivor_leads", [True, False])
def test_a_member_removes_itself_beside_another_kind_of_survivor(form, survivor_leads, survivor_runs):
    if survivor_runs == "etcd":
        cluster = form([process.etcd37(), process.kvorum()])
    else:
        cluster = form(2, ["--auto-repair"])
    survivor, removed = cluster.members
    cluster.lead(survivor if survivor_leads else removed)
    cluster.remove(removed, through=removed)
    survivor.kill()
    assert removed.wait_exit(60) == 0
    cluster.client(survivor.start()).put(b"alone", b"yes")
