"""A ``.snap`` file whose snapshot a crash kept out of the log must not be used later."""

from pathlib import Path

import pytest

from kvorum.config.sources import load
from kvorum.member.start.bootstrap import Bootstrap, OpenedFiles
from kvorum.raft.types import ConfState, Entry, HardState, Snapshot, SnapshotMetadata
from kvorum.storage.wal.record import WalSnapshot
from tests.support.logs import silent_log

pytestmark = pytest.mark.long

VOTERS = ConfState((1, 2, 3))


def start(data_dir: Path) -> OpenedFiles:
    config = load([f"--data-dir={data_dir}"], {}, silent_log(), default_host=lambda: "")
    return Bootstrap(config, silent_log(), clock=lambda: 0.0).open()


def test_a_snapshot_that_a_crash_kept_out_of_the_log_is_not_used_later(tmp_path: Path) -> None:
    """Its database is gone. The member's own database may be older than it at the next crash."""
    member = start(tmp_path)
    member.wal.flush(member.wal.prepare(HardState(1, 0, 1), [Entry(1, 1)]))
    member.snapshotter.save(Snapshot(metadata=SnapshotMetadata(VOTERS, 3, 1)))
    member.wal.save_snapshot(WalSnapshot(3, 1, VOTERS))  # the crash tore the hard state off
    member.close()

    member = start(tmp_path)
    assert (member.snapshot_index, member.raft.commit) == (0, 1)
    member.wal.flush(member.wal.prepare(HardState(1, 0, 4), [Entry(1, index) for index in (2, 3, 4)]))
    member.close()

    member = start(tmp_path)
    assert (member.snapshot_index, member.raft.commit) == (0, 4)
    member.close()
