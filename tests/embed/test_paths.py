"""The directories of an embedded member, while the program changes or removes its own."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.embed import LoopMember, Member, StartError

pytestmark = pytest.mark.long


def test_temporary_data_cannot_have_a_kept_log() -> None:
    with pytest.raises(ValueError, match="wal-dir needs a data directory"):
        Member(wal_dir="log")


@pytest.mark.slow
def test_a_member_starts_after_the_first_temporary_directory_was_removed(tmp_path: Path) -> None:
    program = """
import tempfile
from kvorum.embed import Member

for _ in range(2):
    with tempfile.TemporaryDirectory(dir=".") as tempfile.tempdir, Member():
        pass
"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)


def test_a_restart_finds_relative_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    member = Member(log_outputs="logs/member.log")
    (tmp_path / "logs").mkdir()
    for _ in range(2):  # a member that was closed is like a new one
        monkeypatch.chdir(tmp_path / "logs")
        with pytest.raises(StartError, match="No such file"):
            member.start()
        monkeypatch.chdir(tmp_path)
        with member:
            monkeypatch.chdir("logs")
            member.restart()


def test_a_failed_start_names_the_log_file(tmp_path: Path) -> None:
    with pytest.raises(StartError, match=r"logs to .*member\.log"):
        Member(log_outputs=str(tmp_path / "member.log"), election_timeout=1).start()


def test_a_member_that_keeps_its_data_warns_unless_compaction_was_chosen(tmp_path, caplog) -> None:
    async def warns(member) -> bool:
        caplog.clear()
        async with member:
            return "never compacts" in caplog.text

    assert asyncio.run(warns(Member(data_dir=tmp_path / "a")))
    assert asyncio.run(warns(LoopMember(data_dir=tmp_path / "b")))
    assert not asyncio.run(warns(LoopMember()))
    for retention in ("1h", 0):
        assert not asyncio.run(
            warns(LoopMember(data_dir=tmp_path / "b", auto_compaction_retention=retention))
        )


def test_a_data_directory_that_cannot_be_reached_is_an_error_of_the_start(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="name too long") as raised, Member(data_dir=tmp_path / ("x" * 300)):
        pass
    assert "Traceback" not in str(raised.value)
