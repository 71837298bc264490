"""Boots a root directory with its own systemd, in namespaces and without a network."""

import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import psutil

from tests.support.waiting import wait_until

_VARIABLES = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "container": "tests"}
# As in any container, the devices and kernel settings of this machine are out of reach.
_BOOT = """
    mount --bind . .; cd "$PWD"
    mount -t proc proc proc; mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys; mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 dev dev; cp -a /dev/null /dev/zero /dev/full /dev/*random /dev/tty dev
    mkdir dev/pts; mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts; ln -s pts/ptmx dev/ptmx
    if [ "$1" ]; then mkdir -p mnt/backup; mount --bind "$1" mnt/backup; fi
    pivot_root . media; umount --lazy /media; mount --make-rshared /
    exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control /lib/systemd/systemd
"""


class Container(ExitStack):
    """A running copy of ``template``, in the directory ``root``. Its processes end with it."""

    def __init__(self, template, root, share="", linked=()):
        """``share`` appears as /mnt/backup. The ``linked`` directories get hard links, which is faster."""
        super().__init__()
        self.root = root
        root.mkdir(exist_ok=True)
        root.chmod(0o755)
        for path in template.iterdir():
            subprocess.run(["cp", "-al" if path.name in linked else "-a", path, root], check=True)
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        mounts = subprocess.check_output(["findmnt", "-nlo", "TARGET", "-t", "cgroup2"], text=True)
        own = Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
        group = Path(tempfile.mkdtemp(prefix="kvorum-", dir=mounts.split()[0] + own))
        group.chmod(0o755)
        self.callback(_remove_group, group)
        command = (
            "sh", "-ec", 'echo $$ >"$0/cgroup.procs"; exec "$@"', group, "unshare", "--cgroup", "--mount",
            "--net", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "sh", "-ec", _BOOT, "sh", share,
        )  # fmt: skip
        process = subprocess.Popen(command, cwd=root, env=_VARIABLES, stdin=subprocess.DEVNULL)
        self.callback(self.enter_context(process).kill)
        self._process = process

    def wait_booted(self):
        def systemd():
            assert self._process.poll() is None, "the container has ended"
            found = psutil.Process(self._process.pid).children()
            is_own = found and found[0].name() == "systemd"
            return found[0].pid if is_own else None

        self._pid = wait_until(systemd, "systemd")
        self.run("until systemctl is-active multi-user.target; do sleep 0.2; done")

    @property
    def pid(self):
        """The ID that the container's systemd has on this machine."""
        return self._pid

    def shell(self):
        """Start a shell with pipes for its input and output. It ends with the container."""
        command = "nsenter", f"--target={self._pid}", "--all", "bash"
        process = subprocess.Popen(command, env=_VARIABLES, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.enter_context(process)
        self.callback(self._process.kill)
        return process

    def run(self, script):
        """Run commands that must succeed, with an empty standard input. Returns all that they print."""
        done = subprocess.run(
            ["nsenter", f"--target={self._pid}", "--all", "bash", "-ec", script],
            env=_VARIABLES, text=True, input="", stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout.strip()

    def install(self, package):
        """Install a file of this machine with apt. Returns the output."""
        shutil.copy(package, self.root / "var/tmp/kvorum.deb")
        return self.run("apt-get install -y /var/tmp/kvorum.deb")


def _remove_group(group):
    wait_until(lambda: "populated 0" in (group / "cgroup.events").read_text(), "the end of the container")
    subprocess.run(["find", group, "-type", "d", "-delete"], check=True)
