"""Pipes, devices and directories in place of a member's files: the start fails at once and names the path."""

import os
import shutil
from pathlib import Path
from typing import Final

import pytest

from kvorum.runtime.system.regular_files import check_regular, read_file
from tests.support import process
from tests.support.process import Member

pytestmark = pytest.mark.long

DATA: Final = "member/wal/0000000000000000-0000000000000000.wal", "member/snap/db", "member/lock"


@pytest.fixture(scope="module")
def stopped(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the data directory of a member that has stopped."""
    directory = tmp_path_factory.mktemp("special") / "d"
    with Member(process.kvorum(), directory) as member:
        member.stop()
    return directory


def check_refused(member: Member, pipe: Path) -> None:
    """Start a member, and check that it ends with one line that names the pipe."""
    member.start(wait=False)
    try:
        assert member.wait_exit() == 1
        last = member.log_records()[-1]
    finally:
        pipe.unlink()  # others read the files afterwards
        member.close()
    assert str(pipe) in last["error"]
    assert "stacktrace" not in last


@pytest.mark.parametrize("name", DATA)
def test_a_pipe_among_the_data_ends_the_start(name: str, stopped: Path, tmp_path: Path) -> None:
    data = tmp_path / "d"
    shutil.copytree(stopped, data)
    (data / name).unlink()
    os.mkfifo(data / name)
    check_refused(Member(process.kvorum(), data), data / name)


def test_an_error_says_what_a_path_leads_to(tmp_path: Path) -> None:
    file, device, dangling = tmp_path / "file", tmp_path / "device", tmp_path / "dangling"
    file.write_bytes(b"content")
    device.symlink_to("/dev/zero")
    dangling.symlink_to("nothing")
    check_regular(str(file))
    for path, problem, in_reading in (
        (device, "Not a regular file", "File too large"),
        (dangling, "No such", "No such"),
        (tmp_path, "Is a directory", "Is a directory"),
    ):
        with pytest.raises(OSError, match=problem):
            check_regular(str(path))
        with pytest.raises(OSError, match=in_reading):
            read_file(str(path))
