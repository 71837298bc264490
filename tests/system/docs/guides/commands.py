"""Stand-ins for the commands of a host that would need systemd, sshd or a compiled package.

The first argument names the command. The root directory of each host is in /run/hosts.
"""

import json
import os
import re
import shlex
import socket
import sys
import time
import zlib
from pathlib import Path

NAMES = ("systemctl", "systemd-run", "journalctl", "ssh", "scp", "apt-get")
_LONG = {"-s": "--signal", "-u": "--unit", "-n": "--lines", "-o": "--output", "-g": "--grep", "-q": "--quiet"}
_WITH_VALUE = ("--signal", "--unit", "--lines", "--output", "--grep", "--since", "-P", "-p")


def call(path, request, descriptors=()):
    """Send a request to the process 1 that listens at a path. Return the connection."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    connection.connect(path)
    socket.send_fds(connection, [json.dumps(request).encode()], descriptors)
    return connection


def _finish(connection):
    status, said = json.loads(connection.recv(1 << 17))
    sys.stdout.write(said)
    return status


def _parse(arguments, known):
    flags, words, rest = {}, [], iter(arguments)
    for word in rest:
        if not word.startswith("-"):
            words.append(word)
            continue
        name, _, value = word.partition("=")
        name = _LONG.get(name, name)
        if name not in (*known, "--no-pager", "--quiet"):
            sys.exit(f"The stand-in has no flag {name}.")
        flags[name] = next(rest) if name in _WITH_VALUE and not value else value
    return flags, words


def _root(host):
    name = re.sub(r"^10\.0\.0\.", "host", host.removeprefix("root@"))
    if not re.fullmatch("host[1-4]", name):
        sys.exit(f"ssh: Could not resolve hostname {name}: Name or service not known")
    return f"/run/hosts/{name}"


def systemd_run(arguments):
    """Run a command as a service with the properties of ``-p``, and wait for its end."""
    properties = []
    while arguments[0].startswith("-"):
        if (flag := arguments.pop(0)) == "-p":
            properties.append(arguments.pop(0))
        elif flag not in ("--pipe", "--collect"):
            sys.exit(f"The stand-in has no flag {flag}.")
    lines = [*properties, f"ExecStart={shlex.join(arguments)}"]
    return _finish(call("/run/init", {"unit": "\n".join(lines)}, (0, 1, 2)))


def systemctl(arguments):
    flags, (verb, *units) = _parse(arguments, ("--now", "--no-block", "--signal", "-P", "-p"))
    names = [unit.removesuffix(".service") for unit in units]
    return _finish(call("/run/init", {"verb": verb, "units": names, "flags": flags}))


def journalctl(arguments):
    """Print a unit's log. ``--since`` has no effect, and each line is shown with the present time."""
    flags, _ = _parse(arguments, _WITH_VALUE)
    unit = flags["--unit"].removesuffix(".service")
    lines = Path(f"/var/log/{unit}.journal").read_text().splitlines()
    lines = [line for line in lines if re.search(flags.get("--grep", ""), line)]
    for line in lines[-int(flags.get("--lines", 0)) :]:
        source = "systemd[1]" if line.startswith(f"{unit}.service: ") else f"{unit}[100]"
        prefix = f"{time.strftime('%b %d %T')} {socket.gethostname()} {source}: "
        sys.stdout.write(f"{'' if flags.get('--output') == 'cat' else prefix}{line}\n")
    return 0 if lines else 1


def ssh(arguments):
    host, *words = arguments
    return _finish(call(f"{_root(host)}/run/init", {"shell": " ".join(words)}, (0, 1, 2)))


def scp(arguments):
    words = []
    for word in arguments:
        host, colon, path = word.partition(":")
        if colon:
            path = os.path.join("/root", path.removeprefix("~").removeprefix("/") if "~" in path else path)
            matched = sorted(Path(_root(host)).glob(path[1:])) if "*" in path else ()
            words += map(str, matched or [_root(host) + path])
        elif word != "-q":
            words.append("--preserve=mode,timestamps" if word == "-p" else word)
    os.execvp("cp", ["cp", *words])


def apt_get(arguments):
    """Add the user, units and directories of Kvorum's package. Without root, the only ID available is 0."""
    _, (verb, package) = _parse(arguments, ("-y",))
    if verb != "install" or "/" not in package or not Path(package).is_file():
        sys.exit(f"The stand-in cannot {verb} {package}.")
    has_ids = Path("/proc/self/uid_map").read_text().split()[2] != "1"
    add_user(Path("/"), "kvorum", has_ids)
    for unit in Path.home().glob("kvorum/deploy/systemd/*"):
        Path("/etc/systemd/system", unit.name).write_text(unit.read_text())
    os.execvp("install", ["install", "-d", "-m750", "-gkvorum", "/etc/kvorum", "/etc/kvorum/tls"])


def add_user(root, name, has_ids):
    number = 100 + zlib.crc32(name.encode()) % 900 if has_ids else 0
    with (root / "etc/passwd").open("a") as users, (root / "etc/group").open("a") as groups:
        users.write(f"{name}:x:{number}:{number}::/home/{name}:/bin/sh\n")
        groups.write(f"{name}:x:{number}:\n")


if __name__ == "__main__":
    import signal

    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    sys.exit(globals()[sys.argv[1].replace("-", "_")](sys.argv[2:]))
