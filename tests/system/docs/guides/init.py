"""Process 1 of a host: a stand-in for systemd and sshd, which ``commands.py`` calls through /run/init.

It ends when its standard input does, and the kernel then kills the host's other processes. Of a unit's
sandbox it enforces ``User``, ``AmbientCapabilities``, ``UMask`` and ``ProtectSystem=strict``.
"""

import json
import os
import pwd
import re
import shlex
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

UNITS = Path("/etc/systemd/system")
WANTED = UNITS / "multi-user.target.wants"
HOST = socket.gethostname()
LOGIN = {name: os.environ[name] for name in ("PATH", "HOME", "LANG")}
_LISTS = ("Environment", "EnvironmentFile", "ExecStart", "ReadWritePaths")
_CLEAN_EXITS = (0, -signal.SIGHUP, -signal.SIGINT, -signal.SIGTERM, -signal.SIGPIPE)


class RefusedError(Exception):
    """systemctl fails with this message."""


def read_unit(name):
    """Return the settings of a unit with its drop-ins. Those that may be repeated are lists."""
    paths = (UNITS / f"{name}.service", *sorted(UNITS.glob(f"{name}.service.d/*.conf")))
    return settings_of(path.read_text().replace("\\\n", " ").replace("%H", HOST) for path in paths)


def settings_of(texts):
    settings = {key: [] for key in _LISTS}
    for text in texts:
        for key, value in re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE):
            if key in _LISTS:
                settings[key] = [*settings[key], value] if value else []
            else:
                settings[key] = value
    return settings


def environment_of(settings):
    """Return a service's variables. As in systemd, a file overrides ``Environment``."""
    found = dict(word.split("=", 1) for line in settings["Environment"] for word in shlex.split(line))
    for name in ("/run/default.env", *settings["EnvironmentFile"]):
        path = Path(name.removeprefix("-"))
        if path.exists() or not name.startswith("-"):
            text = path.read_text().replace("\\\n", "")
            pairs = re.findall(r"""^[ \t]*(\w+)=(["']?)(.*?)\2[ \t]*$""", text, re.MULTILINE)
            read = {key: value for key, _, value in pairs}
            found = read | found if name == "/run/default.env" else found | read
    return {"PATH": LOGIN["PATH"], "LANG": LOGIN["LANG"]} | found


def command_of(settings, environment):
    """Create the state directory, and return the command that starts a service in its sandbox."""
    user = pwd.getpwnam(settings.get("User", "root"))
    writable = [
        "/tmp",
        "/var/tmp",
        *(path.lstrip("-") for path in " ".join(settings["ReadWritePaths"]).split()),
    ]
    if "StateDirectory" in settings:
        state = Path("/var/lib", settings["StateDirectory"])
        state.mkdir(exist_ok=True)
        state.chmod(int(settings.get("StateDirectoryMode", "755"), 8))
        if state.stat().st_uid != user.pw_uid:  # systemd, too, looks only at the top
            subprocess.run(["chown", "-R", f"{user.pw_uid}:{user.pw_gid}", state], check=True)
        writable.append(str(state))
    script = [f"umask {settings.get('UMask', '022')}"]
    if settings.get("ProtectSystem") == "strict":
        script += [f"mount --rbind {path} {path}" for path in writable if Path(path).exists()]
        script.append("mount -o remount,bind,ro /")
    (line,) = settings["ExecStart"]
    line = line.replace("/usr/bin/kvorum", "/opt/kvorum/bin/kvorum")  # /usr is that of this machine
    words = [re.sub(r"\$\{(\w+)\}", lambda m: environment.get(m[1], ""), word) for word in shlex.split(line)]
    if user.pw_uid:
        for name in settings.get("AmbientCapabilities", "").lower().replace("cap_", "+").split():
            words = [f"--inh-caps={name}", f"--ambient-caps={name}", *words]
        words = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", *words]
    return ["unshare", "--mount", "sh", "-ec", "; ".join([*script, 'exec "$@"']), "sh", *words]


class Service:
    """A unit, and the thread that runs its process again and again. ``changed`` guards all fields."""

    def __init__(self, name):
        self.name, self.settings = name, read_unit(name)
        self.state, self.pid, self.exits = "inactive", 0, 0
        self.changed = threading.Condition()
        self._wanted = self._supervised = False
        self._log = Path(f"/var/log/{name}.journal")

    def start(self, wait):
        with self.changed:
            exits = self.exits
            if not self._supervised:
                self._wanted = self._supervised = True
                self.state = "activating"
                threading.Thread(target=self._supervise, daemon=True).start()
            self.changed.wait_for(lambda: not wait or self.state == "active" or self.exits > exits)
            if wait and self.state != "active":
                raise RefusedError(
                    f"Job for {self.name}.service failed because the control process exited with error"
                    f' code.\nSee "systemctl status {self.name}.service" and'
                    f' "journalctl -xeu {self.name}.service"'
                    " for details."
                )

    def stop(self):
        with self.changed:
            self._wanted = False
            self.changed.notify_all()
            self.kill(signal.SIGTERM)
            self.kill(signal.SIGCONT)
            if not self.changed.wait_for(lambda: not self._supervised, self._seconds("TimeoutStopSec", "90")):
                self.kill(signal.SIGKILL)
                self.changed.wait_for(lambda: not self._supervised)

    def kill(self, number):
        if self.pid:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, number)

    def _seconds(self, key, default):
        return float(self.settings.get(key, default).removesuffix("s"))

    def _note(self, text):
        with self._log.open("a") as log:
            log.write(f"{self.name}.service: {text}\n")

    def _supervise(self):
        with self.changed:
            while self._wanted:
                try:
                    failed = self._run()
                except (OSError, KeyError, ValueError) as error:
                    self._note(f"Failed to start: {error!r}")
                    failed = True
                self.exits += 1
                restart = self.settings.get("Restart")
                self._wanted &= restart == "always" or (failed and restart == "on-failure")
                self.state = "activating" if self._wanted else "failed" if failed else "inactive"
                self.changed.notify_all()
                if self._wanted and self.changed.wait_for(
                    lambda: not self._wanted, self._seconds("RestartSec", "0.1")
                ):
                    self.state = "inactive"
            self._supervised, self.exits = False, self.exits + 1
            self.changed.notify_all()

    def _run(self):
        """Run the process once, without the lock while it lives. Return whether it failed."""
        address = f"notify-{self.name}-{time.monotonic_ns()}"
        environment = environment_of(self.settings) | {"NOTIFY_SOCKET": f"@{address}"}
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices, self._log.open("a") as log:
            notices.bind(f"\0{address}")
            process = subprocess.Popen(
                command_of(self.settings, environment),
                env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
            )  # fmt: skip
            self.pid = process.pid
            if self.settings.get("Type") != "notify":
                self.state = "active"
                self.changed.notify_all()
            listener = threading.Thread(target=self._await_readiness, args=(notices,), daemon=True)
            listener.start()
            self.changed.release()
            status = process.wait()
            notices.shutdown(socket.SHUT_RD)
            listener.join()
            self.changed.acquire()
        self.kill(signal.SIGKILL)  # its children
        self.pid = 0
        how = f"exited, status={status}" if status >= 0 else f"killed, status={-status}"
        self._note(f"Main process exited, code={how}" if status else "Deactivated successfully.")
        return status not in _CLEAN_EXITS or (self._wanted and self.state != "active")

    def _await_readiness(self, notices):
        while notice := notices.recv(4096):
            if b"READY=1" in notice.split():
                with self.changed:
                    self.state = "active"
                    self.changed.notify_all()


SERVICES = {}


def properties_of(service):
    """Return what ``systemctl show`` prints of the properties that Kvorum's tools ask for."""
    settings, (line,) = service.settings, service.settings["ExecStart"]
    files = (f"{name.removeprefix('-')} (ignore_errors=yes)" for name in settings["EnvironmentFile"])
    return (
        f"ExecStart={{ path={line.split()[0]} ; argv[]={line} ; ignore_errors=no ; pid=0 }}\n"
        f"Environment={' '.join(settings['Environment'])}\n"
        + "".join(f"EnvironmentFiles={file}\n" for file in files)
        + f"WorkingDirectory=\nUser={settings.get('User', '')}\n"
        + f"LoadState=loaded\nActiveState={service.state}\n"
    )


def systemctl(verb, name, flags):
    """Do what the verb says to one unit. Return the exit status and the output."""
    unit, link = UNITS / f"{name}.service", WANTED / f"{name}.service"
    if not unit.exists():
        raise RefusedError(f"Failed to {verb} {name}.service: Unit {name}.service not found.")
    service, said = SERVICES.setdefault(name, Service(name)), ""
    if verb == "show" and flags == {"-P": "Environment"}:
        return 0, " ".join(service.settings["Environment"]) + "\n"
    if verb == "show":
        return 0, properties_of(service)
    if verb == "enable" and not link.is_symlink():
        link.symlink_to(unit)
        said = "" if "--quiet" in flags else f"Created symlink {link} → {unit}.\n"
    if verb == "disable" and link.is_symlink():
        link.unlink()
        said = f'Removed "{link}".\n'
    if verb in ("enable", "disable"):
        if "--now" not in flags:
            return 0, said
        verb = "start" if verb == "enable" else "stop"
    if verb in ("is-active", "status"):
        state = service.state
        if verb == "status":
            detail = {"active": "running", "inactive": "dead", "failed": "Result: exit-code"}
            state = (
                f"● {name}.service - {service.settings.get('Description', name)}\n"
                f"     Loaded: loaded ({unit})\n"
                f"     Active: {state} ({detail.get(state, 'start' if service.pid else 'auto-restart')})\n"
                f"   Main PID: {service.pid}"
            )
        return 0 if service.state == "active" else 3, "" if "--quiet" in flags else f"{state}\n"
    if verb not in ("start", "stop", "restart", "kill", "reset-failed"):
        raise RefusedError(f"The stand-in for systemctl has no command {verb}.")
    if verb == "kill":
        which = flags.get("--signal", "TERM").removeprefix("SIG")
        service.kill(int(which) if which.isdigit() else signal.Signals[f"SIG{which}"])
    if verb in ("stop", "restart"):
        service.stop()
    if verb in ("start", "restart"):
        service.start(wait="--no-block" not in flags)
    return 0, said


def respond(request, descriptors):
    streams = dict(zip(("stdin", "stdout", "stderr"), descriptors, strict=False))
    if "unit" in request:
        settings = settings_of([request["unit"]])
        try:
            environment = environment_of(settings)
        except FileNotFoundError as error:
            raise RefusedError(f"Failed to load environment files: {error}") from None
        return subprocess.call(command_of(settings, environment), cwd="/", env=environment, **streams), ""
    if "shell" in request:
        return subprocess.call(["bash", "-c", request["shell"]], cwd="/root", env=LOGIN, **streams), ""
    if request["verb"] == "daemon-reload":
        for name, service in SERVICES.items():
            with suppress(FileNotFoundError):
                service.settings = read_unit(name)
        return 0, ""
    results = [systemctl(request["verb"], name, request["flags"]) for name in request["units"]]
    return max(status for status, _ in results), "".join(said for _, said in results)


def serve(connection):
    with connection:
        request, descriptors, _, _ = socket.recv_fds(connection, 1 << 17, 3)
        try:
            response = respond(json.loads(request), descriptors)
        except RefusedError as error:
            response = 1, f"{error}\n"
        finally:
            for descriptor in descriptors:
                os.close(descriptor)
        with suppress(BrokenPipeError):
            connection.send(json.dumps(response).encode())


def accept(listener):
    while True:
        threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()


def reap_orphans():
    """Continue in a child, while process 1 reaps. Patroni would wait forever for a zombie of PostgreSQL."""
    if child := os.fork():
        while os.wait()[0] != child:
            pass
        os._exit(0)


if __name__ == "__main__":
    reap_orphans()
    server = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    server.bind("/run/init")
    server.listen()
    threading.Thread(target=accept, args=(server,), daemon=True).start()
    os.write(1, b"ready\n")
    sys.stdin.read()
    os._exit(0)
