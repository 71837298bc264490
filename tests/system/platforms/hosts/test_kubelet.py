"""The chart and the manifests under a kubelet, with containerd, kube-proxy and CoreDNS.

The tests of the chart are the steps in the life of one release, so they run in their order.
"""

import base64
import hashlib
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial

import pytest

from kvorum import __version__
from kvorum.client import Client, DeadlineExceededError, EtcdError, Tls, UnavailableError
from tests.support.certificates import Authority
from tests.system.deploy.files import DEPLOY
from tests.system.deploy.helm.chart import PASSWORD, SECURE, render, secrets_for
from tests.system.platforms.hosts.build import IMAGE_COMMIT
from tests.system.platforms.hosts.guest import wait_for
from tests.system.platforms.hosts.kubernetes import Kubernetes
from tests.system.platforms.hosts.recorder import recording, retried

ELECTION_SECONDS = 10
USER = 1000720000  # as OpenShift assigns it: unknown to the image, and in group 0
VALUES = SECURE | {
    "image": {"tag": "latest", "pullPolicy": "Never"},
    "resources": {"requests": {"cpu": "300m"}},
    "flags": {"election-timeout": 1000 * ELECTION_SECONDS, "heartbeat-interval": 1000, "bcrypt-cost": 4},
    "podSecurityContext": {"runAsUser": USER, "runAsGroup": 0, "fsGroup": USER},
}
UPDATED = VALUES | {"podAnnotations": {"updated": "yes"}}
ENDPOINTS = [f"https://kvorum-{number}.kvorum-peers.default.svc:2379" for number in range(3)]


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    with Kubernetes(tmp_path_factory.mktemp("kubelet")) as api:
        api.start()
        yield api


@pytest.fixture(scope="module")
def connect(api):
    """Install the chart. Returns a function that makes a client."""
    directory = api.directory / "release"
    directory.mkdir()
    for secret in secrets_for(render(VALUES), directory):
        api.call("POST", "Secret", body=secret)
    for name, data in api.get("Secret", "kvorum-tls")["data"].items():
        (directory / name).write_bytes(base64.b64decode(data))
    api.upgrade(VALUES, "--wait", "--timeout=20m")
    tls = Tls(ca=directory / "ca.crt", cert=directory / "tls.crt", key=directory / "tls.key")
    return partial(Client, tls=tls, user="root", password=PASSWORD, timeout=30)


def settle(api, connect, replicas=3):
    """Wait until all pods are ready and only they are members. Returns the members' IDs."""
    wait_for(api.is_rolled_out, "the rollout")
    with connect(ENDPOINTS) as client:
        wait_for(lambda: len(retried(client.members.list)) == replicas, "the removal of departed members")
        members = retried(client.members.list)
    assert not any(member.is_learner for member in members)
    assert {pod["status"]["containerStatuses"][0]["restartCount"] for pod in api.pods()} == {0}
    return {member.name: member.id for member in members}


def is_ready(pod):
    return any(container["ready"] for container in pod["status"].get("containerStatuses", ()))


def listens(pod):
    with suppress(OSError, KeyError), socket.create_connection((pod["status"]["podIP"], 2381), 5):
        return True
    return False


def watch_quorum(api, connect, ended):
    """Check every two seconds that a majority of the voters runs. Returns the number of checks.

    A pod counts once it has been ready, because it may not have its member's data before.
    """
    checks, were_ready = 0, set()
    with connect(ENDPOINTS) as client:
        members = retried(client.members.list)
        while not ended.wait(2):
            pods = {pod["metadata"]["uid"]: pod for pod in api.pods()}
            were_ready |= {uid for uid in pods if is_ready(pods[uid])}
            running = {pods[uid]["metadata"]["name"] for uid in were_ready & set(pods) if listens(pods[uid])}
            with suppress(UnavailableError, DeadlineExceededError):
                members = client.members.list(serializable=True)
            voters = {member.name for member in members if not member.is_learner}
            assert 2 * len(voters & running) > len(voters), f"of the voters {voters}, only {running} run"
            checks += 1
    assert checks
    return checks


@contextmanager
def in_service(api, connect):
    """No acknowledged write may be lost during the block, and the quorum must hold."""
    before, ended = settle(api, connect), threading.Event()
    with recording(connect, ENDPOINTS) as recorder, ThreadPoolExecutor(1) as thread:
        watcher = thread.submit(watch_quorum, api, connect, ended)
        try:
            yield before
        finally:
            ended.set()
        sys.stdout.write(f"the quorum held in {watcher.result()} checks\n")
    assert recorder.revisions


def pod_ids(api):
    return {pod["metadata"]["uid"] for pod in api.pods()}


def delete_pod(api, name):
    api.kubectl("delete", "pod", name)
    wait_for(lambda: " 1/1 " in api.kubectl("get", "pod", name, "--ignore-not-found"), "the new pod")


def test_the_installation_requires_a_password(api, connect):
    settle(api, connect)
    with connect(ENDPOINTS, user="", password="") as client, pytest.raises(EtcdError, match="denied"):
        client.get("colour")
    assert api.kubectl("exec", "kvorum-0", "--", "id", "-u") == f"{USER}\n"


def test_the_guides_commands_before_an_upgrade_show_the_release_and_save_a_snapshot(api, connect):
    def kvorumctl(*words):
        command = "exec", "-i", "kvorum-0", "--", "kvorumctl", *words, "--user", "root"
        return api.run_kubectl(*command, input=PASSWORD.encode())

    settle(api, connect)
    report = kvorumctl("doctor")  # its exit status depends on the speed of the emulation
    assert f"Kvorum {__version__} ({IMAGE_COMMIT}) runs on".encode() in report.stdout, report
    saved = kvorumctl("snapshot", "save", "--stdout")
    assert saved.returncode == 0, saved.stderr
    assert hashlib.sha256(saved.stdout[:-32]).digest() == saved.stdout[-32:]


def test_a_rolling_update(api, connect):
    with in_service(api, connect) as before:
        old = pod_ids(api)
        api.upgrade(UPDATED, "--timeout=20m")
        assert settle(api, connect) == before
    assert not old & pod_ids(api)
    assert "file permission" not in api.kubectl("logs", "kvorum-0")


def test_the_pod_of_the_leader_is_deleted(api, connect):
    with in_service(api, connect) as before, connect(ENDPOINTS) as client:
        leader = client.maintenance.status().leader_id
        delete_pod(api, next(name for name in before if before[name] == leader))
        assert settle(api, connect) == before


def test_a_volume_is_replaced_with_an_empty_one(api, connect):
    with in_service(api, connect) as before:
        api.kubectl("delete", "pvc", "data-kvorum-1", "--wait=false")
        delete_pod(api, "kvorum-1")
        assert dict(settle(api, connect).items() - before.items()).keys() == {"kvorum-1"}


def test_scaling_to_five_and_back_restarts_no_member(api, connect):
    with in_service(api, connect) as before:
        old = pod_ids(api)
        api.upgrade(UPDATED | {"replicas": 5}, "--timeout=20m")
        assert settle(api, connect, 5).items() > before.items()
        api.upgrade(UPDATED, "--timeout=20m")
        assert settle(api, connect) == before
    assert pod_ids(api) == old


@pytest.mark.usefixtures("connect")
def test_an_uninstallation_waits_for_no_quorum(api):
    api.kubectl("cordon", api.node.name)
    api.kubectl("delete", "pod", "kvorum-2")  # now each of the others is needed for the quorum
    api.helm("uninstall", "kvorum")
    api.kubectl("wait", "--for=delete", "pods", "--all", "--timeout=200s")  # the hook would wait for 250 s
    assert api.get("PersistentVolumeClaim", "data-kvorum-0")
    api.kubectl("uncordon", api.node.name)


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_the_manifests(api, has_tls, tmp_path):
    """These run unchanged, and so with the default election timeout."""
    api.use("tls" if has_tls else "plain")
    authority, host = Authority(tmp_path), f"kvorum-0.kvorum-peers.{api.namespace}.svc"
    for name in ("kvorum-peer", "kvorum"):
        pair = authority.issue(name, hosts=["*.kvorum-peers", host], common_name=name)
        files = f"--from-file=ca.crt={authority.path},tls.crt={pair.cert},tls.key={pair.key}"
        api.kubectl("create", "secret", "generic", f"{name}-tls", files)
    source = ("-k", DEPLOY / "kubernetes") if has_tls else ("-f", DEPLOY / "kubernetes/kvorum.yaml")
    api.kubectl("apply", *source)
    wait_for(api.is_rolled_out, "the rollout")
    tls = Tls(ca=authority.path, cert=pair.cert, key=pair.key) if has_tls else None
    with recording(partial(Client, tls=tls), [f"{host}:2379"]) as recorder:
        assert len(retried(recorder.client.members.list)) == 3
    api.kubectl("delete", *source, "--cascade=foreground")
