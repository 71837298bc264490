"""A real API server and the real controllers of StatefulSets and Jobs, on loopback addresses."""

import json
import secrets
import subprocess
from contextlib import ExitStack, suppress
from http.client import HTTPSConnection

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.support import peers
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.process import Member, kvorum
from tests.support.waiting import wait_until
from tests.system.deploy.helm.chart import CHART, helm

_CONTROLLERS = "statefulset,job,disruption,garbagecollector,pvc-protection,serviceaccount"
_GROUPS = {"StatefulSet": "apis/apps/v1", "PodDisruptionBudget": "apis/policy/v1"}
_CUSTOM = {
    "Certificate": "cert-manager.io",
    "PodMonitor": "monitoring.coreos.com",
    "PrometheusRule": "monitoring.coreos.com",
}


class ControlPlane(ExitStack):
    """The control plane, which stores its data in a member of Kvorum."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.kubeconfig = directory, directory / "kubeconfig"
        self.namespace = "default"
        self._port, self._token = free_port(), secrets.token_hex()
        self._authority = Authority(directory)

    def start(self):
        directory, pair = self.directory, self._authority.issue("apiserver")
        peers.program("kube-apiserver")
        store = self.enter_context(Member(kvorum(), directory / "store", flags=["--unsafe-no-fsync"]))
        (directory / "tokens").write_text(f"{self._token},admin,1,system:masters\n")
        public = pair.certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (directory / "public").write_bytes(public)
        cluster = {
            "server": f"https://127.0.0.1:{self._port}",
            "certificate-authority": str(self._authority.path),
        }
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps(config | {"current-context": "test"}))
        self._run(
            "kube-apiserver", f"--etcd-servers={store.url}", f"--secure-port={self._port}",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={pair.cert}", f"--tls-private-key-file={pair.key}", "--token-auth-file=tokens",
            "--service-account-issuer=test", "--service-account-key-file=public",
            f"--service-account-signing-key-file={pair.key}", "--service-cluster-ip-range=10.96.0.0/16",
        )  # fmt: skip
        wait_until(self._is_ready, "the API server", 180, 0.5)
        for kind, group in _CUSTOM.items():
            self._define(kind, group)
        self._run(
            "kube-controller-manager", f"--kubeconfig={self.kubeconfig}", f"--controllers={_CONTROLLERS}",
            "--leader-elect=false", "--secure-port=0",
        )  # fmt: skip
        self.use("default")

    def _run(self, program, *flags):
        with (self.directory / f"{program}.log").open("w") as log:
            command = [peers.program(program), *flags]
            process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)
        self.enter_context(process)
        self.callback(process.kill)

    def _is_ready(self):
        with suppress(OSError):
            return (
                self.request("GET", "readyz")[0] == 200
                and self.request("GET", "api/v1/namespaces/default")[0] == 200
            )
        return False

    def _define(self, kind, group):
        """Define an operator's kind of resource, without its schema."""
        plural, schema = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
        body = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec | {"versions": [version]}}
        assert self.request("POST", "apis/apiextensions.k8s.io/v1/customresourcedefinitions", body)[0] == 201

    def use(self, namespace):
        """Work in this namespace, which admits only pods of the standard "restricted"."""
        self.namespace = namespace
        self.request("POST", "api/v1/namespaces", {"metadata": {"name": namespace}})
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        assert (
            self.request("PATCH", f"api/v1/namespaces/{namespace}", {"metadata": {"labels": labels}})[0]
            == 200
        )
        wait_until(lambda: self.get("ServiceAccount", "default"), "the controllers", 120, 0.3)

    def request(self, method, path, body=None):
        """Return the status and the text of a response."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        connection = HTTPSConnection("127.0.0.1", self._port, context=self._authority.context(), timeout=60)
        try:
            connection.request(method, f"/{path}", body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def call(self, method, kind, name="", body=None):
        """Return the resource of a response, or None if it does not exist or was replaced."""
        path = f"{_GROUPS.get(kind, 'api/v1')}/namespaces/{self.namespace}/{kind.lower()}s/{name}"
        status, text = self.request(method, path.rstrip("/"), body)
        assert status in (200, 201, 404, 409), text
        return json.loads(text) if status < 300 else None

    def get(self, kind, name):
        return self.call("GET", kind, name)

    def pods(self):
        return self.get("Pod", "")["items"]

    def report(self, pod, phase, is_ready):
        """Set a pod's status. Bind it to a node first, so that its deletion waits for ``release``."""
        name = pod["metadata"]["name"]
        self.call("POST", "Pod", f"{name}/binding", {"metadata": {"name": name}, "target": {"name": "node"}})
        self.set_status(name, phase, is_ready)

    def set_status(self, name, phase, is_ready):
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.call("PATCH", "Pod", f"{name}/status", {"status": status})

    def release(self, pod):
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        self.call("DELETE", "Pod", pod["metadata"]["name"], options)

    def helm(self, *words, values=None):
        return helm(*words, f"--namespace={self.namespace}", values=values, kubeconfig=self.kubeconfig)

    def upgrade(self, values, *flags, release="kvorum", chart=CHART):
        return self.helm("upgrade", "--install", "--reset-values", release, chart, *flags, values=values)

    def is_rolled_out(self):
        stateful = self.get("StatefulSet", "kvorum")
        status = stateful["status"]
        counts = {status.get(name) for name in ("replicas", "readyReplicas", "updatedReplicas")}
        is_seen = status.get("observedGeneration") == stateful["metadata"]["generation"]
        return is_seen and counts == {stateful["spec"]["replicas"]}
