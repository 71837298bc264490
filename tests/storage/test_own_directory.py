"""A member finds its own folders, and keeps out of others that take their place."""

import errno

import pytest

from kvorum.storage import layout
from kvorum.storage.own_directory import (
    DirectoryReplacedError,
    Location,
    OwnDirectory,
    check_not_replaced,
    is_caused_by_replacement,
    is_replaced,
)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "member").mkdir()
    return tmp_path / "member"


@pytest.fixture
def own(folder):
    own = OwnDirectory(folder, is_overwritten=(folder / "overwritten").exists)
    yield own
    own.release()
    own.close()


def test_the_path_of_a_moved_folder_is_refused_until_it_returns(folder, own):
    (folder / "db").touch()
    moved = folder.rename(folder.with_name("moved"))
    # Only Linux tells where an open folder is.
    assert own.replacement() in ((folder, Location.MOVED, str(moved)), (folder, Location.UNKNOWN, ""))
    assert (is_replaced(f"{folder}.kvorum/db"), is_replaced(moved)) == (True, False)
    with pytest.raises(DirectoryReplacedError, match=f"^{folder} was replaced") as raised:
        check_not_replaced(folder / "db")
    assert raised.value.errno == errno.ESTALE
    later = RuntimeError()
    assert not is_caused_by_replacement(later)
    later.__cause__ = raised.value
    assert is_caused_by_replacement(later)
    moved.rename(folder)
    check_not_replaced(folder / "db")


@pytest.mark.parametrize("name", ["db", "0.wal"])
def test_a_deleted_folder_is_replaced_only_by_other_data(folder, own, name):
    folder.rmdir()
    folder.mkdir()
    assert own.replacement() is None
    (folder / name).touch()
    assert own.replacement() == (folder, Location.DELETED, "")
    assert str(own.replacement()).endswith("were deleted")
    own.release()
    assert not is_replaced(folder)


def test_an_open_file_is_lost_only_if_its_name_is_proven_to_be_gone(folder, own):
    path, moved = folder / "db", folder.with_name("moved")
    with path.open("w") as file:

        def is_lost():
            return own.has_lost(str(path), file.fileno())

        folder.rename(moved)
        assert not is_lost()
        (moved / "db").rename(moved / "other")
        assert is_lost()
        folder.mkdir()
        path.symlink_to(path)  # stat fails with ELOOP, which stands for any error of the disk
        assert not is_lost()
        path.unlink()
        path.symlink_to(moved / "other")
        assert not is_lost()
        path.unlink()
        path.touch()
        assert is_lost()


def test_overwritten_files_stay_replaced(folder, own):
    for change in ((folder / "overwritten").touch, (folder / "overwritten").unlink):
        change()
        assert own.replacement() == (folder, Location.DELETED, "")


def test_the_log_of_an_old_format_is_found(tmp_path):
    for suffix in ("", ".kvorum"):
        (tmp_path / f"member{suffix}").mkdir()
        assert layout.wal_folder(tmp_path, "") == tmp_path / f"member{suffix}/wal"
        assert str(layout.wal_folder(tmp_path, "/log/")) == f"/log{suffix}"
