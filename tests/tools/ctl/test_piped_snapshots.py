"""``snapshot save --stdout`` writes to a pipe, and ``snapshot restore`` and ``status`` read from one."""

import gzip
import json
import os
import shutil
import sys
import threading

import pytest

from kvorum.tools.ctl.main import main
from tests.support import process
from tests.support.client import Client
from tests.support.process import Member

pytestmark = pytest.mark.long


def test_a_backup_passes_through_pipes(kvorumctl, tmp_path):
    with Member(process.kvorum(), tmp_path / "data") as member, Client(member.endpoint) as client:
        client.put(b"colour", b"green")
        saved = kvorumctl("--endpoints", member.endpoint, "snapshot", "save", "--stdout")
    assert (saved.status, saved.error) == (0, [])
    backup, disk = saved.stdout, tmp_path / "disk"
    assert (
        json.loads(kvorumctl("snapshot", "status", "-", "-w", "json", stdin=backup).stdout)["revision"] == 2
    )

    disk.mkdir()
    note = disk / "a/b/unfinished-command"
    for data, text in [
        (b"", "stdin is empty"),
        (backup[:-32], "the backup is incomplete: stdin ends"),
        (backup[:5000], "the backup is incomplete: stdin ends after 5000 bytes"),
        (backup[:-32] + bytes(32), "expected sha256"),
        (gzip.compress(backup), "gzip -d"),
    ]:
        done = kvorumctl("snapshot", "restore", "-", "--data-dir", str(disk / "a" / "b"), stdin=data)
        assert (done.status, text in done.error[0], [*note.parent.iterdir()]) == (1, True, [note]), done
    unchecked = (
        "snapshot",
        "restore",
        "/dev/stdin",
        "--skip-hash-check",
        "--data-dir",
        str(disk / "a" / "b"),
    )
    note.unlink()
    cut = kvorumctl(*unchecked, stdin=backup[:8192])
    assert (cut.status, cut.error[0].startswith("Error: stdin"), [*note.parent.iterdir()]) == (
        1,
        True,
        [note],
    )
    shutil.rmtree(disk / "a")

    os.mkfifo(fifo := tmp_path / "fifo")
    writer = threading.Thread(target=fifo.write_bytes, args=(backup,), daemon=True)
    writer.start()
    assert kvorumctl("snapshot", "restore", str(fifo), "--data-dir", str(disk)).status == 0
    writer.join()
    assert [path.name for path in disk.iterdir()] == ["member"]
    with Member(process.kvorum(), disk) as member, Client(member.endpoint) as client:
        assert client.get(b"colour") == b"green"


@pytest.mark.parametrize(("stream", "words"), [("stdout", "save --stdout"), ("stdin", "restore -")])
def test_a_terminal_is_refused(stream, words, capsys, tmp_path):
    keyboard, screen = os.openpty()
    with open(keyboard), open(screen, "w") as terminal, pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path)
        patch.setattr(sys, stream, terminal)
        assert main(["--endpoints", f"unix://{tmp_path}/none", "snapshot", *words.split()]) != 0
    assert f"{stream} is a terminal" in capsys.readouterr().err
