"""etcdctl and kvorumctl print the same for a Kvorum member."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from kvorum.errors import ERR_NO_LEADER
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.ctl.client import Client as ToolClient
from kvorum.tools.ctl.commands import check
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.settings import Settings
from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.tools.ctl.conftest import Run
from tests.tools.ctl.test_like_etcdctl import etcdctl

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    """A Kvorum member."""
    folder: Path = tmp_path_factory.mktemp("kvorum")
    with Member(process.kvorum(), folder / "x.etcd") as running:
        yield running


def test_a_lock_ends_with_its_lease(member: Member) -> None:
    tool = Path(sys.executable).with_name("kvorumctl")
    command = [str(tool), "--endpoints", member.endpoint, "lock", "--ttl=3", "held"]
    with (
        Client(member.endpoint) as client,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as holder,
    ):
        assert holder.stdout is not None
        assert holder.stdout.readline().startswith(b"held/")
        (lease,) = client.leases()
        client.revoke(lease)
        try:
            _, said = holder.communicate(timeout=30)
        finally:
            holder.kill()
        assert (holder.returncode, b"session expired" in said) == (1, True)


def test_a_stream_of_a_closed_client_fails_like_a_call(member: Member) -> None:
    """A thread of the command may send a request after the command has ended."""
    with ToolClient(Settings(endpoints=(member.endpoint,))) as client:
        stream = client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(), pb.LeaseKeepAliveResponse)
    with pytest.raises(CallError, match="the client was closed"):
        stream.send(pb.LeaseKeepAliveRequest())


@pytest.mark.slow
def test_a_backup_without_standard_streams(member: Member, tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    data_dir = str(tmp_path / "x.etcd")
    for name, *words in (
        ("kvorumctl", "--endpoints", member.endpoint, "snapshot", "save", backup),
        ("kvorumutl", "snapshot", "restore", backup, "--data-dir", data_dir),
        ("kvorumutl", "verify", data_dir),
    ):
        tool = str(Path(sys.executable).with_name(name))
        command = ["sh", "-c", 'exec "$0" "$@" <&- >&- 2>&-', tool, *words]
        assert subprocess.run(command, check=False).returncode == 0


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_member_that_hangs_is_passed_over(
    scheme: str, member: Member, kvorumctl: Run, tmp_path: Path
) -> None:
    flags = ["--auto-tls"] if scheme == "https" else []
    with Member(process.kvorum(), tmp_path / "d", flags=flags, client_scheme=scheme) as hanging:
        hanging.pause()
        endpoints = f"{hanging.url},{member.url}"
        assert kvorumctl("--endpoints", endpoints, "put", "a", "1").stdout == b"OK\n"
        hanging.resume()


def test_members_do_not_reject_a_client_with_a_certificate(kvorumctl: Run, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    own = authority.issue("server")
    flags = [f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}"]
    client = authority.ctl_flags(authority.issue("client"))
    with Member(process.kvorum(), tmp_path / "d", flags=flags, client_scheme="https") as member:
        endpoints = f"{member.url},https://localhost:{member.client_port}"
        assert kvorumctl("--endpoints", endpoints, *client, "put", "a", "1").stdout == b"OK\n"
        member.stop()
        assert not [line for line in member.log_lines if "rejected connection" in line]


def test_a_watch_does_not_hurry_a_member_without_a_leader() -> None:
    refused_at = []

    def refuse(requests: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        refused_at.append(time.monotonic())
        context.abort(grpc.StatusCode.UNAVAILABLE, ERR_NO_LEADER.message)
        yield b""

    methods = {"Watch": grpc.stream_stream_rpc_method_handler(refuse)}
    handler = grpc.method_handlers_generic_handler("etcdserverpb.Watch", methods)
    server = grpc.server(ThreadPoolExecutor(1), (handler,))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    tool = Path(sys.executable).with_name("kvorumctl")
    with subprocess.Popen([tool, "--endpoints", f"127.0.0.1:{port}", "watch", "a"]) as watch:
        wait_until(lambda: len(refused_at) > 3)
        watch.kill()
    server.stop(None)
    assert refused_at[3] - refused_at[0] > 0.5


def test_both_tools_see_the_same(member: Member, kvorumctl: Run) -> None:
    where = ("--endpoints", member.endpoint)
    assert kvorumctl(*where, "put", "a", "1").stdout == b"OK\n"
    assert etcdctl(*where, "put", "b", "2").stdout == b"OK\n"
    assert (
        kvorumctl(*where, "txn", stdin=b'mod("a") > "0"\n\ndel a\nput c 3\n\n\n').stdout
        == b"SUCCESS\n\n1\n\nOK\n"
    )
    for words in (
        ["get", "", "--prefix", "-w", "json"],
        ["get", "", "--prefix", "--stream", "-w", "json"],
        ["get", "a", "--stream", "--order=DESCEND"],
        ["get", "a", "--rev=2"],
        ["get", "a", "--rev=99"],
        ["put", "", "x"],
        ["member", "list"],
        ["member", "list", "-w", "json"],
        ["member", "list", "-w", "json", "--hex"],
        ["downgrade", "validate", "3.6"],
        ["downgrade", "validate", "3.6.0", "-w", "json"],
        ["downgrade", "validate", "3.1"],
        ["downgrade", "enable", "3.1"],
        ["downgrade", "cancel"],
        ["endpoint", "status", "-w", "fields"],
        ["endpoint", "status", "-w", "table"],
        ["endpoint", "hashkv", "-w", "fields"],
        ["compaction", "2"],
        ["get", "a", "--rev=1"],
        ["compaction", "2"],
    ):
        theirs, ours = etcdctl(*where, *words), kvorumctl(*where, *words)
        if words[0] == "compaction":  # the second compaction is refused
            assert (ours.stdout + theirs.stdout).count(b"compacted revision 2") <= 1
            continue
        assert ours == theirs, words
    assert kvorumctl(*where, "endpoint", "health").status == etcdctl(*where, "endpoint", "health").status == 0


def test_a_downgrade(member: Member, kvorumctl: Run) -> None:
    where = ("--endpoints", member.endpoint)
    done = kvorumctl(*where, "downgrade", "enable", "3.6")
    assert done.stdout == b"Downgrade enable success, cluster version 3.7\n"
    with Client(member.endpoint) as client:
        wait_until(lambda: client.status().storageVersion == "3.6.0", "the downgrade")
    status = (*where, "endpoint", "status")
    # The size of the database may change until the last entry is committed to it.
    wait_until(lambda: kvorumctl(*status) == etcdctl(*status), "the same status from both programs")
    assert kvorumctl(*status).stdout.endswith(b", 3.6.0, true\n")
    assert kvorumctl(*where, "downgrade", "cancel").status == 0


def test_check_perf(member: Member, kvorumctl: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "PERF_SECONDS", 1)
    words = ("--endpoints", member.endpoint, "check", "perf", "--auto-compact", "--auto-defrag")
    lines = kvorumctl(*words).stdout.decode().splitlines()
    assert lines[2:4] == [f'Defragmenting "{member.endpoint}"', f'Defragmented "{member.endpoint}"']
    assert re.match(r"(PASS: Throughput is|FAIL: Throughput too low:) [1-9]\d* writes/s", lines[4])
    assert len(lines) == 8
    with Client(member.endpoint) as client:
        assert client.range(b"/etcdctl-check-perf/", b"/etcdctl-check-perf0").count == 0


def test_check_datascale(member: Member, kvorumctl: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(check.LOADS, "s", check.Load(clients=10, writes_per_second=0, pairs=100))
    done = kvorumctl("--endpoints", member.endpoint, "check", "datascale")
    assert done.status == 0
    assert done.stdout.startswith(b"Start data scale check for work load [100 key-value pairs, 1024 bytes")
    assert re.search(rb"\nPASS: Approximate system memory used : -?[0-9.]+ MB.\n$", done.stdout)


def test_check_datascale_can_skip_the_verification(tmp_path, kvorumctl, monkeypatch) -> None:
    monkeypatch.setitem(check.LOADS, "s", check.Load(clients=1, writes_per_second=0, pairs=1))
    with Member(process.kvorum(), tmp_path / "data", flags=["--auto-tls"], client_scheme="https") as member:
        done = kvorumctl("--endpoints", member.url, "--insecure-skip-tls-verify", "check", "datascale")
    assert b"PASS: Approximate system memory" in done.stdout


def test_completion(kvorumctl: Run) -> None:
    """The scripts for other shells make the same call."""
    script = kvorumctl("completion", "bash").stdout.decode()
    typed = {
        "kvorumctl endpoint h": "hashkv health",
        "kvorumctl get --keys": "--keys-only",
        "kvorumctl -w j": "json",
    }
    for line in typed:
        words = line.split()
        script += f"\nCOMP_WORDS=({line}); COMP_CWORD={len(words) - 1}; _kvorumctl; echo ${{COMPREPLY[@]}}"
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-c", script], env={"PATH": path}, capture_output=True, text=True, check=True
    )
    assert done.stdout.splitlines() == list(typed.values())
    assert all(
        b"__complete" in kvorumctl("completion", shell).stdout for shell in ("zsh", "fish", "powershell")
    )
    assert kvorumctl("completion", "csh").error == [
        'Error: invalid argument "csh" for "kvorumctl completion"'
    ]


def test_export_import_history_and_diff(member: Member, kvorumctl: Run) -> None:
    where = ("--endpoints", member.endpoint)
    with Client(member.endpoint) as client:
        client.put(b"e/1", b"old")
        start = client.compact(client.put(b"e/1", b"x\xff").header.revision, physical=True).header.revision
        client.put(b"e/2", b"")
        client.put(b"e/1", b"new")
        client.delete(b"e/2")
        client.put(b"e/3", b"3")
        exported = kvorumctl(*where, "export", "e/", f"--rev={start + 1}").stdout
        assert exported.count(b"\n") == 2
        changes = [
            f'{start}\tput\t"e/1"\t"x\\xff"',
            f'{start + 1}\tput\t"e/2"\t""',
            f'{start + 2}\tput\t"e/1"\t"new"',
            f'{start + 3}\tdelete\t"e/2"',
            f'{start + 4}\tput\t"e/3"\t"3"',
        ]
        assert kvorumctl(*where, "history", "e/", "--prefix").stdout.decode().splitlines() == changes
        assert kvorumctl(*where, "history", "e/2").stdout.decode().splitlines() == [changes[1], changes[3]]
        differences = kvorumctl(*where, "diff", "e/", f"--rev={start + 1}").stdout
        assert differences == b'changed\t"e/1"\ndeleted\t"e/2"\ncreated\t"e/3"\n'
        client.delete(b"e/", b"e0")
        assert kvorumctl(*where, "import", stdin=exported).stdout == b"imported keys: 2\n"
        assert (client.get(b"e/1"), client.get(b"e/2")) == (b"x\xff", b"")
        keys_only = kvorumctl(*where, "import", stdin=b'{"key":"ZS8x","version":1}\n')
        assert (keys_only.status, client.get(b"e/1")) == (3, b"x\xff")
    broken = kvorumctl(*where, "import", stdin=b'{"key":"x"}\n')
    assert (broken.status, broken.error[0].partition(": ")[2][:19]) == (3, "line 1 does not say")
