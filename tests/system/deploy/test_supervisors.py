"""The rows of docs/operating/supervisors.md: what a server that is process 1 shows to its supervisors."""

import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support import peers
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Member, clean_environment, kvorum
from tests.support.waiting import wait_until
from tests.system.deploy.files import DEPLOY
from tests.system.deploy.test_deploy import unit
from tests.system.repair.support import JOIN, REPAIR, flip
from tests.system.repair.test_operator import get

pytestmark = pytest.mark.long

BIN = Path(sys.executable).parent
UNIT = unit("kvorum.service")


class Supervised(ExitStack):
    """Process 1 of a namespace, with the sockets of systemd and of the image's health check."""

    def __init__(self, command, variables):
        super().__init__()
        unshare = peers.program("unshare"), "--map-root-user", "--pid", "--fork", "--kill-child"
        if subprocess.run([*unshare, "true"], capture_output=True).returncode:
            peers.leave_out("no private namespaces")
        name = f"kvorum-test-{free_port()}"
        self._systemd, self._told = self.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)), ""
        self._systemd.bind(f"\0{name}")
        self._env = clean_environment({"NOTIFY_SOCKET": f"@{name}", "KVORUM_HEALTH_SOCKET": name} | variables)
        self._process = self.enter_context(subprocess.Popen([*unshare, *command], env=self._env))
        self.callback(self._process.kill)
        self.metrics = variables.get("ETCD_LISTEN_METRICS_URLS")

    def has_told(self, text):
        while select.select([self._systemd], [], [], 0)[0]:
            self._told += self._systemd.recv(4096).decode()
        return text in self._told

    def is_healthy(self):
        check = [sys.executable, "-IS", DEPLOY / "healthcheck"]
        return subprocess.run(check, env=self._env, timeout=60).returncode == 0

    def probes(self):
        try:
            return [get(self.metrics + path)[0] for path in ("/livez", "/readyz")]
        except OSError:
            return None

    def wait_serving(self):
        wait_until(lambda: self.has_told("READY=1") and self.is_healthy(), "a healthy server", 60)
        if self.metrics:
            wait_until(lambda: self.probes() == [200, 200], "a ready member", 60)
        return self

    def wait_unready(self):
        wait_until(lambda: self.probes() == [200, 503], "a live member that is not ready", 60)
        assert not self.is_healthy()
        return self

    def send(self, number=signal.SIGTERM):
        parent = self._process.pid
        os.kill(int(Path(f"/proc/{parent}/task/{parent}/children").read_text()), number)
        return self

    def status(self):
        return self._process.wait(60)


@pytest.fixture
def supervise():
    def start(server, **variables):
        if isinstance(server, Member):
            variables["ETCD_LISTEN_METRICS_URLS"] = f"http://127.0.0.1:{free_port()}"
            server = server.command()
        return stack.enter_context(Supervised(server, variables))

    with ExitStack() as stack:
        yield start


@pytest.fixture
def cluster(tmp_path):
    with closing(Cluster(tmp_path, ["--strict-reconfig-check=false"])) as cluster:
        yield cluster


def members(cluster, count, flags=()):
    """Return the members of a new cluster, not started. The first is left to the supervisor."""
    made = [cluster.make(kvorum(), flags) for _ in range(count)]
    for member in made:
        member.initial_cluster = ",".join(f"{one.name}={one.peer_url}" for one in made)
    cluster.members.extend(made[1:])
    return made


def pausing(directory, module):
    """Make the import of a module create the file "paused", and wait until it is deleted."""
    paused = directory / "paused"
    (directory / f"{module}.py").write_text(
        f"import os, time\nopen('{paused}', 'x').close()\nwhile os.path.exists('{paused}'): time.sleep(0.01)"
    )
    return paused


@pytest.mark.parametrize(
    "command", ["kvorum", "kvorum gateway", "kvorum grpc-proxy", "kvorumctl", "kvorumutl"]
)
def test_sigterm_ends_the_imports(supervise, tmp_path, command):
    paused, (program, *words) = pausing(tmp_path, "contextlib"), command.split()
    server = supervise([BIN / program, *words, "--help"], PYTHONPATH=str(tmp_path))
    wait_until(paused.exists, "the import", 60)
    assert not server.has_told("READY=1")
    assert not server.is_healthy()
    assert server.send().status() == 143


def test_the_entry_point_keeps_a_sigterm_until_python_has_started(supervise, tmp_path):
    paused, script = pausing(tmp_path, "sitecustomize"), (DEPLOY / "entrypoint.sh").read_text()
    script = script.replace("run /usr/local/bin/etcd", "run " + str(BIN / "kvorum"))
    server = supervise(["sh", "-c", script, "kvorum", "--version"], PYTHONPATH=str(tmp_path))
    wait_until(paused.exists, "Python's start", 60)
    server.send()
    paused.unlink()
    assert server.status() == 143


def test_another_program_keeps_its_signals(supervise):
    code = "import kvorum.main, signal; assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL"
    assert supervise([sys.executable, "-c", code]).status() == 0


def test_a_member_waits_for_a_quorum_serves_loses_the_quorum_and_stops(supervise, cluster):
    first, second = members(cluster, 2)
    server = supervise(first).wait_unready()
    assert not server.has_told("READY=1")
    second.start()
    server.wait_serving()
    second.kill()
    assert server.wait_unready().send().status() == 0


def test_the_boot_does_not_wait_for_the_unit_but_the_shutdown_does():
    assert (UNIT["Unit"]["DefaultDependencies"], UNIT["Service"]["TimeoutStartSec"]) == ("no", "infinity")
    assert UNIT["Unit"]["Before"] == UNIT["Unit"]["Conflicts"] == "shutdown.target"
    assert "basic.target" in UNIT["Unit"]["After"].split()


def test_a_member_waits_to_join_until_it_is_stopped(supervise, cluster):
    server = supervise(members(cluster, 2, JOIN)[0]).wait_unready()
    wait_until(lambda: server.has_told("STATUS=The member waits to join"), "the status", 60)
    assert not server.has_told("READY=1")
    assert server.send().status() == 0


@pytest.mark.slow
def test_a_member_joins_anew_within_its_process(supervise, cluster, capfd):
    first, *others = members(cluster, 3, (*REPAIR, "--scrub-interval=1s"))
    server = supervise(first)
    for member in others:
        member.start(wait=False)
    server.wait_serving()
    cluster.client(first).put(b"account", b"amount=1000")
    flip(first)
    wait_until(lambda: "to join its cluster anew" in capfd.readouterr().err, "the repair", 90)
    wait_until(lambda: "ready to serve client" in capfd.readouterr().err, "its end", 90)
    assert server.wait_serving().send().status() == 0


@pytest.mark.slow
def test_a_learner_is_not_ready_and_a_removed_member_is_never_restarted(supervise, cluster):
    cluster.form([kvorum()])
    client, learner = cluster.client(cluster.members[0]), cluster.announce(kvorum(), learner=True)
    server = supervise(learner)
    wait_until(lambda: server.has_told("READY=1") and server.is_healthy(), "the learner", 60)
    assert server.probes() == [200, 503]
    client.member_remove(cluster.client(learner).status().header.member_id)
    assert server.status() == 0
    again = supervise(learner)
    assert again.status() == int(UNIT["Service"]["RestartPreventExitStatus"])
    assert not again.has_told("READY=1")


@pytest.mark.parametrize(
    ("flags", "failpoints", "status"),
    [(["--no-such-flag"], "", 2), (["--election-timeout=1"], "", 1), ([], "wal_before_fsync=eio", 1)],
)
def test_a_failure_is_restarted(supervise, cluster, flags, failpoints, status):
    assert supervise(cluster.make(kvorum(), flags), KVORUM_FAILPOINTS=failpoints).status() == status
    assert UNIT["Service"]["Restart"] == "on-failure"


@pytest.mark.slow
def test_the_health_check_needs_no_credentials(supervise, tmp_path):
    authority = Authority(tmp_path / "ca")
    pair = authority.issue("root")
    flags = f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"
    member = Member(kvorum(), tmp_path / "data", flags=[*flags, "--client-cert-auth"], client_scheme="https")
    server = supervise(member).wait_serving()
    ctl = BIN / "kvorumctl", f"--endpoints={member.url}", *authority.ctl_flags(pair), "--command-timeout=60s"
    subprocess.run(
        [*ctl, "--dial-timeout=60s", "auth", "enable", "--create-root", "--user=root:a"], check=True
    )
    assert server.is_healthy()
    assert server.send(signal.SIGQUIT).status() == 2


@pytest.mark.parametrize(
    "line",
    [
        "gateway start --listen-addr={own} --endpoints={down}",
        "grpc-proxy start --listen-addr={own} --advertise-client-url={own} --endpoints={down}",
        "--proxy=on --listen-client-urls=http://{own} --initial-cluster=a=http://{down} --data-dir={data}",
    ],
)
def test_a_proxy_is_ready_without_its_members(supervise, tmp_path, line):
    line = line.format(own=f"127.0.0.1:{free_port()}", down=f"127.0.0.1:{free_port()}", data=tmp_path)
    assert supervise([BIN / "kvorum", *line.split()]).wait_serving().send().status() == 0


def test_the_setgid_bit_of_a_volume_causes_no_warning(tmp_path):
    tmp_path.chmod(0o2770)
    (tmp_path / "data").mkdir(0o700)
    with Member(kvorum(), tmp_path / "data") as member:
        assert "check file permission" not in "".join(member.log_lines)
