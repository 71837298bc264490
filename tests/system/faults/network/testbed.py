"""A cluster with one member on each host, and mutual TLS on all ports.

The test's own process is outside the network, so requests come from programs on the host ``client``.
"""

import base64
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from tests.support import peers, process
from tests.support.certificates import Authority
from tests.support.waiting import wait_until
from tests.system.faults.network.links import Host, Links

RECOVERY_SECONDS = 60.0
_POLL_SECONDS = 0.2


def encoded(data):
    """Return bytes as the JSON gateway expects them."""
    return base64.b64encode(data).decode()


class MemberHost(Host):
    """A host with a member. ``member`` has its process and its log."""

    def __init__(self, network, name, program, flags):
        super().__init__(network, name)
        self.url, self.peer_url = f"https://{name}:2379", f"https://{name}:2380"
        self.program = program
        urls = (
            "--listen-client-urls=https://0.0.0.0:2379",
            "--listen-peer-urls=https://0.0.0.0:2380",
            f"--advertise-client-urls={self.url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
        )
        self.member = process.Member(
            program, self.machine.root / "data", flags=(*urls, *flags), name=name, client_scheme="https"
        )

    def start(self):
        """Start the member, without waiting for it."""
        self.member.program = replace(self.program, command=(*self.machine.enter, *self.program.command))
        self.member.start(wait=False)

    def close(self):
        """Kill the member. pytest shows its log if the test has failed."""
        self.member.kill()
        sys.stderr.write(f"--- {self.name}, {self.program.name}\n{self.member.log_tail(30)}\n")


class Testbed:
    """The members' hosts, a client's host, and the links between them."""

    __test__ = False

    def __init__(self, network):
        self.network = network
        self.links = Links(network)
        self.client = Host(network, "client")
        self.hosts = []
        self.authority = Authority(network.directory / "tls")
        # Without a common name, because the JSON gateway and the gRPC proxy refuse one.
        self.client_pair = self.authority.issue("client", common_name="")

    def form(self, *flags, programs=None):
        """Start a cluster, by default of three Kvorum members. Returns its hosts, the leader's first."""
        for number, program in enumerate(programs or 3 * [process.kvorum()], 1):
            peers.program(program.command[0])
            name = f"m{number}"
            tls = (*self.tls_flags(name), *self.tls_flags(name, "peer-"))
            mutual = "--client-cert-auth", "--peer-client-cert-auth"
            self.hosts.append(MemberHost(self.network, name, program, (*tls, *mutual, *flags)))
        for host in self.hosts:
            host.member.initial_cluster = ",".join(f"{peer.name}={peer.peer_url}" for peer in self.hosts)
            host.start()
            self.network.callback(host.close)
        for host in self.hosts:
            host.member.wait_ready()
        self.wait_writable(*self.hosts)
        return self.by_role()

    def tls_flags(self, name, prefix=""):
        """Issue a certificate for a host name, and return the flags with which a server uses it."""
        pair = self.authority.issue(f"{prefix}{name}", hosts=(name, "127.0.0.1"))
        files = {"cert-file": pair.cert, "key-file": pair.key, "trusted-ca-file": self.authority.path}
        return [f"--{prefix}{flag}={path}" for flag, path in files.items()]

    def run(self, *command, stdin=""):
        """Run a program on the client's host, and return the completed process."""
        return subprocess.run(
            [*self.client.machine.enter, *command],
            input=stdin,
            env=process.clean_environment({"no_proxy": "*", "NO_PROXY": "*"}),
            capture_output=True,
            text=True,
            timeout=120,
        )

    def ctl(self, *arguments, hosts=None, program=None):
        """Run kvorumctl, or etcdctl as ``program``, with the endpoints of some hosts or of all."""
        endpoints = ",".join(host.url for host in hosts or self.hosts)
        flags = f"--endpoints={endpoints}", *self.authority.ctl_flags(self.client_pair)
        return self.run(program or Path(sys.executable).parent / "kvorumctl", *flags, *arguments)

    def http(self, host, path, body=None, timeout_seconds=2):
        """Send a GET, or a POST with a JSON body. Returns the status (0 without a response) and the text."""
        pair = self.client_pair
        tls = "--cacert", self.authority.path, "--cert", pair.cert, "--key", pair.key
        data = () if body is None else ("--data-binary", "@-")
        flags = "--silent", "--max-time", str(timeout_seconds), "--write-out", "%{http_code}"
        done = self.run("curl", *flags, *tls, *data, host.url + path, stdin=json.dumps(body))
        return (0, "") if done.returncode else (int(done.stdout[-3:]), done.stdout[:-3])

    def call(self, host, method, timeout_seconds=2, **fields):
        """Call a method of the JSON gateway, such as ``kv/range``. Returns None if it fails."""
        status, text = self.http(host, f"/v3/{method}", fields, timeout_seconds)
        return json.loads(text) if status == 200 else None

    def put(self, host, key=b"key", value=b"value", timeout_seconds=2):
        """Return whether a member acknowledges a write."""
        return bool(self.call(host, "kv/put", timeout_seconds, key=encoded(key), value=encoded(value)))

    def status(self, host):
        """Return the status of a member that the client can reach."""
        return self.wait(lambda: self.call(host, "maintenance/status"), f"the status of {host.name}")

    def by_role(self):
        """Wait until all members have the same leader. Returns their hosts, the leader's first."""

        def agreed():
            statuses = {host: self.status(host) for host in self.hosts}
            leader, *others = {status.get("leader") for status in statuses.values()}
            if others or not leader:
                return None
            return sorted(self.hosts, key=lambda host: statuses[host]["header"]["member_id"] != leader)

        return self.wait(agreed, "one leader")

    def wait_writable(self, *hosts, key=b"key", value=b"value"):
        """Wait until each of these members has acknowledged a write."""
        for host in hosts:
            self.wait(lambda host=host: self.put(host, key, value), f"a write through {host.name}")

    def wait(self, look, what, deadline_seconds=RECOVERY_SECONDS):
        """Poll a condition, less often than ``wait_until`` because each request starts a process."""
        return wait_until(look, what, deadline_seconds, _POLL_SECONDS)
