"""Root gives a member's user its files, and nothing that the user's links lead to."""

import os

import pytest

from kvorum.storage.ownership import hand_over
from tests.support import peers

pytestmark = pytest.mark.long
USER = 12345


def test_links_do_not_give_the_user_other_files(tmp_path):
    if os.geteuid():
        peers.leave_out("no permission to change owners")
    home, other, disk = tmp_path / "home", tmp_path / "other", tmp_path / "disk"
    for folder in (home, home / "new", other, disk):
        folder.mkdir()
        (folder / "file").touch()
    for folder in (home, disk):
        os.chown(folder, USER, USER)
    (other / "linked").touch()
    (home / "new/hard").hardlink_to(other / "linked")
    for name, target in {"new/folder": other, "new/soft": other / "file", "disk": disk}.items():
        (home / name).symlink_to(target)
    for name in ("new", "new/folder", "new/folder/file", "new/soft", "new/hard", "disk/file"):
        hand_over(home / name, home.stat())
    assert {path.stat().st_uid for path in (other, *other.iterdir())} == {0}
    assert {path.stat().st_uid for path in (home / "new", home / "new/file", disk / "file")} == {USER}
