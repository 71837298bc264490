"""A member on real file systems that run out of space. Only root may mount them."""

import os
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import grpc
import pytest

from kvorum.runtime.system.disk_space import disk_space, stored_bytes
from tests.proxy.support import ask
from tests.support import peers, process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.faults.test_disk import MEBIBYTE, Acknowledged, fatal_line, refusal

pytestmark = pytest.mark.slow


def run(*command):
    subprocess.run([peers.program(command[0]), *map(str, command[1:])], check=True, capture_output=True)


@pytest.fixture
def mount():
    if os.geteuid():
        peers.leave_out("no permission to mount a file system")
    with ExitStack() as mounts:

        def mounted(folder, *arguments):
            folder.mkdir()
            run("mount", *arguments, folder)
            mounts.callback(run, "umount", "--lazy", folder)
            return folder

        yield mounted


def fill(folder: Path, spare: int = 0) -> Path:
    """Use up a file system, except for ``spare`` bytes."""
    neighbour = folder / "neighbour"
    with neighbour.open("wb", buffering=0) as file:
        with suppress(OSError):
            while file.write(bytes(MEBIBYTE)):
                pass
        file.truncate(file.tell() - spare)
    return neighbour


def write_until_it_ends(member: Member, acknowledged: Acknowledged) -> None:
    with Client(member.endpoint, wait_for_ready=False) as client, suppress(grpc.RpcError):
        for number in range(2000):
            key = b"large%d" % number
            acknowledged.revisions[key] = client.put(key, b"x" * 60_000).header.revision
    assert member.wait_exit() == 1


@pytest.mark.parametrize("kind", [("ramfs",), ("tmpfs", "-o", "size=0")], ids=["ramfs", "tmpfs"])
def test_a_file_system_that_reports_no_size_refuses_nothing(tmp_path, mount, kind):
    disk = mount(tmp_path / "disk", "-t", *kind, "none")
    assert not os.statvfs(disk).f_bavail
    with Member(process.kvorum(), disk / "data") as member:
        ctl = Etcdctl(member.endpoint)
        ctl.run("defrag")
        ctl.run("snapshot", "save", str(tmp_path / "backup"))


@pytest.mark.parametrize("reserved_percent", [0, 30])
def test_the_free_space_is_what_root_can_write(tmp_path, mount, reserved_percent):
    image = tmp_path / "image"
    run("truncate", "--size=64M", image)
    run("mkfs.ext4", "-b", "4096", "-m", reserved_percent, image)
    assert stored_bytes(image) < 32 * MEBIBYTE, "the image is sparse"
    disk = mount(tmp_path / "disk", "-o", "loop", image)
    free = disk_space(disk).free
    assert fill(disk).stat().st_size == pytest.approx(free, abs=MEBIBYTE)


def test_a_full_disk_is_named(tmp_path, mount):
    """The disk takes a part of a commit, which LMDB reports as an I/O error."""
    disk = mount(tmp_path / "disk", "-t", "tmpfs", "-o", "size=150M", "tmpfs")
    acknowledged = Acknowledged()
    with Member(process.kvorum(), disk / "data", flags=(f"--wal-dir={tmp_path / 'wal'}",)) as member:
        neighbour = fill(disk, spare=50_000)
        write_until_it_ends(member, acknowledged)
        assert "No space left on device" in fatal_line(member)["error"]
        neighbour.unlink()
        acknowledged.check(member.start())


def test_a_nearly_full_disk_and_a_failed_backup_are_reported(tmp_path, mount):
    disk = mount(tmp_path / "disk", "-t", "tmpfs", "-o", "size=150M", "tmpfs")
    with Member(process.kvorum(), disk / "data") as member:
        ctl = Etcdctl(member.endpoint)
        ctl.run("put", "k", "x" * 100_000)
        wait_until(
            lambda: b'kvorum_problem{kind="disk-space"} 0' in ask(f"{member.url}/metrics")[1], "a check"
        )
        neighbour = fill(disk, spare=50_000)
        assert "No space left" in ctl.run("snapshot", "save", str(tmp_path / "backup"), check=False).stderr
        assert "No space left" in str(member.wait_log("failed to send a database snapshot to a client"))
        assert "less than 16 MB is free" in str(member.wait_log("disk is nearly full"))
        neighbour.unlink()
        member.wait_log("a problem has ended")


@pytest.mark.parametrize("failing", ["log", "database"])
def test_writes_after_a_failed_sync_survive_a_reboot(tmp_path, mount, failing):
    """The volume is thinly provisioned: ext4 accepts each write, and the sync finds the pool full."""
    pool = mount(tmp_path / "pool", "-t", "tmpfs", "-o", "size=201M", "tmpfs")
    image = pool / "image"
    run("truncate", "--size=200M", image)
    run("mkfs.ext4", "-b", "4096", "-N", "256", "-J", "size=4", "-E", "nodiscard,lazy_itable_init=0", image)
    disk = mount(tmp_path / "disk", "-o", "loop", image)
    data, wal = (tmp_path, disk) if failing == "log" else (disk, tmp_path)
    acknowledged = Acknowledged()
    with Member(process.kvorum(), data / "data", flags=(f"--wal-dir={wal / 'wal'}",)) as member:
        acknowledged.write(member, 3, prefix=b"before")
        run("sync", "--file-system", disk)
        unback_unused_blocks(image)
        neighbour = fill(pool)
        write_until_it_ends(member, acknowledged)
        assert ("database" in fatal_line(member)["error"].split(":")[0]) == (failing == "database")
        neighbour.unlink()
        acknowledged.write(member.start(), 3, prefix=b"after")
        member.stop()
        run("umount", disk)
        run("mount", "-o", "loop", image, disk)
        acknowledged.check(member.start())
        assert b"after2" in acknowledged.revisions
        with Client(member.endpoint) as client:
            assert all(kv.value == b"x" * 60_000 for kv in client.range(b"large", b"largf").kvs)


def unback_unused_blocks(image: Path) -> None:
    """Give the pool back the blocks that hold only zeros, but let it keep those of ext4's journal."""
    listed = subprocess.check_output([peers.program("debugfs"), "-R", "blocks <8>", image])
    journal = [int(block) for block in listed.split()]
    run("fallocate", "--dig-holes", image)
    run("fallocate", f"--length={MEBIBYTE // 8}", image)
    run("fallocate", f"--offset={journal[0] * 4096}", f"--length={len(journal) * 4096}", image)


def test_a_volume_that_is_not_mounted_is_no_damage_but_an_empty_one_is(tmp_path, mount):
    volume = mount(tmp_path / "volume", "-t", "tmpfs", "-o", "size=150M", "tmpfs")
    with Member(process.kvorum(), tmp_path / "data", flags=(f"--wal-dir={volume}",)) as member:
        member.stop()
        run("umount", volume)
        try:
            assert "check --wal-dir and that its volume is mounted" in refusal(member)
        finally:
            run("mount", "-t", "tmpfs", "tmpfs", volume)
        assert "is missing; in a cluster, start the member with --auto-repair" in refusal(member)
