"""The tools on a directory that has the files of self-repair."""

import shutil

import pytest

from kvorum.storage import layout

pytestmark = pytest.mark.long

SMALL_FILES = (layout.IDENTITY_FILE, layout.PEERS_FILE, layout.RETIRED_FILE)


@pytest.fixture
def repaired(stopped):
    """A directory with all small files, and a copy whose database is empty."""
    for name in SMALL_FILES:
        (stopped.root / "member" / name).write_text("a record\n")
    former = stopped.root / layout.SET_ASIDE / "1"
    shutil.copytree(stopped.root / "member", former / "member", ignore=shutil.ignore_patterns("wal"))
    (former / "member" / "snap" / "db").write_bytes(b"")
    return stopped


def test_verify_checks_only_the_member_and_mentions_its_retirement(repaired, kvorumutl):
    done = kvorumutl("verify", repaired.root)
    assert (done.status, done.stdout[:11]) == (0, "all is well")
    assert "has given up these files" in done.stderr
    assert kvorumutl("verify", repaired.root / layout.SET_ASIDE / "1").status == 1
    shutil.rmtree(repaired.root / "member")
    assert "is a former data directory" in kvorumutl("verify", repaired.root).stderr


@pytest.mark.parametrize(
    "command",
    [
        "backup --data-dir={root} --backup-dir={out}",
        "backup --data-dir={root} --backup-dir={out} --peer-urls=http://localhost:2380",
        "repair {root} --out={out}",
        "convert --to-etcd --data-dir={root} --out={out}",
        "snapshot restore {root}/member/snap/db --skip-hash-check --data-dir={out}",
    ],
)
def test_a_new_directory_has_none_of_these_files(repaired, kvorumutl, tmp_path, command):
    out = tmp_path / "out"
    if command.startswith("repair"):  # it writes nothing for intact files
        min(repaired.snap.glob("*.snap")).write_bytes(b"damaged")
    words = [word.format(root=repaired.root, out=out) for word in command.split()]
    if not command.startswith("repair") and "--peer-urls" not in command:
        assert "has given up these files" in kvorumutl(*words).stderr
        (repaired.root / "member" / layout.RETIRED_FILE).unlink()
    done = kvorumutl(*words)
    assert done.status == 0, done.stderr
    names = {path.name for path in out.rglob("*")}
    assert "db" in names
    assert names.isdisjoint((*SMALL_FILES, layout.SET_ASIDE))
