"""The machine's file system, as the log and the member use it."""

import os
from pathlib import Path

import pytest

from kvorum.storage.wal.disk import OsDisk


def test_new_directories_survive_a_power_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A directory's name is durable only after a sync of the directory above it."""
    synced: list[str] = []
    fsync = os.fsync

    def record(handle: int) -> None:
        synced.append(os.readlink(f"/proc/self/fd/{handle}"))
        fsync(handle)

    monkeypatch.setattr(os, "fsync", record)
    monkeypatch.setattr("fcntl.fcntl", lambda handle, _full_sync: record(handle))  # on macOS
    OsDisk().make_dirs(str(tmp_path / "data" / "member"))
    assert synced == [str(tmp_path), str(tmp_path / "data")]
