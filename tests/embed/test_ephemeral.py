"""``kvorum --ephemeral``, for tests in any language."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

from kvorum.client import Client
from tests.support import process
from tests.support.process import clean_environment
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

KVORUM = process.kvorum().command[0]


@contextmanager
def started(command: Sequence[str], directory: Path) -> Iterator[tuple[subprocess.Popen[str], Any]]:
    """Run a command that starts an ephemeral member. Yield its process, and what the member printed."""
    environment = clean_environment(
        {"TMPDIR": str(directory), "ETCD_NAME": "elsewhere", "ETCD_DATA_DIR": "/"}
    )
    with subprocess.Popen(
        command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
    ) as program:
        assert program.stdout is not None
        try:
            yield program, json.loads(program.stdout.readline())
        finally:
            program.kill()


def test_a_killed_member_leaves_nothing(tmp_path: Path) -> None:
    with started([KVORUM, "--ephemeral"], tmp_path) as (program, printed):
        assert printed == {"endpoints": printed["endpoints"], "name": "default", "pid": program.pid}
        with Client(printed["endpoints"]) as client:
            client.put("a", "1")
            assert [member.client_urls for member in client.members.list()] == [tuple(printed["endpoints"])]
        assert len(list(tmp_path.iterdir())) == 1
    wait_until(lambda: not list(tmp_path.iterdir()) or None, "the data is removed")


@pytest.mark.parametrize("flag", ["--data-dir=", "--wal-dir=log"])
def test_flags_that_would_leave_data_behind_are_refused(tmp_path: Path, flag: str) -> None:
    done = subprocess.run(
        [KVORUM, "--ephemeral", flag], cwd=tmp_path, capture_output=True, text=True, timeout=30, check=False
    )
    assert (done.returncode, list(tmp_path.iterdir())) == (2, [])
    assert "temporary data" in done.stderr


def test_the_member_ends_with_its_parent(tmp_path: Path) -> None:
    """The data stays if the flags say where to keep it."""
    command = f"{KVORUM} --ephemeral --data-dir=kept & wait"
    with started(["sh", "-c", command], tmp_path) as (parent, printed):
        parent.kill()
        wait_until(lambda: not psutil.pid_exists(printed["pid"]) or None, "the member has ended")
    assert [path.name for path in tmp_path.iterdir()] == ["kept"]


def test_the_member_ends_if_its_parent_has_ended_during_its_start(tmp_path: Path) -> None:
    """The member may never have seen that parent. But the pipe for its address has no reader."""
    reader, writer = os.pipe()
    os.close(reader)
    environment = clean_environment({"TMPDIR": str(tmp_path)})
    with os.fdopen(writer) as output:
        done = subprocess.run([KVORUM, "--ephemeral"], env=environment, stdout=output, timeout=60)
    assert done.returncode == -signal.SIGTERM
    wait_until(lambda: not list(tmp_path.iterdir()) or None, "the data is removed")


def test_a_wrong_flag(tmp_path: Path) -> None:
    for flags, complaint in (
        (["--nonsense"], "flag provided but not defined: -nonsense\n"),
        (["--config-file=a"], "--ephemeral cannot be used with --config-file, which replaces all flags\n"),
    ):
        done = subprocess.run(
            [KVORUM, "--ephemeral", *flags], capture_output=True, text=True, cwd=tmp_path, check=False
        )
        assert (done.returncode, done.stderr) == (2, complaint)


def test_the_reason_for_an_invalid_configuration_is_logged(tmp_path: Path) -> None:
    command = [KVORUM, "--ephemeral", "--election-timeout=100"]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, check=False)
    assert (done.returncode, "should be at least as 5 times" in done.stderr) == (1, True)
    assert "Traceback" not in done.stderr


def test_an_etcd_member_is_taken_over_and_its_files_are_kept(tmp_path: Path) -> None:
    process.Member(process.etcd(), tmp_path / "kept").start().stop()
    before = (tmp_path / "kept/member/snap/db").read_bytes()
    with started([KVORUM, "--ephemeral", "--data-dir=kept"], tmp_path):
        assert (tmp_path / "kept/member/etcd-original/snap/db").read_bytes() == before
