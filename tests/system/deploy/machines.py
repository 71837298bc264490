"""Machines in a private network, made of Linux namespaces. Nothing outside can reach them or be reached.

Each machine has its own address and ports, so command lines run as they are written. Only the directories of
a deployment are moved below the machine's directory.
"""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.support import peers
from tests.support.waiting import wait_until

_MOVED = re.compile(r"/(opt/kvorum|etc/kvorum|var/lib/|usr/local/s?bin)")
_PRIVATE = ("--map-root-user", "--net", "--mount")


class Network(ExitStack):
    """A bridge between machines. Its end also ends their processes."""

    def __init__(self, directory, all_users=False):
        """With ``all_users``, machines have other users than root, if the tests run as root."""
        super().__init__()
        self.has_ids = all_users and os.geteuid() == 0
        self.directory = directory
        self.hosts = directory / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self._count = 0
        for name in ("ip", "nsenter", "curl"):
            peers.program(name)
        unshare = peers.program("unshare"), *_PRIVATE
        bridge = f"ip link add name hub up type bridge && mount --bind {self.hosts} /etc/hosts"
        if subprocess.run([*unshare, "sh", "-c", bridge], capture_output=True).returncode:
            peers.leave_out("no private namespaces")
        if self.has_ids:
            users = self._hold(("unshare", "--user"), "true")
            for name in ("uid_map", "gid_map"):
                Path(f"/proc/{users}/{name}").write_text("0 0 65536\n")
            unshare = "nsenter", f"--target={users}", "--user", "unshare", "--net", "--mount"
        self._pid = self._hold(unshare, bridge)

    def add(self, name):
        """Return a new machine with this host name."""
        self._count += 1
        address, link = f"10.0.0.{self._count}", f"link{self._count}"
        with self.hosts.open("a") as hosts:
            hosts.write(f"{address} {name}\n")
        setup = (
            f"ip link set lo up && ip link add name eth0 type veth peer name {link} netns {self._pid}"
            f" && ip address add {address}/24 dev eth0 && ip link set eth0 up"
        )
        pid = self._hold((*_enter(self._pid), "unshare", "--net", "--mount"), setup)
        self.run("ip", "link", "set", link, "master", "hub", "up")
        return Machine(self, name, address, pid, link)

    def run(self, *command):
        """Run a command at the bridge. Machines that are added later inherit what it mounts."""
        subprocess.run([*_enter(self._pid), *command], check=True)

    def _hold(self, unshare, setup):
        """Start a process that keeps new namespaces alive. Returns its ID."""
        command = [*unshare, "sh", "-c", f"{setup} && echo ready && exec cat"]
        holder = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n"
        return holder.pid


def _enter(pid):
    return peers.program("nsenter"), f"--target={pid}", "--user", "--net", "--mount", "--preserve-credentials"


class Machine:
    """A machine with Kvorum in /opt/kvorum."""

    def __init__(self, network, name, address, pid, link):
        self.name, self.address = name, address
        self.link = link  # the name of its port at the bridge
        self.root = network.directory / name
        self.log = self.root / "log"
        self.environment = {"PATH": "/usr/local/bin:/usr/bin:/bin"}
        self.enter = _enter(pid)  # runs the command after it in this machine's namespaces
        self._network = network
        self._started = []
        for directory in ("opt/kvorum/bin", "usr/local/bin", "var/lib/kvorum"):
            (self.root / directory).mkdir(parents=True)
        for program in ("kvorum", "kvorumctl", "kvorumutl"):
            (self.root / "opt/kvorum/bin" / program).symlink_to(Path(sys.executable).parent / program)

    def moved(self, text):
        """Return a text with this machine's paths."""
        return _MOVED.sub(lambda found: f"{self.root}{found[0]}", str(text))

    def start(self, command, environment=None):
        """Start a server. Returns its process."""
        with self.log.open("a") as log:
            process = subprocess.Popen(self._inside(command, environment or {}), stdout=log, stderr=log)
        self._network.enter_context(process)
        self._network.callback(process.kill)
        self._started.append(process)
        return process

    def run(self, *command, environment=None):
        """Run a command that must succeed. Returns its output."""
        words = self._inside(command, environment or {})
        done = subprocess.run(words, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def get(self, url, *flags):
        """Return the body of a successful answer, or None."""
        command = self._inside(["curl", "-gsf", "--max-time", "60", *flags, url], {})
        done = subprocess.run(command, capture_output=True, text=True)
        return None if done.returncode else done.stdout

    def unplug(self):
        """Remove the machine from the network."""
        self.run("ip", "link", "delete", "eth0", environment={"PATH": os.environ["PATH"]})

    def wait_log(self, text):
        """Wait until a server has logged a text."""

        def has_text():
            assert all(process.poll() is None for process in self._started), self.log.read_text()[-3000:]
            return text in self.log.read_text()

        wait_until(has_text, f"{text!r} in {self.log}", 120)

    def _inside(self, command, environment):
        variables = [f"{name}={value}" for name, value in (self.environment | environment).items()]
        words = "env", "-i", "--chdir=/var/lib/kvorum", *variables, *command
        return [*self.enter, *map(self.moved, words)]
