"""What the scripts of real deployments do with etcdctl. No refusal may stop them."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum import client as python
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import Member, clean_environment
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

BIN = Path(sys.executable).parent


@pytest.fixture
def shell(tmp_path):
    """Return a function that runs a script, for which ``etcdctl`` is a link and ``etcdutl`` a copy."""
    (tmp_path / "etcdctl").symlink_to(BIN / "kvorumctl")
    shutil.copy(BIN / "kvorumutl", tmp_path / "etcdutl")

    def run(script, *members, status=0):
        endpoints = ",".join(member.url for member in members)
        path = f"{tmp_path}:{BIN}:{os.environ['PATH']}"
        env = clean_environment({"PATH": path, "ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": endpoints})
        command = ["bash", "-eo", "pipefail", "-c", script]
        done = subprocess.run(
            command, env=env, cwd=tmp_path, input="", capture_output=True, text=True, timeout=120, check=False
        )
        assert status in (None, done.returncode), done.stderr
        return done

    return run


@pytest.fixture
def as_etcdctl(kvorumctl, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/usr/local/bin/etcdctl"])
    return kvorumctl


@pytest.mark.slow
def test_kubespray_recovers_a_lost_quorum(shell, tmp_path):
    with forming(tmp_path, [process.kvorum()] * 3) as cluster:
        everyone = survivor, second, third = cluster.members
        shell("etcdctl put colour green", survivor)
        second.kill()
        third.kill()
        health = shell("etcdctl endpoint health --command-timeout=1s", *everyone, status=1)
        assert (health.stdout.count("is healthy"), health.stderr.count("is unhealthy")) == (0, 3)
        assert "add --allow-stale" in shell("kvorumctl snapshot save saved.db", survivor, status=5).stderr
        assert "Warning: cannot confirm" in shell("etcdctl snapshot save saved.db", survivor).stderr

        survivor.stop()
        shutil.rmtree(survivor.data_dir)
        survivor.initial_cluster = f"{survivor.name}={survivor.peer_url}"
        shell(
            f"etcdutl snapshot restore saved.db --name {survivor.name} --data-dir {survivor.data_dir}"
            f" --initial-cluster {survivor.initial_cluster} --initial-cluster-token new"
            f" --initial-advertise-peer-urls {survivor.peer_url}"
        )
        survivor.start()

        def join(member):
            add = f"etcdctl member add {member.name} --peer-urls={member.peer_url}"
            printed = wait_until(lambda: shell(add, *everyone, status=None).stdout or None)  # as in its role
            member.initial_cluster = printed.split('ETCD_INITIAL_CLUSTER="')[1].split('"')[0]
            member.initial_cluster_state = "existing"
            shutil.rmtree(member.data_dir)
            member.start()

        join(second)
        join(third)
        third.kill()  # with a quorum, it removes the broken member by its name
        rows = [line.split(", ") for line in shell("etcdctl member list", *everyone).stdout.splitlines()]
        remove = f"etcdctl member remove {next(row[0] for row in rows if row[2] == third.name)}"
        wait_until(lambda: shell(remove, *everyone, status=None).returncode == 0)
        shell("etcdctl endpoint --cluster status && etcdctl endpoint --cluster health", *everyone)
        assert shell("etcdctl get colour --print-value-only", second).stdout == "green\n"


def test_bitnami_finds_its_cluster_and_enables_authentication(start_member, kvorumctl):
    """It takes a failure of ``endpoint status`` for "no cluster", and logs in before root exists."""
    member = start_member(process.kvorum(), flags=["--bcrypt-cost=4"])
    root = "--user root:secret"
    for words in (
        f"member add next --learner --peer-urls=http://127.0.0.1:{free_port()} {root}",
        f"endpoint status --cluster {root}",
        "user add root --interactive=false",
        "user grant-role root root",
        "auth enable",
        f"endpoint status --cluster {root}",
        f"endpoint health {root}",
    ):
        done = kvorumctl(*words.split(), f"--endpoints={member.endpoint}", stdin=b"secret\n")
        assert done.status == 0, (words, done)


def test_cilium_prepares_users_for_certificates(kvorum, as_etcdctl):
    for words in (
        ["user", "add", "root", "--no-password"],
        ["user", "grant-role", "root", "root"],
        ["--interactive=false", "user", "add", "remote"],
        ["role", "add", "remote"],
        ["role", "grant-permission", "remote", "--from-key", "read", ""],
        ["user", "grant-role", "remote", "remote"],
        ["auth", "enable"],
    ):
        done = as_etcdctl(f"--endpoints={kvorum.endpoint}", *words, stdin=b"random\n")
        assert done.status == 0, (words, done)


def test_an_empty_prefix_means_all_keys_for_etcdctl(kvorum, as_etcdctl):
    where = f"--endpoints={kvorum.endpoint}"
    assert as_etcdctl(where, "put", "a", "1").status == as_etcdctl(where, "role", "add", "all").status == 0
    assert as_etcdctl(where, "role", "grant-permission", "all", "readwrite", "", "--prefix").status == 0
    assert b"<open ended>" in as_etcdctl(where, "role", "get", "all").stdout
    assert as_etcdctl(where, "del", "", "--prefix").stdout == b"1\n"
    assert as_etcdctl(where, "txn", stdin=b'\ndel "" --prefix\n\n\n').status == 0
    assert as_etcdctl(where, "put", "a", "Main", "office").status == 128


def test_a_backup_job_with_tls_uses_pipes_and_learns_why_it_fails(shell, kvorumctl, tmp_path):
    (tmp_path / "other").mkdir()
    authority, other = Authority(tmp_path), Authority(tmp_path / "other")
    own, job = authority.issue("own"), authority.issue("job")
    flags = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}")
    with Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member:
        piped = f"kvorumctl --cacert /dev/stdin --cert <(cat {job.cert}) --key key"
        for command, check in (
            ("endpoint health --cluster", "grep 'is healthy'"),
            ("snapshot save /dev/stdout", "kvorumutl snapshot status -"),
            ("snapshot save /dev/fd/3 3>&1", "kvorumutl snapshot status -"),
            ("export --output /dev/fd/3 3>&1", "grep count"),
        ):
            key = f"rm -f key; mkfifo key; timeout 60 cp {job.key} key &"
            shell(f"{key} cat {authority.path} | {piped} {command} | {check}", member)

        down = f"https://127.0.0.1:{free_port()}"
        for url, ca, cause in ((member.url, other, "certificate"), (down, authority, "refused")):
            where = (f"--endpoints={url}", f"--cacert={ca.path}", f"--cert={job.cert}", f"--key={job.key}")
            done = kvorumctl(*where, "--command-timeout=1s", "snapshot", "save", str(tmp_path / "saved"))
            assert (done.status, cause in done.error[0], "stale" in done.error[0]) == (5, True, False)
            tls = python.Tls(ca.path, job.cert, job.key)
            with (
                python.Client(url, tls=tls, timeout=1) as client,
                pytest.raises(python.EtcdError, match=cause),
            ):
                list(client.maintenance.snapshot())
