"""A virtual machine with Debian and systemd, and root's shell on it."""

import os
import select
import shlex
import socket
import subprocess
from contextlib import ExitStack

from tests.support.waiting import wait_until
from tests.system.platforms.hosts.build import ADDRESSES, CACHE, FILES

PATIENCE_SECONDS = 900
_SHELL = "ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s bash"
_END = b"\0end "
# Without random addresses, QEMU can reuse the code that it has translated for another process.
_KERNEL = (
    "root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 no_timer_check apparmor=0 selinux=0"
    " mitigations=off nokaslr norandmaps"
)


def wait_for(look, what):
    return wait_until(look, what, PATIENCE_SECONDS, 3)


class Guest(ExitStack):
    """Has the methods that ``follow_on`` needs of a host. Its logs stay in ``directory``."""

    def __init__(self, name, disk, directory, cpus=1):
        super().__init__()
        assert "guests" in dict(socket.if_nameindex()).values(), "run these tests with make test-hosts"
        self.name, self.address = name, ADDRESSES[name]
        self._disk, self._cpus = directory / f"{name}.qcow2", cpus
        self._qemu = self._shell = None
        base = CACHE / disk / "disk"
        subprocess.run(["qemu-img", "create", "-qfqcow2", "-Fraw", "-b", base, self._disk], check=True)
        subprocess.run(["ip", "tuntap", "add", name, "mode", "tap"], check=True)
        subprocess.run(["ip", "link", "set", name, "master", "guests", "up"], check=True)
        self.callback(subprocess.run, ["ip", "link", "delete", name], check=True)
        self.callback(self.power_off)
        self.callback(self._save_logs)
        self.power_on()

    def power_on(self):
        mac = f"52:54:00:00:00:{int(self.address.split('.')[-1]):02x}"
        self._qemu = subprocess.Popen([
            "qemu-system-x86_64", "-nodefaults", "-display", "none", "-accel", "tcg", "-cpu", "Westmere",
            "-smp", str(self._cpus), "-m", f"{2 * self._cpus}G", "-device", "virtio-rng-pci",
            "-kernel", CACHE / "guest/vmlinuz", "-initrd", CACHE / "guest/initrd.img",
            "-append", f"{_KERNEL} systemd.hostname={self.name}", "-drive", f"file={self._disk},if=virtio",
            "-nic", f"tap,ifname={self.name},script=no,downscript=no,model=virtio-net-pci,mac={mac}",
            "-serial", f"file:{self._disk.with_suffix('.console')}",
        ], stdin=subprocess.DEVNULL)  # fmt: skip

    def power_off(self):
        """Kill QEMU, which loses all that the guest has not written to its disk."""
        for process in filter(None, (self._qemu, self._shell)):
            with process:
                process.kill()
        self._qemu = self._shell = None

    def reboot(self):
        self.send("systemctl poweroff")
        self._qemu.wait(PATIENCE_SECONDS)
        self.power_off()
        self.power_on()

    def _ssh(self, command):
        settings, key = FILES / "etc/ssh/ssh_config.d/guests.conf", CACHE / "guest/root/.ssh/id_ed25519"
        return ["ssh", "-F", settings, "-i", key, f"root@{self.address}", command]

    def _has_booted(self):
        assert self._qemu.poll() is None, "QEMU has ended"
        return subprocess.run(self._ssh("true"), input=b"", capture_output=True).returncode == 0

    def send(self, command):
        """Begin a command in the shell, which keeps its variables until the next boot."""
        if self._shell is None:
            wait_for(self._has_booted, f"the boot of {self.name}")
            self._shell = subprocess.Popen(self._ssh(_SHELL), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._shell.stdin.write(
            f"eval {shlex.quote(command)} 2>&1 </dev/null; printf '\\0end %3d' $?\n".encode()
        )
        self._shell.stdin.flush()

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
        status, output = self.result(PATIENCE_SECONDS)
        assert status == 0, f"[{self.name}]# {command}\n{output}"
        return output.strip()

    def until(self, command):
        """Retry a command until it succeeds."""
        wait_for(lambda: self.run(f"({command}) >/dev/null 2>&1; echo $?") == "0", command)

    def write(self, name, text, mode="w"):
        redirection = ">>" if mode == "a" else ">"
        self.run(f"mkdir -p {os.path.dirname(name)} && printf %s {shlex.quote(text)} {redirection}{name}")

    def logs(self):
        return f"--- the log of {self.name} is {self._disk.with_suffix('.log')}\n"

    def _save_logs(self):
        if self._shell is not None:
            with self._disk.with_suffix(".log").open("w") as log:
                command = self._ssh("journalctl; tail -n +1 /var/log/pods/*/*/*")
                subprocess.run(command, input=b"", stdout=log, stderr=log, timeout=PATIENCE_SECONDS)
