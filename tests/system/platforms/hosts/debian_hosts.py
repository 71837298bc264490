"""The hosts of the guides as containers with Debian, on a bridge that reaches nothing else."""

import os
import select
import shlex
import subprocess
import tempfile
from contextlib import ExitStack

from tests.system.docs.guides.reader import COMMAND_SECONDS, follow_on
from tests.system.docs.pages import page
from tests.system.platforms.hosts import build
from tests.system.platforms.hosts.container import Container

PATIENCE = 3
WITH_SSH = r"""
    apt-get update
    apt-get install -y openssh-server openssl curl jq
    apt-get clean
    apt-get install -y --download-only ~/kvorum/dist/*.deb
    ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
    cp ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys
    echo "host? $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >~/.ssh/known_hosts
    cd /etc/systemd/system; mkdir kvorum.service.d
    printf '[Service]\nEnvironment=ETCD_ELECTION_TIMEOUT=3000\n' >kvorum.service.d/busy.conf
"""
"""A script for ``prepare``, after which the hosts can follow the production guide."""
_END = b"\0end "


def prepare(release, root, script):
    """Create a template from a bare Debian and a script, which may download packages. Returns ``root``."""
    step = {12: build.bare, 13: build.bare13}[release]
    build.make(step)
    build._copy_root(step.__name__, root)
    package = build.package()
    subprocess.run(["install", "-Dm644", "-t", root / "root/kvorum/dist", package], check=True)
    build._inside(root, script)
    for name in ("machine-id", "resolv.conf"):
        (root / "etc" / name).write_text("")
    return root


def sections(name):
    """Return the parts of a page by their headings. Empty lines preserve the line numbers."""
    found = {}
    for number, line in enumerate(page(name).splitlines(keepends=True)):
        if not number or line.startswith("##"):
            heading = line.strip("# \n")
            found[heading] = "\n" * number
        found[heading] += line
    return found


class Hosts(ExitStack):
    """Running copies of a template, from host1 on, which share /mnt/backup. Their files end with them."""

    def __init__(self, directory):
        super().__init__()
        self.named = {}
        self._directory = directory
        directory.mkdir()
        # A member reports an archive on its own file system as a problem.
        self._share = self.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))
        os.chmod(self._share, 0o755)
        self.callback(subprocess.run, ["rm", "-rf", "--one-file-system", directory], check=True)
        command = "unshare", "--net", "sh", "-ec", "ip link add name hub up type bridge; echo; exec cat"
        hub = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert hub.stdout.readline(), "the bridge could not be created"
        self._hub = hub.pid

    def add(self, template):
        name = f"host{len(self.named) + 1}"
        (template / "etc/hostname").write_text(f"{name}\n")
        host = self.enter_context(Container(template, self._directory / name, self._share, linked=("usr",)))
        host.wait_booted()
        _ip(self._hub, f"link add name {name} master hub up type veth peer name eth0 netns {host.pid}")
        _ip(host.pid, f"address add {build.ADDRESSES[name]}/24 dev eth0\nlink set eth0 up")
        self.named[name] = host = Host(name, host)
        host.write(
            "/etc/hosts", "".join(f"{address} {one}\n" for one, address in build.ADDRESSES.items()), "a"
        )
        return host

    def follow(self, name, text=None):
        """Run a guide, or a part of it."""
        follow_on(self.named, name, text or page(name), PATIENCE)


def _ip(pid, lines):
    subprocess.run(
        ["nsenter", f"--target={pid}", "--net", "ip", "-batch", "-"], input=lines, text=True, check=True
    )


class Host:
    """Root's shell in a container, with the methods that ``follow_on`` needs."""

    def __init__(self, name, container):
        self.name, self._container = name, container
        self.log_in()

    def log_in(self):
        """Begin a new shell, without the variables of the last one."""
        self._shell = self._container.shell()
        self.run("cd; export ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s")

    def send(self, command):
        line = f"eval {shlex.quote(command)} 2>&1 </dev/null; printf '\\0end %3d' $?\n"
        os.write(self._shell.stdin.fileno(), line.encode())

    def result(self, seconds):
        """Wait for the command. Return its exit status, which is None if it has not ended, and its output."""
        output, pipe = b"", self._shell.stdout.fileno()
        while not output[:-3].endswith(_END):
            if not select.select([pipe], [], [], seconds)[0] or not (more := os.read(pipe, 1 << 16)):
                return None, output.decode(errors="replace")
            output += more
        return int(output[-3:]), output[:-3].removesuffix(_END).decode(errors="replace")

    def run(self, command):
        """Return the output of a command that must succeed."""
        self.send(command)
        return self.output_of(command)

    def output_of(self, command):
        """Wait for the command that was sent, which must succeed."""
        status, output = self.result(PATIENCE * COMMAND_SECONDS)
        assert status == 0, f"[{self.name}]# {command}\n{output}\n{self.logs()}"
        return output.strip()

    def until(self, command):
        """Retry a command until it succeeds."""
        self.run(f"until ({command}) >/dev/null 2>&1; do sleep 1; done")

    def write(self, name, text, mode="w"):
        redirection = ">>" if mode == "a" else ">"
        self.run(f"mkdir -p {os.path.dirname(name)} && printf %s {shlex.quote(text)} {redirection}{name}")

    def logs(self):
        return f"--- {self.name}\n{self._container.run('journalctl -n 20 -o cat | cut -c-400')}\n"
