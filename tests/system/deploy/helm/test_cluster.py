"""The procedures of docs/operating/helm.md, with Helm, a real control plane, and ``node.py`` as the kubelet.

The node fails a test if a pod stops while the others have no quorum without it.
"""

import re
import signal

import pytest

from tests.support import peers
from tests.system.deploy.helm.chart import SECURE, render, secrets_for
from tests.system.deploy.helm.control_plane import ControlPlane
from tests.system.deploy.helm.node import DOMAIN, Node, Writer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

QUICK = {"removeAfterSeconds": 15}
PODS = ("kvorum-0", "kvorum-1", "kvorum-2")


@pytest.fixture
def api(tmp_path):
    with ControlPlane(tmp_path / "control-plane") as plane:
        plane.start()
        yield plane


@pytest.fixture
def node(network, api):
    with Node(network, api) as node:
        yield node
    assert not node.faults, "\n".join(node.faults)


def deploy(node, values, replicas):
    node.api.upgrade(values | {"replicas": replicas})
    return settle(node, replicas)


def settle(node, replicas):
    node.wait(node.api.is_rolled_out, "the rollout")
    return node.wait_voters(replicas)


def delete_volume(node, name):
    """Delete a claim and its pod. The StatefulSet creates both again."""
    node.api.call("DELETE", "PersistentVolumeClaim", f"data-{name}")
    node.wait_restart(name, lambda: node.api.call("DELETE", "Pod", name))


def lose_volumes(node, *names):
    """Kill members and delete their volumes, all at once."""
    for name in names:
        node.pods[name].is_lost = True
    for name in names:
        node.pods[name].process.kill()
    for name in names:
        delete_volume(node, name)


def restart_container(node, name):
    node.wait_restart(name, node.pods[name].process.terminate)


def in_pod(pod, command):
    """Return all output of a command that may fail."""
    return pod.machine.run("sh", "-c", f"{command} 2>&1 || true", environment=pod.variables)


@pytest.mark.parametrize("extra", [{}, SECURE], ids=["plain", "secure"])
def test_scaling_and_a_deleted_volume_cost_no_write(node, api, extra, tmp_path):
    values = QUICK | extra
    for secret in secrets_for(render(values), tmp_path) if extra else ():
        api.call("POST", "Secret", body=secret)
    deploy(node, values, 1)
    first, writer = node.pods["kvorum-0"].process, Writer(node)
    deploy(node, values, 3)
    five = deploy(node, values, 5)
    deploy(node, values, 3)
    again = deploy(node, values, 5)
    assert {name for name in five if five[name] != again[name]} == {"kvorum-3", "kvorum-4"}
    assert node.pods["kvorum-0"].process is first, "scaling restarts no member"
    for name in ("kvorum-3", "kvorum-4"):
        assert (node.pods[name].machine.root / "var/lib/kvorum/data/set-aside").is_dir(), "the old volume"
    delete_volume(node, "kvorum-0")
    assert settle(node, 5)["kvorum-0"] != five["kvorum-0"]
    writer.check()
    assert f"Status: {'true' if extra else 'false'}" in node.pods["kvorum-0"].ctl("auth", "status")


def test_a_restart_right_after_a_scale_down_waits_for_the_removal(node, api):
    """``kubectl rollout restart`` passes none of the chart's checks, and neither do GitOps tools."""
    deploy(node, QUICK, 5)
    writer = Writer(node)
    api.upgrade(QUICK | {"replicas": 3})
    node.wait(lambda: len(api.pods()) == 3, "the scale-down")
    last = node.pods["kvorum-2"]
    api.call(
        "PATCH", "StatefulSet", "kvorum", {"spec": {"template": {"metadata": {"annotations": {"a": "b"}}}}}
    )
    settle(node, 3)
    assert "delaying the response to /stopz" in last.machine.log.read_text()
    writer.check()


def test_the_first_pod_founds_no_second_cluster_with_its_list_of_one(node):
    deploy(node, QUICK, 1)
    first, writer = node.pods["kvorum-0"], Writer(node)
    before, process = deploy(node, QUICK, 5), first.process
    process.send_signal(signal.SIGSTOP)
    node.wait(lambda: len(node.pods["kvorum-1"].member_list()) == 4, "the removal")
    process.send_signal(signal.SIGCONT)
    node.wait(lambda: len(node.pods["kvorum-1"].member_list()) == 5, "the return")
    assert settle(node, 5)["kvorum-0"] != before["kvorum-0"]
    assert first.process is process
    writer.check()


def test_a_new_installation_continues_with_the_old_volumes(node, api):
    before = deploy(node, QUICK, 3)
    node.pods["kvorum-0"].ctl("put", "colour", "green")
    node.guards_quorum = False
    api.helm("uninstall", "kvorum")
    node.wait(lambda: not api.pods(), "the deletion")
    assert deploy(node, QUICK, 3) == before
    assert node.pods["kvorum-2"].ctl("get", "colour") == "colour\ngreen\n"


def annotate(node, name, value):
    node.api.call("PATCH", "Pod", name, {"metadata": {"annotations": {"kvorum/force-new-cluster": value}}})
    node.wait(lambda: value in node.pods[name].manifest["metadata"]["annotations"].values(), value)


def test_one_annotation_recovers_from_the_loss_of_a_majority(node):
    deploy(node, QUICK, 3)
    node.pods["kvorum-1"].ctl("put", "colour", "green")
    lose_volumes(node, "kvorum-0", "kvorum-2")
    node.pods["kvorum-0"].machine.wait_log("waits to join")
    survivor = node.pods["kvorum-1"]
    node.wait(
        lambda: re.search("kvorum-1.*--force-new-cluster", in_pod(survivor, "kvorumctl doctor"), re.S),
        "doctor",
    )
    annotate(node, "kvorum-1", "true")
    restart_container(node, "kvorum-1")
    recovered = settle(node, 3)
    restart_container(node, "kvorum-1")  # the forgotten annotation does not split the cluster
    annotate(node, "kvorum-1", "false")
    assert settle(node, 3) == recovered
    assert {node.pods[name].ctl("get", "colour") for name in PODS} == {"colour\ngreen\n"}


def test_a_second_survivor_exits_until_its_claim_is_deleted(node):
    before = deploy(node, {}, 5)
    node.pods["kvorum-1"].ctl("put", "colour", "green")
    lose_volumes(node, "kvorum-0", "kvorum-2", "kvorum-4")
    named = r"(kvorum-\d) is the best survivor"
    best = node.wait(lambda: re.search(named, in_pod(node.pods["kvorum-1"], "kvorumctl doctor")), "doctor")[1]
    (second,) = (node.pods[name] for name in ("kvorum-1", "kvorum-3") if name != best)
    process = second.process
    annotate(node, best, "true")
    restart_container(node, best)
    assert process.wait(180) == 0
    restarted = node.wait(lambda: second.process is not process and second.process, "the restart")
    assert restarted.wait(180) == 0
    assert f"{best} was started with --force-new-cluster" in second.machine.log.read_text()
    node.wait(lambda: sum(pod.is_ready for pod in node.members().values()) == 4, "the empty pods")
    assert not second.is_ready

    second.is_lost = True  # so that the next container is that of the new pod
    delete_volume(node, second.name)
    after = settle(node, 5)
    assert [name for name in after if after[name] == before[name]] == [best]
    assert {node.pods[name].ctl("get", "colour") for name in after} == {"colour\ngreen\n"}


def volume_archive(node):
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    node.api.call("POST", "PersistentVolumeClaim", body={"metadata": {"name": "backups"}, "spec": spec})
    return {"existingClaim": "backups"}, "/var/lib/kvorum-archive/kvorum"


def s3_archive(node):
    machine, user, password = node.network.add("minio"), "kvorum", "only-for-tests"
    (machine.root / "var/lib/kvorum/data/backups").mkdir(parents=True)
    settings = {"ROOT_USER": user, "ROOT_PASSWORD": password, "UPDATE": "off", "CI_CD": "on"}
    variables = {f"MINIO_{name}": value for name, value in settings.items()} | {"HOME": machine.root}
    machine.start([peers.program(peers.MINIO), "server", "data"], variables)
    keys = {"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": password}
    node.api.call("POST", "Secret", body={"metadata": {"name": "s3"}, "stringData": keys})
    s3 = {"url": "s3://backups/kvorum", "existingSecret": "s3", "endpoint": f"http://{machine.address}:9000"}
    return {"s3": s3}, s3["url"]


@pytest.mark.parametrize("prepare", [volume_archive, s3_archive])
def test_the_archive_restores_a_cluster_that_has_lost_all_volumes(node, prepare):
    values, archive = prepare(node)
    deploy(node, QUICK | {"archive": values}, 3)
    first = node.pods["kvorum-0"]
    first.ctl("put", "colour", "green")
    node.wait(lambda: "to  revision 2 " in in_pod(first, f"kvorumutl archive list {archive}"), "the upload")
    lose_volumes(node, *PODS)
    machine, url = node.pods["kvorum-0"].machine, f"http://kvorum-0.{DOMAIN}:2380"
    node.wait(lambda: re.search("waits to join.*archive", machine.log.read_text()), "the waiting")
    machine.run(
        "kvorumutl", "archive", "restore", archive, "--data-dir=/var/lib/kvorum/data", "--name=kvorum-0",
        f"--initial-cluster=kvorum-0={url}", f"--initial-advertise-peer-urls={url}",
        "--bump-revision=1000000000", "--mark-compacted",
        environment=node.pods["kvorum-0"].variables,
    )  # fmt: skip
    restart_container(node, "kvorum-0")
    settle(node, 3)
    assert {node.pods[name].ctl("get", "colour") for name in PODS} == {"colour\ngreen\n"}


def test_an_uninstall_waits_for_no_quorum(node, api):
    deploy(node, {}, 3)
    node.guards_quorum = False
    first, *others = (node.pods[name] for name in PODS)
    first.is_lost = True
    first.process.terminate()
    for pod in others:
        node.wait(lambda pod=pod: not pod.machine.get("http://localhost:2381/stopz"), "a needed member")
    node.publish = lambda: None  # the names vanish with the Service
    node.network.hosts.write_text("127.0.0.1 localhost\n")
    api.helm("uninstall", "kvorum")
    node.wait(lambda: not api.pods(), "the end of the pods")
    assert any("all connected members are terminating" in pod.machine.log.read_text() for pod in others)
