"""Each finding is staged on real members. Its commands, pasted into a shell, lead to a healthy cluster."""

import json
import shutil
from functools import partial

import pytest

from kvorum.client import Client, EtcdError
from kvorum.embed import Cluster
from kvorum.proto import rpc_pb2 as pb
from tests.api.http.test_endpoints import ask as ask_http
from tests.console.operating import CHEAP_PASSWORDS, STEADY, raise_alarm
from tests.diagnosis.advice import (
    at,
    finish,
    leak_leases,
    paste,
    pasted,
    repeat,
    wait_checks,
    wait_finding,
    wait_healthy,
)
from tests.features.scrub.test_corruption import SOON, replace, with_a_value
from tests.state.auth.users import http_ask
from tests.support import process
from tests.support.certificates import DAY, Authority
from tests.support.clients.console import Console, ServedConsole
from tests.support.cluster import LOOSE, forming
from tests.support.ports import free_port
from tests.support.process import Member

pytestmark = pytest.mark.long
slow = pytest.mark.slow

FAST = "--unsafe-no-fsync"
SERVERS = (process.kvorum, pytest.param(process.etcd34, marks=slow), pytest.param(process.etcd37, marks=slow))


def replace_as_advised(finding, member):
    """Paste all commands at once, and start the member with the settings that they print."""
    with pasted(finding["commands"]) as shell:
        line = next((line for line in shell.stdout if line.startswith("ETCD_INITIAL_CLUSTER=")), None)
        assert line, finish(shell)
        member.kill()
        shutil.rmtree(member.data_dir)
        member.initial_cluster, member.initial_cluster_state = line.split('"')[1], "existing"
        member.start(wait=False)
        assert "promoted" in finish(shell)


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_with_only_one_usable_endpoint_the_members_say_who_is_down(server, tmp_path, doctor):
    """The peer URLs are within reach here, so doctor knows that the client URLs are wrong."""
    nowhere = f"--advertise-client-urls=http://127.0.0.1:{free_port()}"
    with forming(tmp_path, [server()] * 3, [nowhere, *LOOSE]) as cluster:
        near = cluster.followers()[0]
        cluster.wait_level()
        ask = partial(doctor, at(near))
        far = [one for one in cluster.members if one is not near]
        out_of_reach = [("action", "client-urls", "m1")]
        report = wait_checks(ask, out_of_reach)
        assert report["can_lose"] == 1
        assert not any(one["commands"] for one in report["findings"])
        with Console(at(near)) as console:
            wait_checks(partial(console.call, "doctor"), out_of_reach)
            listed = console.call("members")["members"]
            assert [one["is_connected"] for one in listed if one["name"] != near.name] == [True, True]
        leader = cluster.wait_leader()
        (lost,) = [one for one in far if one is not leader]
        lost.kill()
        finding = wait_finding(ask, "member", "member remove")
        assert (finding["member"], ask()["can_lose"]) == (lost.name, 0)
        replace_as_advised(finding, lost)
        assert wait_checks(ask, out_of_reach)["can_lose"] == 1


@slow
@pytest.mark.parametrize("server", [process.kvorum, process.etcd37])
def test_a_lost_member_is_replaced_step_by_step_with_the_strict_check(server, tmp_path, doctor):
    """The operator runs one command at a time, and asks again after each."""
    with forming(tmp_path, [server()] * 3) as cluster:
        lost = cluster.wait_leader()
        ask = partial(doctor, "--endpoints=" + ",".join(one.endpoint for one in cluster.members))
        lost.kill()
        remove, add, _ = wait_finding(ask, "member", "member remove")["commands"]
        paste([remove])
        wait_finding(ask, "voters", "One failure stops the cluster")
        settings = paste([f"until {add}; do sleep 1; done"])  # the connections are younger than 5 s
        assert "member promote" in wait_finding(ask, "member", "has not started")["commands"][0]
        shutil.rmtree(lost.data_dir)
        lost.initial_cluster = settings.partition("ETCD_INITIAL_CLUSTER=")[2].split('"')[1]
        lost.initial_cluster_state = "existing"
        lost.start()
        finding = wait_finding(ask, "voters", f"{lost.name} is a learner")
        assert (finding["level"], ask()["can_lose"]) == ("action", 0)
        paste(finding["commands"])
        wait_healthy(ask, 1)


@slow
@pytest.mark.parametrize("server", [process.kvorum, process.etcd34])
def test_without_a_quorum_nothing_destructive_is_advised(server, tmp_path, doctor):
    with forming(tmp_path, [server()] * 3) as cluster:
        left, *lost = cluster.members
        for one in lost:
            one.kill()
        ask = partial(doctor, at(left))
        finding = wait_finding(ask, "quorum", "The members that respond have no quorum")
        commands = str([one["commands"] for one in ask()["findings"]])
        assert not any(words in commands for words in ("force-new-cluster", "member remove"))
        assert "force-new" not in finding["advice"].partition("Only if a majority")[0]
        cluster.heal()
        paste(finding["commands"])
        wait_healthy(ask, 1)
        cluster.kill_all()
        finding = wait_finding(ask, "quorum", "No member responds")
        cluster.heal()
        paste(finding["commands"])


@slow
def test_a_corrupt_leader_is_replaced(tmp_path, doctor):
    with forming(tmp_path, [process.kvorum()] * 3, LOOSE) as cluster:
        with_a_value(cluster)
        member = cluster.followers()[0]
        member.stop()
        replace(member, b"genuine", b"altered")
        member.flags += (SOON,)
        member.start()
        cluster.lead(member)
        finding = wait_finding(partial(doctor, at(member)), "alarm", "member remove")
        assert finding["member"] == member.name
        replace_as_advised(finding, member)
        wait_healthy(partial(doctor, at(member)), 1)
        assert cluster.client(member).get(b"colour") == b"genuine"


@slow
def test_endpoints_of_two_clusters(start_member, kvorumctl, doctor):
    own, other = (start_member(process.kvorum()) for _ in range(2))
    both = f"--endpoints={own.endpoint},{other.endpoint}"
    with Client(own.endpoint) as client:
        raise_alarm(client, client.maintenance.status().member_id)
    report = doctor(both)
    assert [one["check"] for one in report["findings"]] == ["endpoints", "quota"]
    assert all(own.endpoint in one and other.endpoint not in one for one in report["findings"][1]["commands"])
    with Console(both) as console:
        steps = {"when": [], "then": [], "otherwise": []}
        for text in (
            console.call("about")["kvorumctl"],
            console.call("transaction_code", **steps)["etcdctl"],
        ):
            assert (own.endpoint in text, other.endpoint in text) == (True, False)
    assert "member not found" in kvorumctl(at(own), "member", "promote", "--wait", "1").error[-1]


def test_an_alarm_alone_is_no_reason_to_remove_a_member(kvorum, doctor):
    with Client(kvorum.endpoint) as client:
        own = client.maintenance.status().member_id
        request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=own, alarm=pb.CORRUPT)
        client.call("Maintenance/Alarm", request, pb.AlarmResponse)
    (finding,) = doctor(at(kvorum))["findings"]
    assert finding["commands"] == [f"kvorumctl {at(kvorum)} alarm disarm"]
    paste(finding["commands"])
    wait_healthy(partial(doctor, at(kvorum)), 0)


@pytest.mark.slow
def test_leases_that_fill_the_quota_are_named_and_pruned(start_member, kvorumctl, doctor):
    member = start_member(process.kvorum(), flags=["--quota-backend-bytes=100000", FAST])
    with Client(member.endpoint) as client:
        used, session = (
            client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl), pb.LeaseGrantResponse).ID
            for ttl in (86400, 500)
        )
        client.put("k", "v", lease=used)
        with pytest.raises(EtcdError, match="space exceeded"):
            leak_leases(member, 100_000)
        finding = wait_finding(partial(doctor, at(member)), "quota", "NOSPACE")
        count = len(client.leases.list())
        assert f"{count:,} leases" in finding["evidence"]
        (leases,) = json.loads(kvorumctl(at(member), "du", "-w", "json").stdout)["other_data"]
        assert (leases["kind"], leases["records"], leases["size_bytes"] > 32_000) == ("leases", count, True)
        assert f"Skipped {count - 2} ".encode() in kvorumctl(at(member), "lease", "prune", "--yes").stdout
        preview = kvorumctl(at(member), "lease", "prune", "--include-recent")
        assert (preview.status, len(client.leases.list())) == (1, count)
        assert f"{count - 2} of {count} leases".encode() in preview.stdout
        assert "BESIDES KEYS" in paste(finding["commands"], typed=b"y\n")
        assert ({*client.leases.list()}, client.get("k").lease) == ({used, session}, used)
        client.put("k", "v")
    wait_healthy(partial(doctor, at(member)), 0)


@slow
@pytest.mark.parametrize("server", [process.kvorum, process.etcd34, process.etcd37])
def test_leaked_leases_are_found_long_before_the_quota_is_full(server, start_member, kvorumctl, doctor):
    member = start_member(server(), flags=[FAST])
    leak_leases(member, 10_000)
    assert b"Besides keys, the database has 10,000 leases" in kvorumctl(at(member), "doctor").stdout
    assert b"10000  leases" in kvorumctl(at(member), "du").stdout
    paste(wait_finding(partial(doctor, at(member)), "leases")["commands"], typed=b"y\n")
    wait_healthy(partial(doctor, at(member)), 0)


@pytest.mark.long
def test_much_live_data_is_one_warning_that_names_the_cause(start_member, connect, doctor):
    flags = ["--quota-backend-bytes=1000000", "--auto-compaction-near-quota"]
    member = start_member(process.kvorum(), flags=flags)
    connect(member).put(b"large", bytes(820_000))
    member.wait_log("quota-live-data")
    found = [
        (one["check"], one["level"]) for one in doctor(at(member))["findings"] if "quota" in one["check"]
    ]
    assert found == [("quota-live-data", "warning")]


@slow
def test_a_history_that_nothing_compacts(start_member, doctor):
    member = start_member(process.etcd37(), flags=[FAST])
    repeat(member, 100_000, "KV/Put", pb.PutRequest(key=b"k"), pb.PutResponse)
    paste(wait_finding(partial(doctor, at(member)), "history")["commands"])
    wait_healthy(partial(doctor, at(member)), 0)


@slow
def test_a_slow_disk_and_frequent_elections(tmp_path, doctor):
    failpoints = {2: "wal_before_fsync=sleep(0.3)"}
    with forming(tmp_path, [process.kvorum()] * 3, STEADY, failpoints=failpoints) as cluster:
        first, second, bad = cluster.members
        for leader in (first, second, first, second, bad):
            cluster.lead(leader)
        ask = partial(doctor, at(first))
        for _ in range(3):
            cluster.client(bad).put(b"k", b"v")
        paste(wait_finding(ask, "elections")["commands"])
        paste(wait_finding(ask, "disk", "move-leader")["commands"])
        assert cluster.wait_leader() is not bad
        paste(wait_finding(ask, "disk", "requests that it delays")["commands"])
        for one in cluster.members:  # with a good disk, and without the memory of the elections
            one.kill()
        cluster.heal()
        wait_healthy(ask, 1)


@slow
def test_a_member_behind_a_broken_network_lags_and_is_then_cut_off(doctor):
    with Cluster(3, flags={"election-timeout": 10_000}) as cluster:
        leader = cluster.leader()
        apart = next(one for one in cluster.members if one is not leader)
        ask = partial(doctor, at(leader))
        cluster.partition(apart)
        with Client(leader.endpoint) as client:
            client.put("k", "v")
        paste(wait_finding(ask, "lag")["commands"])
        finding = wait_finding(ask, "member", "is cut off")
        cluster.heal()
        paste(finding["commands"])
        wait_healthy(ask, 1)


@slow
def test_open_ports(tmp_path, doctor):
    member = Member(process.kvorum(), tmp_path / "m", flags=CHEAP_PASSWORDS)
    member.flags += (f"--listen-client-urls=http://0.0.0.0:{member.client_port}",)
    with member:
        commands = wait_finding(partial(doctor, at(member)), "access")["commands"]
        paste([r"printf 'secret\nsecret\n' | " + commands[0], *commands[1:]])
        ask = partial(doctor, at(member), "--user=root:secret")
        wait_healthy(ask, 0)
        member.flags += (f"--listen-peer-urls=http://0.0.0.0:{member.peer_port}",)
        member.restart()
        assert "--peer-client-cert-auth" in wait_finding(ask, "access", "peer port")["advice"]
        authority = Authority(tmp_path, ends=90 * DAY)
        pair = authority.issue("peer", ends=90 * DAY)
        member.flags += (
            f"--listen-peer-urls=https://0.0.0.0:{member.peer_port}",
            f"--peer-cert-file={pair.cert}",
            f"--peer-key-file={pair.key}",
            f"--peer-trusted-ca-file={authority.path}",
            "--peer-client-cert-auth",
        )
        member.restart()
        wait_healthy(ask, 0)


@pytest.mark.slow
def test_the_commands_of_both_consoles_reach_their_cluster_with_tls(tmp_path):
    authority = Authority(tmp_path / "a b", ends=90 * DAY)
    server = authority.issue("server", begins=-364 * DAY, ends=DAY)
    own = authority.issue("own", ends=90 * DAY)
    flags = [f"--cert-file={server.cert}", f"--key-file={server.key}", f"--trusted-ca-file={authority.path}"]
    member = Member(process.kvorum(), tmp_path / "m", client_scheme="https")
    plain = f"http://127.0.0.1:{free_port()}"
    member.flags = (*flags, f"--listen-client-urls={member.url},{plain}")
    with member, Console(at(member), *authority.ctl_flags(own)) as console, Client(plain) as client:
        served = ServedConsole(f"{plain}/console/")
        assert served.call("about")["kvorumctl"] == f"kvorumctl --endpoints={plain}"
        for one in (console, served):
            steps = {"when": [], "then": [{"action": "put", "key": "k", "value": "v"}], "otherwise": []}
            exec(one.call("transaction_code", **steps)["python"], {})
            raise_alarm(client, client.maintenance.status().member_id)
            paste(wait_finding(partial(one.call, "doctor"), "quota")["commands"])
            paste([one.call("about")["kvorumctl"] + " put k v"])
        assert client.get("k").version == 4
        (finding,) = console.call("doctor")["findings"]
        renewed = authority.issue("renewed", ends=90 * DAY)
        shutil.copy(renewed.key, server.key)
        shutil.copy(renewed.cert, server.cert)
        assert "kvorumutl cert renew" in finding["advice"]
        wait_healthy(partial(console.call, "doctor"), 0)


def test_a_guest_that_may_do_everything_is_reported(tmp_path, kvorumctl, doctor):
    env = {"ETCD_ENABLE_V2": "true"}
    with Member(process.kvorum(), tmp_path / "m", flags=CHEAP_PASSWORDS, env=env) as member:
        v2 = partial(http_ask, "PUT", user="root:secret")
        root, url = (at(member), "--user=root:secret"), f"{member.url}/v2/auth"
        kvorumctl(at(member), "user", "add", "root:secret")
        assert kvorumctl(at(member), "auth", "enable").status == 0
        assert ask_http(member.client_port, "/v2/keys/k?value=v", "PUT")[0] == 401
        assert doctor(*root)["findings"] == []
        v2(f"{url}/users/root", json={"user": "root", "password": "secret"})
        everything = {"kv": {"read": ["/*"], "write": ["/*"]}}
        v2(f"{url}/roles/guest", json={"role": "guest", "permissions": everything})
        v2(f"{url}/enable")
        assert ask_http(member.client_port, "/v2/keys/k?value=v", "PUT")[0] == 201
        (finding,) = doctor(*root)["findings"]
        assert (finding["check"], "/v2/auth/roles/guest" in finding["advice"]) == ("access", True)
        others = json.loads(kvorumctl(*root, "du", "-w", "json").stdout)["other_data"]
        assert [(one["kind"], one["records"]) for one in others] == [("users and roles", 2), ("v2 keys", 7)]
        assert http_ask("DELETE", f"{url}/roles/guest", user="root:secret")[0] == 200
        assert ask_http(member.client_port, "/v2/keys/k?value=v", "PUT")[0] == 401
        assert doctor(*root)["findings"] == []
