"""A host of a guide: namespaces with a root directory of their own, a process 1, and the reader's shell.

Of this machine's files, a host sees only the programs and the project, and those are read-only.
"""

import os
import select
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support import peers
from tests.system.docs.guides import commands
from tests.system.docs.pages import ROOT

PATH = "/opt/kvorum/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_HERE = Path(__file__).parent
_DIRECTORIES = (
    "dev", "proc", "sys", "home", "srv", "media", "root", "run/hosts", "mnt/backup", "opt/kvorum/bin", "tmp",
    "var/tmp", "var/lib", "var/log", "var/backups", "etc/default", "local/bin", "local/sbin",
    "etc/systemd/system/multi-user.target.wants",
)  # fmt: skip
_SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/alternatives", "/etc/ssl")
_FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/bash\n",
    "etc/group": "root:x:0:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
    "etc/hosts": "127.0.0.1 localhost\n" + "".join(f"10.0.0.{n} host{n}\n" for n in range(1, 5)),
    "run/default.env": "ETCD_ELECTION_TIMEOUT=3000\n",
}


def _shared():
    """Return the directories of this machine that a host needs, without those inside others."""
    wanted = {ROOT, Path(sys.prefix), Path(sys.base_prefix), Path(peers.ETCD_3_7).parent}
    wanted |= {path.resolve() for path in (*wanted, Path(peers.ETCD_3_7).resolve().parent)}
    wanted |= {Path(name) for name in _SYSTEM if not Path(name).is_symlink()}
    return sorted(path for path in wanted if path.exists() and not wanted & set(path.parents))


class Host:
    """A host that ends with its network. ``root`` is its root directory, as this machine sees it."""

    def __init__(self, network, name):
        self.name, self.root = name, network.directory / name
        self._has_ids = network.has_ids
        self._count, self._view = 0, self.root
        self._fill()
        root, quote = shlex.quote(str(self.root)), shlex.quote
        script = [
            f"echo {name} >/proc/sys/kernel/hostname 2>/dev/null || hostname {name}",
            f"mount --bind {root} {root}; cd {root}",
            *(f"mount --rbind -o ro {quote(str(path))} .{quote(str(path))}" for path in _shared()),
            "mount --bind local/bin usr/local/bin; mount --bind local/sbin usr/local/sbin",
            "mount --bind .. run/hosts; mount --bind ../backup mnt/backup",
            "mount --rbind /dev dev; mount --rbind /sys sys; mount -t proc proc proc",
            "mount -t tmpfs shm dev/shm",  # a killed PostgreSQL leaves its shared memory behind
            f"exec env -i PATH={PATH} HOME=/root LANG=C.UTF-8 chroot . "
            + shlex.join([sys.executable, "-IS", str(_HERE / "init.py")]),
        ]
        unshare = "unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"
        command = [*network.add(f"{name}.network").enter, *unshare, "sh", "-ec", "\n".join(script)]
        init = network.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        network.callback(init.stdin.close)
        assert init.stdout.readline() == b"ready\n", f"{name} did not start"
        self._view = Path(f"/proc/{init.pid}/root{self.root}")  # with the host's mounts
        self._open_shell(network)

    def _fill(self):
        for name in (*_DIRECTORIES, *(str(path)[1:] for path in _shared())):
            (self.root / name).mkdir(parents=True, exist_ok=True)
        for shared in (self.root / "tmp", self.root / "var/tmp"):
            shared.chmod(0o1777)
        for name in _SYSTEM:
            if Path(name).is_symlink():
                (self.root / name[1:]).symlink_to(Path(name).readlink())
        for name, text in _FILES.items():
            self.write(name, text)
        for name in ("kvorum", "kvorumctl", "kvorumutl"):
            shutil.copy(Path(sys.executable).parent / name, self.root / "opt/kvorum/bin")
        programs = {
            f"local/sbin/{name}": [sys.executable, "-IS", commands.__file__, name] for name in commands.NAMES
        }
        programs["opt/kvorum/bin/python"] = [sys.executable]
        programs["local/bin/etcdctl"] = [peers.ETCDCTL_3_7]
        programs["local/bin/etcdutl"] = [peers.ETCDUTL_3_7]
        for name, words in programs.items():
            self.write(name, f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n').chmod(0o755)
        shutil.copytree(ROOT / "deploy", self.root / "root/kvorum/deploy")
        self.write("root/kvorum/dist/kvorum_0_all.deb", "")

    def _open_shell(self, network):
        (theirs, self._input), (self._statuses, printed) = os.pipe(), os.pipe()
        directory = os.open(self.root / "run", os.O_PATH)  # the full path may be too long for a socket
        path = f"/proc/self/fd/{directory}/init"
        commands.call(path, {"shell": "exec bash"}, (theirs, printed, printed)).close()
        for descriptor in (directory, theirs, printed):
            os.close(descriptor)
        network.callback(os.close, self._input)
        network.callback(os.close, self._statuses)

    def write(self, name, text, mode="w"):
        """Write a file of the host, with its directories. Return its path on this machine."""
        inside = os.path.normpath(f"/{name.lstrip('/')}")
        path = self._view / inside[1:]
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open(mode) as file:
            file.write(text)
        return path

    def add_user(self, name):
        commands.add_user(self.root, name, self._has_ids)

    def install(self, name, unit):
        """Add a service and its user."""
        self.add_user(name)
        self.write(f"etc/systemd/system/{name}.service", unit)

    def send(self, command):
        """Begin a command in the reader's shell."""
        self._count += 1
        line = f"eval {shlex.quote(command)} >/run/output.{self._count} 2>&1 </dev/null; echo $?\n"
        os.write(self._input, line.encode())

    def result(self, seconds):
        """Wait for the command. Return its exit status, which is None if it has not ended, and its output."""
        waiting = select.poll()
        waiting.register(self._statuses, select.POLLIN)
        status = os.read(self._statuses, 4096).strip() if waiting.poll(seconds * 1000) else b""
        output = (self.root / f"run/output.{self._count}").read_text(errors="replace")
        return int(status) if status.isdigit() else None, output

    def logs(self):
        """Return the end of the log of each service."""
        return "".join(
            f"--- {path.stem} on {self.name}\n"
            + "".join(f"{line[:400]}\n" for line in path.read_text(errors="replace").splitlines()[-20:])
            for path in sorted(self.root.glob("var/log/*.journal"))
        )
