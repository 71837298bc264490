"""A Kubernetes cluster whose node is a guest. The control plane and CoreDNS run natively, for speed."""

import json
import subprocess

from tests.system.deploy.helm.control_plane import ControlPlane
from tests.system.platforms.hosts.build import CACHE, GATEWAY
from tests.system.platforms.hosts.guest import Guest, wait_for

_MORE_FLAGS = {
    "kube-apiserver": ["--bind-address=0.0.0.0", "--kubelet-preferred-address-types=InternalIP"],
    "kube-controller-manager": ["--controllers=endpoint,endpointslice,persistentvolume-binder"],
}
_COREFILE = ".:53 {\nerrors\nkubernetes cluster.local in-addr.arpa {\nkubeconfig kubeconfig test\n}\n}\n"
_VOLUMES = 16


class Kubernetes(ControlPlane):
    def start(self):
        self.node = self.enter_context(Guest("node", "node", self.directory, cpus=2))
        super().start()
        self._run("kube-scheduler", "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0")
        (self.directory / "Corefile").write_text(_COREFILE)
        self._run(str(CACHE / "coredns/env/bin/coredns"))
        self._add_volumes()
        self._join()
        self.callback(lambda: (self.directory / "events.log").write_text(self.kubectl("events", "-A")))

    def _run(self, program, *flags):
        super()._run(program, *flags, *_MORE_FLAGS.get(program, ()))

    def _add_volumes(self):
        """Offer directories of the node. None is used twice, so a new claim gets an empty one."""
        self.node.run(f"mkdir -p /srv/volumes/{{1..{_VOLUMES}}}")
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.node.name]}
        for number in range(1, _VOLUMES + 1):
            spec = {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/srv/volumes/{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
            }
            body = {"metadata": {"name": f"volume-{number}"}, "spec": spec}
            assert self.request("POST", "api/v1/persistentvolumes", body)[0] == 201

    def _join(self):
        config = json.loads(self.kubectl("config", "view", "--flatten", "-ojson"))
        cluster = config["clusters"][0]["cluster"]
        cluster |= {"server": cluster["server"].replace("127.0.0.1", GATEWAY), "tls-server-name": "localhost"}
        self.node.write("/etc/kubernetes/kubeconfig", json.dumps(config))
        self.node.run("modprobe -a br_netfilter nf_conntrack && sysctl net.ipv4.ip_forward=1")
        self.node.run("systemctl start containerd")
        for program, flag in (
            ("kubelet", "--config=/etc/kubernetes/kubelet.yaml"),
            ("kube-proxy", "--iptables-min-sync-period=5s"),
        ):
            self.node.run(
                f"systemd-run -u {program} {program} --kubeconfig=/etc/kubernetes/kubeconfig {flag}"
            )
        wait_for(lambda: " Ready" in self.kubectl("get", "nodes"), "the node")
        # The controller that removes this taint does not run, because it would evict pods from a slow node.
        self.kubectl("taint", "node", self.node.name, "node.kubernetes.io/not-ready-")

    def run_kubectl(self, *words, **options):
        flags = f"--kubeconfig={self.kubeconfig}", f"--namespace={self.namespace}", "--cache-dir=cache"
        return subprocess.run(["kubectl", *flags, *words], cwd=self.directory, capture_output=True, **options)

    def kubectl(self, *words, text=None):
        done = self.run_kubectl(*words, input=text, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout
