"""verify finds damage, names the file and suggests a remedy."""

import json
import os
import shutil
from pathlib import Path
from typing import Final

import pytest

from kvorum.raft.types import Entry, HardState
from kvorum.storage.mvcc.revision import revision
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.recovery import recover, valid_snapshots
from tests.support import process
from tests.support.database import rewrite
from tests.support.process import Member
from tests.tools.utl.conftest import Done, Run, Stopped

pytestmark = pytest.mark.long

DATABASE: Final = Path("member", "snap", "db")


def stopped_member(root: Path) -> Path:
    """Run a new member until it has written its first entries, and return its directory."""
    with Member(process.kvorum(), root) as member:
        member.wait_log("cluster version is updated")
        member.stop()
    return root


def findings(done: Done) -> list[dict[str, str]]:
    assert done.status == 1, done
    return list(json.loads(done.stdout)["findings"])


def newest_segment(stopped: Stopped) -> Path:
    return sorted(stopped.wal.glob("*.wal"))[-1]


def test_a_sound_directory(original: Stopped, kvorumutl: Run) -> None:
    done = kvorumutl("verify", original.root)
    assert (done.status, done.stderr) == (0, "")
    assert done.stdout.startswith("all is well: ")
    verdict = json.loads(kvorumutl("verify", original.root, "-w", "json").stdout)
    assert (verdict["keys"], verdict["revision"]) == (original.keys, original.revision)
    assert verdict["findings"] == []


def test_a_flipped_bit_in_the_log(stopped: Stopped, kvorumutl: Run) -> None:
    path = newest_segment(stopped)
    data = path.read_bytes()
    at = data.index(b"value 15")
    with path.open("r+b") as file:
        file.seek(at)
        file.write(bytes([data[at] ^ 1]))
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert found["file"] == str(path)
    assert "at byte offset" in found["problem"]
    assert "kvorumutl repair" in found["remedy"]
    shown = kvorumutl("verify", stopped.root).stdout
    assert str(path) in shown
    assert "what to do: " in shown


def test_an_incomplete_last_record_is_not_damage(stopped: Stopped, kvorumutl: Run) -> None:
    path = newest_segment(stopped)
    end = len(path.read_bytes().rstrip(b"\0"))
    with path.open("r+b") as file:  # the start of a further record, in the preallocated space
        file.seek(end + -end % 8)
        file.write((64).to_bytes(8, "little") + b"\x08\x02\x10")
    done = kvorumutl("verify", stopped.root)
    assert done.status == 0
    assert "the log ends in a torn record" in done.stderr


def test_a_last_record_that_was_synced_is_not_taken_for_a_torn_one(stopped: Stopped, kvorumutl: Run) -> None:
    path = newest_segment(stopped)
    data = path.read_bytes()
    os.truncate(path, len(data.rstrip(b"\0")) - 3)
    assert "has cut a record" in findings(kvorumutl("verify", stopped.root, "-w", "json"))[0]["problem"]
    os.truncate(path, len(data))
    assert (
        "that were synced are lost" in findings(kvorumutl("verify", stopped.root, "-w", "json"))[0]["problem"]
    )


def test_no_log(stopped: Stopped, kvorumutl: Run) -> None:
    shutil.rmtree(stopped.wal)
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert found["file"] == str(stopped.wal)


def test_a_changed_record_in_the_database(stopped: Stopped, kvorumutl: Run) -> None:
    rewrite(stopped.database, b"key", revision(17, 0), None)
    found = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert {item["file"] for item in found} == {str(stopped.database)}
    assert "kvorumutl repair" in found[0]["remedy"]


def test_an_unreadable_record_in_another_table(stopped: Stopped, kvorumutl: Run) -> None:
    """The member would fail at every start."""
    rewrite(stopped.database, b"lease", bytes(8), b"\xff")
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert found["file"] == str(stopped.database)
    assert "has records that cannot be read" in found["problem"]


def test_no_database(stopped: Stopped, kvorumutl: Run) -> None:
    stopped.database.unlink()
    done = kvorumutl("verify", stopped.root)
    assert done.status == 1
    assert f"there is no database {stopped.database}" in done.stderr


def test_a_file_that_is_not_a_database(stopped: Stopped, kvorumutl: Run) -> None:
    stopped.database.write_bytes(b"x" * 65536)
    found = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert found[0]["file"] == str(stopped.database)


def test_a_broken_snapshot(stopped: Stopped, kvorumutl: Run) -> None:
    path = sorted(stopped.snap.glob("*.snap"))[-1]
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert found["file"] == str(path)
    assert "crc mismatch" in found["problem"]


def test_a_snapshot_under_another_name(stopped: Stopped, kvorumutl: Run) -> None:
    path = sorted(stopped.snap.glob("*.snap"))[-1]
    shutil.copy(path, path.with_name("00000000000000ff-00000000000000ff.snap"))
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert "another snapshot than its name says" in found["problem"]


def test_a_snapshot_with_a_marker_in_the_log_is_missing(stopped: Stopped, kvorumutl: Run) -> None:
    for path in stopped.snap.glob("*.snap"):  # the log may lack the newest one's marker
        path.unlink()
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert "but there is no such file" in found["problem"]


def test_a_database_from_another_time(stopped: Stopped, kvorumutl: Run) -> None:
    rewrite(stopped.database, b"meta", b"consistent_index", (10_000).to_bytes(8, "big"))
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert found["file"] == str(stopped.database)
    assert "its log index is 10000" in found["problem"]


def test_a_database_that_has_applied_another_entry_at_the_same_index(tmp_path: Path, kvorumutl: Run) -> None:
    root = stopped_member(tmp_path / "member")
    rewrite(root / DATABASE, b"meta", b"term", (99).to_bytes(8, "big"))
    (found,) = findings(kvorumutl("verify", root, "-w", "json"))
    assert "in term 99" in found["problem"]


def test_the_database_of_another_cluster(tmp_path: Path, kvorumutl: Run) -> None:
    root, other = (stopped_member(tmp_path / name) for name in "ab")
    os.replace(other / DATABASE, root / DATABASE)
    (found,) = findings(kvorumutl("verify", root, "-w", "json"))
    assert "another cluster" in found["problem"]


def test_the_marker_of_an_older_snapshot_may_come_last(stopped: Stopped, kvorumutl: Run) -> None:
    """A snapshot of the leader can overtake the member's own. This one lacks its file, and nothing else."""
    own = valid_snapshots(str(stopped.wal))[-1]
    log = recover(str(stopped.wal), own)
    received = WalSnapshot(1000, log.state.term, own.conf_state)
    state = HardState(received.term, log.state.vote, 1001)
    log.wal.flush(log.wal.prepare(state, [Entry(term=received.term, index=1001)], received))
    log.wal.save_snapshot(own)
    log.wal.close()
    (found,) = findings(kvorumutl("verify", stopped.root, "-w", "json"))
    assert "at index 1000, but there is no such file" in found["problem"]
