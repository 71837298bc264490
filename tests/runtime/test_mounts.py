"""How hosts declare their mounts. ``tests/system/platforms/hosts/test_mounts.py`` mounts real ones."""

from pathlib import Path

import pytest

from kvorum.runtime.system.mounts import missing_mount

ROOT = "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
DISK = "21 20 8:17 / /my\\040disk-1 rw - ext4 /dev/sdb1 rw\n"
SANDBOX = "22 20 8:1 /my\\040disk-1 /my\\040disk-1 rw - ext4 /dev/sda1 rw\n"
AUTOMOUNT = "23 20 0:40 / /my\\040disk-1 rw - autofs systemd-1 rw\n"
FSTAB = "LABEL=data /my\\040disk-1 ext4 nofail 0 2\n"
UNIT = "systemd/system/my\\x20disk\\x2d1.mount"


@pytest.fixture
def missing(tmp_path):
    def missing(files, host="", own=None, path="/my disk-1/data"):
        tables = {"proc/1/mountinfo": host, "proc/self/mountinfo": host if own is None else own}
        for name, text in (files | {k: ROOT + v for k, v in tables.items() if v is not None}).items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        return missing_mount([Path(path)], tmp_path)

    return missing


@pytest.mark.parametrize(
    "files",
    [
        {"etc/fstab": FSTAB},
        {"etc/fstab": "# disks\r\n\r\n  LABEL=data\t/my\\040disk-1/\text4\tnoauto"},
        {f"etc/{UNIT}": ""},
        {f"run/{UNIT}".replace("/system/", "/generator/"): ""},
    ],
)
def test_a_declared_disk_is_missing_until_it_is_mounted(missing, files):
    assert missing(files).startswith("waiting until /my disk-1 is mounted, because /my disk-1/data is on it")
    assert missing(files, AUTOMOUNT)
    assert not missing(files, AUTOMOUNT + DISK)


def test_other_mounts_are_not_waited_for(missing):
    lines = f"#{FSTAB}nas:/b /mnt/backup nfs\nLABEL=b /my\\040disk ext4\n/swap none swap\nLABEL=r / ext4"
    assert not missing({"etc/fstab": lines})
    assert not missing({"etc/fstab": FSTAB}, DISK.replace("-1", "-1/data"))


def test_a_masked_unit_is_not_waited_for(missing, tmp_path):
    assert missing({f"usr/lib/{UNIT}": "", "etc/systemd/system/other.service": ""})
    (tmp_path / "etc" / UNIT).symlink_to("/dev/null")
    assert not missing({})


def test_a_dangling_link_leads_to_its_disk(missing, tmp_path):
    (tmp_path / "link").symlink_to("/my disk-1/data")
    assert missing({"etc/fstab": FSTAB}, path=tmp_path / "link/member")


@pytest.mark.parametrize("host", ["", None], ids=["usual", "hidepid"])
def test_a_mount_of_the_sandbox_is_not_the_disk(missing, host):
    assert missing({"etc/fstab": FSTAB}, host, SANDBOX)
    assert not missing({}, None if host is None else DISK, SANDBOX + DISK)


def test_a_mount_that_does_not_reach_the_sandbox_is_an_error(missing):
    with pytest.raises(OSError, match="not in the sandbox"):
        missing({"etc/fstab": FSTAB}, DISK, SANDBOX)
