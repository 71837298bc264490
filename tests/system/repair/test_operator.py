"""What an operator sees of members that wait, join and repair themselves."""

import json
import socket
from functools import partial
from urllib.error import HTTPError
from urllib.request import urlopen

import grpc
import pytest

from tests.diagnosis.advice import at, checks, wait_checks, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    JOIN,
    flip,
    read,
    started,
    wait_removed,
    wait_replaced,
    wait_voters,
    wipe,
)
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long


def get(url):
    """Return the status, the text and the content type."""
    try:
        response = urlopen(url, timeout=60)
    except HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode(), response.headers["Content-Type"]


def test_a_member_that_waits_answers_probes_and_tells_systemd(tmp_path, doctor):
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    address = f"kvorum-test-{free_port()}"
    manager.bind("\0" + address)
    manager.settimeout(60)
    cluster, scraped = Cluster(tmp_path, JOIN), f"http://127.0.0.1:{free_port()}"
    first, second = (cluster.make(process.kvorum()) for _ in range(2))
    cluster.members += [first, second]
    first.initial_cluster = second.initial_cluster = f"m1={first.peer_url},m2={second.peer_url}"
    first.env["NOTIFY_SOCKET"] = "@" + address
    first.flags += (f"--listen-metrics-urls={scraped}",)
    try:
        first.start(wait=False)
        while f"{second.peer_url} does not respond" not in (told := manager.recv(4096).decode()):
            assert told.startswith("STATUS=")
        assert told.startswith("STATUS=The member waits to join its cluster (problem join): ")
        for url in (first.url, scraped):
            paths = (
                "/livez",
                "/stopz",
                "/version",
                "/health?serializable=true",
                "/readyz",
                "/health",
                "/v2/keys",
            )
            assert [get(url + path)[0] for path in paths] == [200] * 4 + [503] * 3
            assert json.loads(get(url + "/health")[1])["reason"].endswith("its cluster (problem join)")
            _, page, kind = get(url + "/metrics")
            assert kind.startswith("text/plain; version=0.0.4")
            lines = {'kvorum_problem{kind="join"} 1', "kvorum_member_joining 1", "etcd_server_has_leader 0"}
            assert lines <= set(page.splitlines())
            assert "# HELP kvorum_problem " in page
        assert second.peer_url not in get(first.url + "/self-repair")[1]
        with cluster.fresh_client(first, 60) as client, pytest.raises(grpc.RpcError) as refusal:
            client.status()
        assert refusal.value.code() == grpc.StatusCode.UNAVAILABLE
        assert [one[1:] for one in checks(doctor(at(first)))] == [("quorum", ""), ("join", "m1")]

        second.start()
        messages = set()
        while not {b"READY=1", b"STATUS="} <= messages:
            messages.add(manager.recv(4096))
        cluster.client(first).put(b"key", b"value")
        assert [get(first.url + path)[0] for path in ("/readyz", "/nothing")] == [200, 404]
        assert get(scraped + "/nothing")[0] == 404
    finally:
        cluster.close()
        manager.close()


@pytest.mark.slow
def test_the_best_survivor_has_the_longest_log_also_after_a_restart(form, doctor):
    cluster, before = started(form, 5, JOIN)
    behind, best, *others = cluster.followers()
    lost = [cluster.wait_leader(), *others]
    behind.kill()
    cluster.client(best).put(b"missed", b"by one")
    for one in others:
        wipe(one)
    # At most two of five members get this entry, so no commit index shows it.
    with cluster.fresh_client(lost[0], 0.3) as client, pytest.raises(grpc.RpcError):
        client.put(b"late", b"write")
    wipe(lost[0])
    best.kill()
    for one in (behind, best, *lost[:2]):
        one.start(wait=False)

    ask = partial(doctor, f"--endpoints={behind.endpoint}")  # it names the addresses of the others
    finding = wait_finding(ask, "survivor", f"Not compared: {lost[2].name}.")
    statuses = {one.name: json.loads(get(one.url + "/self-repair")[1]) for one in (behind, best)}
    ends = {name: (int(one["last_term"]), int(one["last_index"])) for name, one in statuses.items()}
    assert ends[best.name] > ends[behind.name]
    assert finding["member"] == best.name
    assert "Procedure force-new-cluster" in finding["advice"]
    assert not finding["commands"]

    best.stop()
    best.flags += ("--force-new-cluster",)
    best.start()
    assert f"{best.name} was started with --force-new-cluster" in wait_removed(behind)
    wipe(behind)
    behind.start(wait=False)
    wait_voters(cluster, best, 4, without=set(before.values()) - {before[best.name]})
    assert read(cluster, behind, b"missed") == b"by one"
    assert wait_finding(partial(doctor, at(best)), "flags")["member"] == best.name


def test_the_cluster_tells_doctor_what_a_newcomer_waits_for(form, doctor):
    cluster, _ = started(form, 1, JOIN)
    first, new = cluster.members[0], cluster.make(process.kvorum(), ["--initial-cluster-token=staging"])
    cluster.gone.append(new)
    new.initial_cluster = f"m1={first.peer_url},m2={new.peer_url}"
    with new.start(wait=False):
        for endpoints in (first.endpoint, f"{first.endpoint},{new.endpoint}"):
            ask = partial(doctor, f"--endpoints={endpoints}")
            assert wait_finding(ask, "join", "--initial-cluster-token is different")["member"] == "m2"
        assert [check for _, check, _ in checks(ask())] == ["join"]


def test_a_repair_does_not_hide_the_failing_disk(form, doctor):
    cluster, before = started(form)
    member, leader = cluster.followers()[0], cluster.wait_leader()
    ask = partial(doctor, at(leader))
    member.stop()
    finding = wait_finding(ask, "member", "Procedure rejoin-member")
    assert not finding["commands"]
    flip(member)
    member.start()
    wait_replaced(cluster, member, before)

    (finding,) = wait_checks(ask, [("warning", "repaired", member.name)])["findings"]
    assert "Copies of its former files: 1" in finding["evidence"]
    assert str(member.data_dir / "set-aside") in finding["evidence"]
    size = sum(path.stat().st_size for path in member.data_dir.glob("set-aside/1/**/*") if path.is_file())
    values = dict(line.rsplit(" ", 1) for line in get(member.url + "/metrics")[1].splitlines())
    assert float(values["kvorum_set_aside_bytes"]) == size
    assert [values[f"kvorum_{name}"] for name in ("recent_repairs", "member_joining")] == ["1", "0"]

    def are_counted():
        pages = "".join(get(one.url + "/metrics")[1] for one in cluster.members)
        return all(
            f'kvorum_admissions_total{{step="{step}"}} 1' in pages for step in ("remove", "add", "promote")
        )

    wait_until(are_counted, "the leader has counted each step")


@pytest.mark.slow
def test_the_limit_of_repairs_reaches_the_metric_and_doctor(form, doctor):
    cluster, ids = started(form)
    member = cluster.members[2]
    for is_last in (False, False, False, True):
        member.stop()
        flip(member)
        member.start(wait=False)
        ids = ids if is_last else wait_replaced(cluster, member, ids)
    finding = wait_finding(partial(doctor, at(cluster.members[0])), "repair-limit", "repaired 3 times")
    assert (finding["level"], finding["member"]) == ("action", member.name)
    lines = {'kvorum_problem{kind="repair-limit"} 1', "kvorum_recent_repairs 3"}
    assert lines <= set(get(member.url + "/metrics")[1].splitlines())
