"""A member reports its state whatever its disk does, and says when it has lost the access to its files."""

import fcntl
import json
import os
import signal
from contextlib import contextmanager
from functools import partial

import pytest

from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.test_refusals import send
from tests.support import process
from tests.support.process import Member, Program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def unprivileged():
    """Return Kvorum without root's right to ignore permissions."""
    prefix = ("setpriv", "--bounding-set=-all", "--inh-caps=-all") if os.geteuid() == 0 else ()
    return Program("kvorum", (*prefix, *process.kvorum().command))


@contextmanager
def with_mode(path, mode):
    before = path.stat().st_mode
    path.chmod(mode)
    try:
        yield
    finally:
        path.chmod(before)


def test_lost_access_is_reported_until_it_is_back(tmp_path, doctor):
    data, wal = tmp_path / "m", tmp_path / "wal"
    with Member(unprivileged(), data, flags=[f"--wal-dir={wal}", "--auto-repair"]) as member:
        ask = partial(doctor, at(member))
        for path, mode in ((data, 0), (wal, 0o500), (min(wal.glob("*.wal")), 0o400)):
            with with_mode(path, mode):
                finding = wait_finding(ask, "data-access", str(path))
                assert (finding["level"], "chown -R" in finding["advice"]) == ("action", True)
                assert "internal error" not in str(ask())
                status = json.loads(send(member.client_port, "/self-repair"))
                assert "data-access" in [one["kind"] for one in status["problems"]]
            wait_until(lambda: 'kvorum_problem{kind="data-access"} 0' in send(member.client_port, "/metrics"))


@pytest.mark.parametrize("command", ["snapshot save {}/saved.db", "defrag", "scrub"])
def test_commands_that_need_the_directory_name_the_cause(tmp_path, kvorumctl, command):
    with Member(unprivileged(), tmp_path / "m") as member, with_mode(member.data_dir, 0):
        done = kvorumctl(at(member), *command.format(tmp_path).split())
        assert "permission denied" in str(done).lower()
        assert "etcdserver" in send(member.client_port)


def test_the_member_answers_while_opening_a_file_hangs(kvorum, doctor):
    """Linux makes ``open`` wait while another process has a lease on the file."""
    path = kvorum.data_dir / "set-aside" / "repairs"
    path.parent.mkdir()
    handler = signal.signal(signal.SIGIO, signal.SIG_IGN)
    try:
        with path.open("wb") as file:
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            assert "kvorum_recent_repairs 0" in send(kvorum.client_port, "/metrics")
            wait_until(lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK, "the member's open")
            wait_until(lambda: not doctor(at(kvorum))["unchecked"], "a complete report")
            # After its time limit, the kernel would have removed the lease, and this would fail.
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    finally:
        signal.signal(signal.SIGIO, handler)
