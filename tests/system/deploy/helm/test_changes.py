"""A real API server accepts the chart, and the chart refuses unsafe changes. No member runs in these pods."""

import re
import subprocess

import pytest

from tests.support import peers
from tests.support.waiting import wait_until
from tests.system.deploy.helm.chart import CHART, EVERYTHING, SECURE, RefusedError, render

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

RESTART = {"podAnnotations": {"restart": "1"}}
PEER_TLS = {"tls": {"peer": SECURE["tls"]["peer"]}}


@pytest.fixture
def api(shared_api, request):
    shared_api.use(re.sub(r"[^a-z]+", "-", request.node.name)[:60].strip("-"))
    return shared_api


def settle(api):
    """Report each pod as ready, until the StatefulSet is complete."""

    def is_complete():
        for pod in api.pods():
            api.set_status(pod["metadata"]["name"], "Running", True)
        return api.is_rolled_out()

    wait_until(is_complete, "the rollout", 120, 0.3)


def deploy(api, values):
    api.upgrade(values)
    settle(api)


def refused(api, values, message):
    with pytest.raises(RefusedError, match=re.escape(message)) as caught:
        api.upgrade(values)
    return str(caught.value)


def test_all_values_and_the_longest_name_give_valid_pods(api):
    api.upgrade(EVERYTHING, "--no-hooks", release="1." + "x" * 51)
    wait_until(lambda: len(api.pods()) == 3, "the pods", 60, 0.3)


def test_a_scale_down_must_leave_a_quorum(api):
    deploy(api, {"replicas": 7})
    refused(api, {"replicas": 1}, "Keep at least 3 replicas")
    refused(api, {"replicas": 3}, "Scale down to 5 first")
    refused(api, {"replicas": 5} | RESTART, "Change replicas in an upgrade of its own")
    for name in ("kvorum-0", "kvorum-1"):
        api.set_status(name, "Running", False)
    refused(api, {"replicas": 5}, "Only 3 of the remaining pods are ready")
    settle(api)
    api.upgrade({"replicas": 7} | RESTART)
    refused(api, {"replicas": 5} | RESTART, "A rolling update is in progress")
    settle(api)
    deploy(api, {"replicas": 5} | RESTART)
    deploy(api, {"replicas": 5} | RESTART)  # an upgrade that changes nothing does not end the waiting
    refused(api, {"replicas": 3} | RESTART, "Repeat this upgrade in")
    message = refused(api, {"replicas": 5}, "Repeat this upgrade in")
    overruled = {"skipChecksInRevision": int(re.search(r"skipChecksInRevision=(\d+)", message)[1])}
    deploy(api, {"replicas": 5} | overruled)
    refused(api, {"replicas": 3} | overruled, "Repeat this upgrade in")
    deploy(api, {"replicas": 7})


def test_the_waiting_after_a_scale_down_ends(api):
    quick = {"removeAfterSeconds": 10}
    deploy(api, quick | {"replicas": 5})
    deploy(api, quick | {"replicas": 3})

    def is_accepted():
        try:
            return api.upgrade(quick | RESTART)
        except RefusedError as error:
            if "Repeat this upgrade in" not in str(error):
                raise

    wait_until(is_accepted, "the end of the waiting", 120, 5)


def test_a_restart_needs_a_spare_member_unless_it_is_the_remedy(api):
    deploy(api, {})
    api.set_status("kvorum-0", "Running", False)
    refused(api, RESTART, "Only the pods [1 2] are ready")
    api.set_status("kvorum-1", "Running", False)
    deploy(api, RESTART)
    api.set_status("kvorum-2", "Running", False)  # as after an upgrade to a wrong image
    deploy(api, {})


def test_a_drain_takes_one_pod_at_a_time(api):
    def evict(name):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return api.request("POST", f"api/v1/namespaces/{api.namespace}/pods/{name}/eviction", eviction)[0]

    deploy(api, {"replicas": 5})
    wait_until(lambda: evict("kvorum-0") == 201, "the eviction", 120, 0.3)
    assert evict("kvorum-1") == 429


def test_name_storage_and_peer_tls_stay(api):
    deploy(api, {})
    refused(api, {"fullnameOverride": "other"}, "Set fullnameOverride=kvorum")
    refused(api, PEER_TLS, "tls.peer.enabled cannot change")
    larger = {"storage": {"size": "20Gi"}}
    refused(api, larger, "kubectl delete statefulset kvorum --cascade=orphan")
    pods = {pod["metadata"]["uid"] for pod in api.pods()}
    api.call("DELETE", "StatefulSet", "kvorum", {"propagationPolicy": "Orphan"})
    wait_until(lambda: api.get("StatefulSet", "kvorum") is None, "the deletion", 120, 0.3)
    deploy(api, larger)
    assert {pod["metadata"]["uid"] for pod in api.pods()} == pods


def test_the_api_server_refuses_peer_tls_also_without_lookup(api):
    deploy(api, {})
    spec = render(PEER_TLS, namespace=api.namespace)["StatefulSet", "kvorum"]["spec"]
    with pytest.raises(AssertionError, match="updates to statefulset spec"):
        api.call("PATCH", "StatefulSet", "kvorum", {"spec": spec})


def test_an_installation_must_fit_the_old_volumes(api):
    def uninstall():
        api.helm("uninstall", "kvorum")
        wait_until(lambda: not api.pods(), "the deletion", 120, 0.3)

    deploy(api, {"replicas": 5})
    uninstall()
    refused(api, {"replicas": 1}, "The volumes of the pods [0 1 2 3 4] exist")
    refused(api, PEER_TLS, "Set tls.peer.enabled=false")
    deploy(api, {"replicas": 3})
    uninstall()
    for at in range(3):
        api.call("DELETE", "PersistentVolumeClaim", f"data-kvorum-{at}")
    wait_until(lambda: len(api.get("PersistentVolumeClaim", "")["items"]) == 2, "the deletion", 120, 0.3)
    refused(api, {"replicas": 3}, "The volumes of the pods [3 4] exist")
    api.call("PATCH", "PersistentVolumeClaim", "data-kvorum-3", {"metadata": {"annotations": None}})
    refused(api, {"replicas": 5}, "this chart has not created it")


@pytest.mark.parametrize("server_side", ["true", "false"])
def test_a_rollback_removes_no_member(api, server_side):
    for values in ({"replicas": 1}, {}, RESTART):
        api.upgrade(values, f"--server-side={server_side}")
        settle(api)
    api.helm("rollback", "kvorum", 2)
    settle(api)
    with pytest.raises(RefusedError, match="use-helm-upgrade-to-scale-down-to-1"):
        api.helm("rollback", "kvorum", 1)
    assert api.get("StatefulSet", "kvorum")["spec"]["replicas"] == 3
    assert api.get("ConfigMap", "kvorum-peers")["data"]["initial-cluster"].count("=") == 3
    assert api.call("DELETE", "Secret", "sh.helm.release.v1.kvorum.v5")  # Helm has left this revision pending
    deploy(api, {"replicas": 5})


def test_the_rendered_chart_scales_with_kubectl(api):
    apply = peers.program("kubectl"), f"--kubeconfig={api.kubeconfig}", "apply", "--filename=-"
    for replicas in (3, 5, 3):
        text = api.helm("template", "kvorum", CHART, values={"replicas": replicas})
        subprocess.run(apply, input=text, text=True, check=True, env={"HOME": str(api.directory)})
        assert api.get("StatefulSet", "kvorum")["spec"]["replicas"] == replicas
