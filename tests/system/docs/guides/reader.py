"""Follows a guide from top to bottom, as the package's docstring describes."""

import compileall
import re
import shlex
import time
from functools import cache
from pathlib import Path

from tests.support import peers
from tests.system.deploy.machines import Network
from tests.system.docs.guides.hosts import Host
from tests.system.docs.guides.programs import INSTALLERS
from tests.system.docs.pages import ELLIPSIS, ROOT, Block, blocks, commands, documents, matches, page

COMMAND_SECONDS = 180.0
RETRY_SECONDS = 120.0
_COMMENT = re.compile(r"^ *<!-- (given|file|append|run|until|let|retry)\b\s*(.*?)\s*-->", re.M | re.DOTALL)
ON_DEBIAN = tuple(f"docs/operating/{name}.md" for name in ("load-balancers", "migrate"))
"""These guides depend on the files and units of Debian's packages, so only ``make test-deb`` runs them."""
_THREE = ("host1", "host2", "host3")
_MINIO_UNIT = """[Service]
Environment=MINIO_ROOT_USER=kvorum MINIO_ROOT_PASSWORD=only-for-tests HOME=/srv
Environment=MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on
ExecStart={} server --quiet --address :9000 /srv/minio
"""
_S3 = "AWS_ENDPOINT_URL=http://host4:9000 AWS_ACCESS_KEY_ID=kvorum AWS_SECRET_ACCESS_KEY=only-for-tests"
_FLAGS = {
    "--command-timeout": "ETCDCTL_COMMAND_TIMEOUT",
    "--dial-timeout": "ETCDCTL_DIAL_TIMEOUT",
}


def guides():
    """Return the names of the documents that have a ``given`` comment, and that ``follow`` can run."""
    found = (name for name in documents() if "given" in dict(_COMMENT.findall(page(name))))
    return [name for name in found if name not in ON_DEBIAN]


@cache
def _cache_bytecode():
    """Compile the source here, because the hosts cannot write to it."""
    compileall.compile_dir(ROOT / "src", quiet=1)


def follow(name: str, text: str, directory: Path) -> None:
    """Run a guide. Raises AssertionError at the first step that does not do what the page says."""
    _cache_bytecode()
    with Network(directory, all_users=True) as network:
        (directory / "backup").mkdir()
        network.run("mount", "-t", "tmpfs", "nfs", directory / "backup")
        hosts = {name: Host(network, name) for name in (*_THREE, "host4")}
        for host in () if "<!-- given bare hosts -->" in text else hosts.values():
            for unit in ROOT.glob("deploy/systemd/*.service"):
                host.install(unit.stem, unit.read_text())
            (host.root / "etc/kvorum").mkdir()
        follow_on(hosts, name, text)


def follow_on(hosts, name, text, patience=1):
    """Run a guide on these hosts, which are given by name. ``patience`` multiplies the time limits."""
    steps = [(block.line, block) for block in blocks(text)]
    steps += [(text.count("\n", 0, found.start()) + 1, found) for found in _COMMENT.finditer(text)]
    reader = _Reader(hosts, patience)
    try:
        for reader.line, step in sorted(steps, key=lambda step: step[0]):
            if isinstance(step, Block):
                reader.read_block(step)
            else:
                reader.read_comment(step[1], step[2])
        assert reader.pending is None, f"no block follows {reader.pending}"
    except AssertionError as error:
        logs = "".join(host.logs() for host in hosts.values())
        raise AssertionError(f"{name}:{reader.line}: {error}\n{logs}") from None


class _Reader:
    def __init__(self, hosts, patience):
        self.hosts = hosts
        self._patience = patience
        self.line = 0
        self.pending = None  # a comment that applies to the next block
        self._words = {}
        self._tool = "kvorumctl"
        self._export("ETCDCTL_COMMAND_TIMEOUT=20s ETCDCTL_DIAL_TIMEOUT=20s")

    def read_block(self, block):
        (verb, rest), self.pending = self.pending or ("", ""), None
        if verb in ("file", "append"):
            where, path = rest.split()
            for host in self._named(where):
                host.write(path, self._filled(block.text), "w" if verb == "file" else "a")
        elif block.language == "console":
            for command in commands(block):
                self.line = command.line
                self._run(command.hosts, command.text, self._filled(command.output), retry=verb == "retry")
        else:
            assert not verb, "retry applies to a console block"

    def read_comment(self, verb, rest):
        where, _, command = rest.partition(":")
        if verb == "given":
            self._given(*shlex.split(rest))
        elif verb in ("run", "until"):
            self._run(where, command.strip(), retry=verb == "until")
        elif verb == "let":
            word, where = where.split()
            self._words.pop(word, None)
            self._words[word] = self._run(where, command.strip(), retry=True, needs_output=True).strip()
        else:
            assert self.pending is None, f"no block follows {self.pending}"
            self.pending = verb, rest

    def _given(self, what, *settings):
        if what in ("cluster", "member"):
            self._start(_THREE[: 3 if what == "cluster" else 1], settings)
        elif what == "minio":
            self.hosts["host4"].install("minio", _MINIO_UNIT.format(peers.program(peers.MINIO)))
            self._run("host4", "mkdir -p /srv/minio/backups && systemctl start minio")
            self._run("host4", "curl -sf http://host4:9000/minio/health/cluster", retry=True)
            self._export(_S3)
            for host in self.hosts.values():
                host.write("/run/default.env", _S3.replace(" ", "\n") + "\n", "a")
        elif what == "guide":
            follow_on(self.hosts, settings[0], page(settings[0]))
        elif (what, *settings) == ("load", "balancers"):
            self._run("host4", "apt-get install -y nginx haproxy")
        elif install := INSTALLERS.get(" ".join((what, *settings))):
            for host in self.hosts.values():
                install(host)
        elif what == "etcdctl":
            self._tool = what
        else:
            assert (what, *settings) in (("hosts",), ("bare", "hosts")), f"unknown: given {what}"

    def _start(self, names, settings):
        for name in names:
            lines = (
                "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379",
                "ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380",
                f"ETCD_ADVERTISE_CLIENT_URLS=http://{name}:2379",
                f"ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{name}:2380",
                "ETCD_INITIAL_CLUSTER=" + ",".join(f"{one}=http://{one}:2380" for one in names),
                *settings,
            )
            self.hosts[name].write("/etc/kvorum/kvorum.env", "".join(f"{line}\n" for line in lines))
        self._run(",".join(names), "systemctl enable --now kvorum")
        self._export("ETCDCTL_ENDPOINTS=" + ",".join(f"http://{name}:2379" for name in names))

    def _export(self, variables):
        self._run(",".join(self.hosts), f"export {variables}")

    def _named(self, where):
        names = _THREE if where == "all" else where.split(",")
        assert set(names) <= set(self.hosts), f"unknown host: {where}"
        return [self.hosts[name] for name in names]

    def _filled(self, text):
        for word, value in self._words.items():
            text = re.sub(rf"\b{re.escape(word)}\b", value.replace("\\", r"\\"), text)
        return text

    def _run(self, where, command, expected=ELLIPSIS, *, retry=False, needs_output=False):
        """Run a command on some hosts at once, and return what the last one printed."""
        command = typed = self._filled(command).replace("kvorumctl ", f"{self._tool} ")
        if shadowed := [name for flag, name in _FLAGS.items() if flag in command]:
            typed = f"(unset {' '.join(shadowed)}\n{command}\n)"  # the tools refuse to be given both
        may_fail = bool(expected.replace(ELLIPSIS, "").strip())
        hosts, deadline, pause = self._named(where), time.monotonic() + RETRY_SECONDS * self._patience, 0.25
        while True:
            for host in hosts:
                host.send(typed)
            wrong = {}
            for host in hosts:
                status, output = host.result(COMMAND_SECONDS * self._patience)
                said = f"[{host.name}]# {command}\n--- expected\n{expected}\n--- actual"
                assert status is not None, f"{said}, and the command hangs or has ended the shell\n{output}"
                if (
                    (status and not may_fail)
                    or not matches(expected, output)
                    or (needs_output and not output)
                ):
                    wrong[host] = f"{said}, with exit status {status}\n{output}"
            if not wrong:
                return output
            if not retry or time.monotonic() > deadline:
                raise AssertionError("\n".join(wrong.values()))
            time.sleep(pause)  # each attempt starts a program, so ever fewer are made
            hosts, pause = list(wrong), min(2 * pause, 2.0)
