"""A stand-in for the kubelet and the cluster's DNS, which runs each pod in a network namespace.

It follows a pod's manifest: command, variables, volumes, the readiness probe and the preStop hook. Each new
pod gets a new address. It also watches two rules: a ready member votes, and a stopping one leaves a quorum.
"""

import base64
import json
import re
import shutil
import sys
import threading
import traceback
from contextlib import ExitStack
from itertools import count
from pathlib import Path

from tests.support.waiting import wait_until
from tests.system.deploy.helm.chart import PASSWORD
from tests.system.deploy.test_clusters import container, image_command

DOMAIN = "kvorum-peers.default.svc"
POLL_SECONDS = 0.3


class Node(ExitStack):
    """Runs the pods of ``api``, which has the methods ``get``, ``pods``, ``report`` and ``release``."""

    def __init__(self, network, api):
        super().__init__()
        self.network, self.api = network, api
        self.pods = {}
        self.images = {}
        """Variables by the name of an image, with which its pods run another release."""
        self.faults = []
        self.guards_quorum = True
        self.ending = threading.Event()
        self.lock = threading.RLock()
        self.numbers = count()
        self._threads = []
        self.callback(self._end)
        self.spawn(self._watch)

    def spawn(self, work):
        def run():
            try:
                work()
            except Exception:  # the test's thread reports it
                self.faults.append(traceback.format_exc())

        self._threads.append(threading.Thread(target=run))
        self._threads[-1].start()

    def _end(self):
        self.ending.set()
        for thread in self._threads:
            thread.join()

    def _watch(self):
        seen = {}
        while not self.ending.wait(POLL_SECONDS):
            for manifest in self.api.pods():
                name, uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
                if uid not in seen:
                    with self.lock:
                        seen[uid] = self.pods[name] = Pod(self, manifest)
                    self.spawn(seen[uid].live)
                seen[uid].manifest = manifest

    def members(self):
        with self.lock:
            return {name: pod for name, pod in self.pods.items() if "hostname" in pod.manifest["spec"]}

    def publish(self):
        """Write the names of the pods, and that of the clients' Service for the ready ones."""
        with self.lock, self.network.hosts.open("r+") as hosts:
            hosts.write("127.0.0.1 localhost\n")
            for name, pod in self.members().items():
                domain = f"{pod.manifest['spec']['subdomain']}.default.svc"
                hosts.write(f"{pod.machine.address} {name}.{domain}\n")
                hosts.write(f"{pod.machine.address} kvorum.default.svc\n" * pod.is_ready)
            hosts.truncate()

    def wait(self, look, what, seconds=180):
        def checked():
            assert not self.faults, "\n".join(self.faults)
            return look()

        return wait_until(checked, f"{what} (logs in {self.network.directory})", seconds, POLL_SECONDS)

    def wait_restart(self, name, cause):
        """Call ``cause``, and wait until a pod's container has started again."""
        before = self.pods[name].process
        cause()
        self.wait(lambda: getattr(self.pods.get(name), "process", None) not in (None, before), f"{name} anew")

    def wait_voters(self, replicas):
        """Wait until so many pods are ready, and they are the only members. Returns their IDs by name."""
        names = [f"kvorum-{at}" for at in range(replicas)]

        def settled():
            pods = self.members()
            if sorted(pods) != names or not all(pod.is_ready for pod in pods.values()):
                return None
            listed = pods[names[0]].member_list()
            voters = {one["name"]: one["id"] for one in listed if not one.get("isLearner")}
            return voters if sorted(voters) == names and len(listed) == replicas else None

        return self.wait(settled, f"{replicas} voters")


class Pod:
    """One pod, from its creation to its deletion."""

    def __init__(self, node, manifest):
        self.node, self.manifest, self.name = node, manifest, manifest["metadata"]["name"]
        self.machine = container(node.network, f"{self.name}.{next(node.numbers)}")
        (self.container,) = manifest["spec"]["containers"]
        self.process = None
        self.is_ready = False
        self.is_lost = False
        """Whether the container must not start again, as if its machine had failed."""
        self.variables = {}

    def live(self):
        node = self.node
        node.publish()
        while not self._mount():
            if node.ending.wait(POLL_SECONDS):
                return
        while "deletionTimestamp" not in self.manifest["metadata"]:
            if not (self.is_running() or self.is_lost):
                if self.process and self.manifest["spec"].get("restartPolicy") == "Never":
                    node.api.report(
                        self.manifest, "Failed" if self.process.returncode else "Succeeded", False
                    )
                    return
                self._start()
            self._probe()
            if node.ending.wait(POLL_SECONDS):
                return
        self._stop()

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def _mount(self):
        """Prepare the volumes. Returns False while one of them does not exist."""
        volumes = {volume["name"]: volume for volume in self.manifest["spec"].get("volumes", ())}
        for mount in self.container.get("volumeMounts", ()):
            volume, path = volumes[mount["name"]], Path(self.machine.moved(mount["mountPath"]))
            if "secret" in volume:
                path.mkdir(parents=True, exist_ok=True)
                for name, data in self.node.api.get("Secret", volume["secret"]["secretName"])["data"].items():
                    (path / name).write_bytes(base64.b64decode(data))
                    (path / name).chmod(volume["secret"]["defaultMode"])
            elif "persistentVolumeClaim" in volume and not path.is_symlink():
                claim = self.node.api.get(
                    "PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"]
                )
                if claim is None or "deletionTimestamp" in claim["metadata"]:
                    return False
                disk = self.node.network.directory / "volumes" / claim["metadata"]["uid"]
                (disk / "lost+found").mkdir(parents=True, exist_ok=True)
                if path.exists():
                    path.rmdir()
                path.symlink_to(disk)
        return True

    def _start(self):
        self.variables = dict(self.node.images.get(self.container["image"], {}))
        for source in self.container.get("envFrom", ()):
            secret = self.node.api.get("Secret", source["secretRef"]["name"])
            self.variables |= {name: base64.b64decode(data).decode() for name, data in secret["data"].items()}
        for entry in self.container["env"]:
            self.variables[entry["name"]] = self._value(entry)
        words = self.container.get("command") or image_command(*self.container["args"])
        self.process = self.machine.start([self._expanded(word) for word in words], self.variables)
        self._set_ready(False)

    def _expanded(self, text):
        return re.sub(r"\$\((\w+)\)", lambda found: self.variables.get(found[1], found[0]), text)

    def _value(self, entry):
        match entry.get("valueFrom"):
            case None:
                return self._expanded(entry["value"])
            case {"configMapKeyRef": {"name": name, "key": key}}:
                return self.node.api.get("ConfigMap", name)["data"][key]
            case {"secretKeyRef": {"name": name, "key": key}}:
                return base64.b64decode(self.node.api.get("Secret", name)["data"][key]).decode()
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                return self.name
        path = entry["valueFrom"]["fieldRef"]["fieldPath"]
        return self.manifest["metadata"]["annotations"][
            re.fullmatch(r"metadata.annotations\['(.*)'\]", path)[1]
        ]

    def ask(self, action):
        """Make the request of a probe or a hook. Returns whether it has succeeded."""
        get = action["httpGet"]
        (port,) = (one["containerPort"] for one in self.container["ports"] if one["name"] == get["port"])
        return self.machine.get(f"http://{self.machine.address}:{port}{get['path']}") is not None

    def _probe(self):
        if "readinessProbe" in self.container and self.ask(self.container["readinessProbe"]) != self.is_ready:
            if not self.is_ready:
                own = [one for one in self.member_list() if one["name"] == self.name]
                assert not any(one.get("isLearner") for one in own), f"{self.name} is ready as a learner"
            self._set_ready(not self.is_ready)

    def _set_ready(self, is_ready):
        self.is_ready = is_ready
        self.node.publish()
        self.node.api.report(self.manifest, "Running", is_ready)

    def member_list(self):
        """Return the members that this one knows, from its peer port. Empty if it does not answer."""
        files = "/etc/kvorum/peer-tls"
        flags = f"--cacert {files}/ca.crt --cert {files}/tls.crt --key {files}/tls.key".split()
        is_secure = "https" in self.variables["ETCD_INITIAL_CLUSTER"]
        url = f"http{'s' * is_secure}://{self.name}.{DOMAIN}:2380/members"
        return json.loads(self.machine.get(url, *flags * is_secure) or "[]")

    def _stop(self):
        node = self.node
        if self.is_running():
            self.ask(self.container["lifecycle"]["preStop"])
            voters = [one["name"] for one in self.member_list() if not one.get("isLearner")]
            with node.lock:
                others = [
                    name for name, pod in node.members().items() if pod is not self and pod.is_running()
                ]
                if node.guards_quorum and self.is_ready and len(voters) > 1:
                    left = set(voters).intersection(others)
                    assert len(left) > len(voters) / 2, f"{self.name} leaves only {left} of {voters}"
                self.process.terminate()
            assert self.process.wait(60) in (0, -15)
        with node.lock:
            del node.pods[self.name]
            node.publish()
        self.machine.unplug()
        node.api.release(self.manifest)

    def ctl(self, *words):
        """Return the output of kvorumctl in the pod, as root if the cluster has a password."""
        timeouts = "--dial-timeout=60s", "--command-timeout=60s"
        return self.machine.run("kvorumctl", *timeouts, *words, environment=self.variables | self.login())

    def login(self):
        has_password = self.node.api.get("Secret", "root") is not None
        return {"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": PASSWORD} if has_password else {}


class Writer:
    """A client on a machine of its own, which writes to the first three pods until ``check`` is called."""

    def __init__(self, node):
        self.node, pod = node, node.pods["kvorum-0"]
        with node.lock:
            self.machine = container(node.network, f"writer.{next(node.numbers)}")
        if (pod.machine.root / "etc").exists():
            shutil.copytree(pod.machine.root / "etc", self.machine.root / "etc")
        first = pod.variables["ETCDCTL_ENDPOINTS"]
        endpoints = ",".join(first.replace("kvorum-0", f"kvorum-{at}") for at in range(3))
        variables = pod.variables | pod.login() | {"ETCDCTL_ENDPOINTS": endpoints}
        program = Path(__file__).with_name("writer.py")
        self.process = self.machine.start([sys.executable, "-P", program], variables)
        self.machine.wait_log("written/")

    def check(self):
        """Stop writing, and look for each acknowledged key at each member."""
        (self.machine.root / "var/lib/kvorum/stop").touch()
        assert self.process.wait(60) == 0, self.machine.log.read_text()[-3000:]
        written = set(re.findall(r"^written/\d+", self.machine.log.read_text(), re.MULTILINE))
        for name, pod in self.node.members().items():
            assert written <= set(pod.ctl("get", "--prefix", "--keys-only", "written/").split()), name
        assert not self.node.faults, "\n".join(self.node.faults)
