"""Directories that are replaced under a running member, and volumes that are missing at a start."""

import asyncio
import re
import shutil
import signal
import subprocess
import urllib.error
import urllib.request

import grpc
import pytest

from kvorum.embed import LoopMember
from tests.diagnosis.advice import at, paste, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support import peers, process
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, REPAIR, copy_of, mount, read, started, wait_replaced
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long

PROBLEM = "was replaced while the member ran"
SUMMARY = "The member's directory was replaced while it ran"
WAITS = "waits until its own directory is back"
SNAPSHOTS = ("--snapshot-count=20", "--snapshot-catchup-entries=1", "--max-snapshots=1", "--max-wals=1")


def state_of(folder):
    """Return a value that changes if a file below a folder is written, created or deleted."""
    return {path.relative_to(folder): path.stat().st_mtime_ns for path in (folder, *folder.rglob("*"))}


class Replaced:
    """Puts a copy in the place of a folder of a running member, so that all names are the same."""

    def __init__(self, member, folder=None):
        self.path = folder or member.data_dir
        member.pause()
        self.own = self.path.rename(self.path.with_name(f"{member.name}-own"))
        subprocess.run(["cp", "-a", self.own, self.path], check=True)
        self._before = state_of(self.path)
        member.resume()

    def undo(self):
        assert state_of(self.path) == self._before, "the member has changed the other files"
        shutil.rmtree(self.path)
        self.own.rename(self.path)


def write_until_refused(cluster, member, value=b"newer"):
    """Return the last key that the member has acknowledged."""
    with cluster.fresh_client(member, 20) as client:
        for number in range(1000):
            try:
                client.put(b"key%d" % number, value)
            except grpc.RpcError:
                return b"key%d" % (number - 1)
    raise AssertionError("the member still serves")


def probe(member, path):
    try:
        with urllib.request.urlopen(member.url + path, timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def findings(doctor, *members):
    report = doctor("--endpoints=" + ",".join(member.endpoint for member in members))
    return {finding["check"]: finding for finding in report["findings"]}


def test_a_member_serves_from_its_open_files_and_leaves_the_others_alone(form, doctor, kvorumctl, tmp_path):
    cluster, _ = started(form, 1)
    (member,) = cluster.members
    replaced = Replaced(member)
    assert f"are now in {replaced.own}" in member.wait_log('"problem":"directory"')
    cluster.client(member).put(b"later", b"write")
    for command in (["defrag"], ["scrub"], ["snapshot", "save", str(tmp_path / "backup")]):
        done = kvorumctl(f"--endpoints={member.endpoint}", *command)
        assert done.status, command
        assert PROBLEM in f"{done.stdout} {done.error}"
    found = findings(doctor, member)
    assert found["directory"]["level"] == "action"
    assert "damage" not in found
    assert member.stop() == -signal.SIGTERM
    replaced.undo()
    assert read(cluster, member.start(), b"later") == b"write"


def test_a_member_that_cannot_continue_waits_for_its_own_directory(form, doctor):
    cluster, _ = started(form, 1, (*REPAIR, *SNAPSHOTS))
    (member,) = cluster.members
    replaced = Replaced(member)
    key = write_until_refused(cluster, member)
    member.wait_log(WAITS)
    assert probe(member, "/livez")[0] == 200
    assert probe(member, "/readyz") == (503, f"{SUMMARY} (problem directory)\n")
    assert 'kvorum_problem{kind="directory"} 1' in probe(member, "/metrics")[1]
    assert re.search(r"open files have revision \d+ and [1-9]", member.wait_log('"problem":"directory"'))
    assert set(findings(doctor, member)) == {"quorum", "directory"}
    replaced.undo()
    assert read(cluster, member, key) == b"newer"
    assert "Traceback" not in member.log_tail(1000)


@pytest.mark.slow
@pytest.mark.parametrize("flags", [FAST, REPAIR], ids=["manual", "self-repair"])
@pytest.mark.parametrize("kept", ["open files", "files on the path"])
def test_no_write_is_lost_if_the_volumes_arrive_after_an_empty_start(form, doctor, tmp_path, flags, kept):
    cluster, _ = started(form, 3, flags)
    members = cluster.members
    for member in members:
        member.kill()
    volumes = [member.data_dir.rename(tmp_path / f"{member.name}-volume") for member in members]
    cluster.restart_all()
    for key in (b"first", b"second"):  # the empty cluster gets the higher revision, and more keys
        cluster.client(members[0]).put(key, b"write")
    for member, volume in zip(members, volumes, strict=True):
        member.data_dir.rename(tmp_path / f"{member.name}-open")
        volume.rename(member.data_dir)
    sides = "The open files have revision 3 and 2 keys. The files on the path have revision 2 and 1 key."
    advice = wait_finding(lambda: doctor(at(members[0])), "directory", sides)["advice"]
    assert advice.index("First back up both") < advice.index("To continue with")
    paste([f"kvorumctl {at(members[0])} export >open.jsonl"], directory=tmp_path)
    copies = [copy_of(member) for member in members]

    if kept == "open files":
        assert "move away whatever is on the path, and move them back" in advice
        for member in members:
            mount(member, tmp_path / f"{member.name}-open")
        wait_until(lambda: "directory" not in findings(doctor, *members), "the problem ends")
    for member in members:
        member.stop()
    cluster.restart_all()
    if kept == "open files":  # the other side's write must be in its backup
        assert "account" in paste([f"kvorumutl dump wal {copies[0]}"])
    else:
        paste([f"kvorumctl {at(members[0])} import <open.jsonl"], directory=tmp_path)
        assert {read(cluster, member, b"account") for member in members} == {b"amount=1000"}
    assert {read(cluster, member, key) for member in members for key in (b"first", b"second")} == {b"write"}


@pytest.mark.slow
def test_files_that_cannot_be_read_are_not_taken_for_empty(form, tmp_path):
    cluster, _ = started(form, 1)
    (member,) = cluster.members
    (tmp_path / "volume/member/snap").mkdir(parents=True)
    (tmp_path / "volume/member/snap/db").write_bytes(b"damaged" * 10_000)
    mount(member, tmp_path / "volume")
    assert "First back up both" in member.wait_log("that the member cannot read")


def test_files_that_are_replaced_one_by_one_are_reported(form):
    cluster, _ = started(form, 1)
    (member,) = cluster.members
    for segment in list(member.data_dir.glob("member/wal/*.wal")):
        shutil.copy(segment, member.data_dir / "incoming").rename(segment)
    assert "were deleted" in member.wait_log(PROBLEM)


def test_no_segment_is_created_in_a_wal_dir_that_was_replaced(form, tmp_path):
    cluster, _ = started(form, 1, (*REPAIR, f"--wal-dir={tmp_path / 'log'}"))
    (member,) = cluster.members
    replaced, value = Replaced(member, tmp_path / "log"), bytes(1 << 20)
    key = write_until_refused(cluster, member, value)
    member.wait_log(WAITS)
    assert member.stop() == -signal.SIGTERM
    replaced.undo()
    assert read(cluster, member.start(), key) == value


def test_without_self_repair_the_member_also_waits_before_it_writes_a_snapshot(form):
    cluster, _ = started(form, 1, (*FAST, *SNAPSHOTS))
    (member,) = cluster.members
    replaced = Replaced(member)
    key = write_until_refused(cluster, member)
    member.wait_log(WAITS)
    replaced.undo()
    assert read(cluster, member, key) == b"newer"


@pytest.mark.slow
def test_the_snapshot_of_the_leader_is_refused_until_the_directory_is_back(form):
    cluster, _ = started(form, 3, (*FAST, *SNAPSHOTS))
    *others, member = cluster.members
    member.stop()
    cluster.wait_leader()
    for _ in range(60):
        cluster.client(others[0]).put(b"later", b"write")
    for other in others:
        other.stop()
    member.start(wait=False).wait_log("starting etcd server")
    replaced = Replaced(member)
    for other in others:
        other.start(wait=False)
    assert PROBLEM in member.wait_log("failed to save incoming database snapshot")
    replaced.undo()
    assert read(cluster, member, b"later") == b"write"


def test_the_advice_tells_a_mount_from_an_unmount(form):
    peers.container()
    cluster, _ = started(form, 1)
    (member,) = cluster.members
    member.stop()
    volume = copy_of(member)
    bind = f'mount --bind {volume} {member.data_dir} && exec "$0" "$@"'
    member.program = process.Program(
        "kvorum", ("unshare", "--mount", "sh", "-c", bind, *member.program.command)
    )
    member.start()
    (empty := volume.with_name("empty")).mkdir()

    def change_mounts(*command, is_replaced):
        subprocess.run(
            ["nsenter", "--mount", f"--target={member.pid}", *command, member.data_dir], check=True
        )
        gauge = f'kvorum_problem{{kind="directory"}} {is_replaced:d}'
        wait_until(lambda: gauge in probe(member, "/metrics")[1], gauge)
        cluster.client(member).put(b"later", b"write")

    before = state_of(member.data_dir), state_of(empty)
    change_mounts("mount", "--bind", empty, is_replaced=True)
    member.wait_log("unmount the volume that covers them. Do not restart")
    change_mounts("umount", "--lazy", is_replaced=False)
    change_mounts("umount", "--lazy", is_replaced=True)
    member.wait_log("mount their volume again")
    change_mounts("mount", "--bind", volume, is_replaced=False)
    assert (state_of(member.data_dir), state_of(empty)) == before


def test_doctor_mentions_a_missing_volume_which_the_member_uses_only_after_a_restart(form, doctor):
    cluster, before = started(form)
    assert "repaired" not in findings(doctor, *cluster.members)
    member = cluster.members[2]
    member.stop()
    volume = member.data_dir.rename(member.data_dir.with_name("volume"))
    between = wait_replaced(cluster, member.start(), before)
    finding = findings(doctor, *cluster.members)["repaired"]
    assert f"in place of {before[member.name]:x}" in finding["evidence"]
    assert "A missing mount looks like a lost disk" in finding["advice"]
    assert "kvorum_recent_repairs 0" in probe(member, "/metrics")[1]

    untouched = state_of(volume)
    mount(member, volume)
    member.wait_log(PROBLEM)
    assert cluster.client(member).put(b"later", b"write").header.member_id == between[member.name]
    member.stop()
    assert state_of(member.data_dir) == untouched
    wait_replaced(cluster, member.start(), between)
    assert read(cluster, member, b"later") == b"write"


def test_a_member_in_the_loop_of_a_program_waits_until_its_link_is_restored(form, tmp_path):
    cluster = form(1, (*REPAIR, *SNAPSHOTS))
    (inner,) = cluster.members
    inner.stop()
    given = [flag[2:].partition("=") for flag in inner.command() if flag.startswith("--")]
    flags = {name: value or "true" for name, _, value in given if name not in ("name", "data-dir")}
    link = tmp_path / "link"

    def link_to(name):
        (tmp_path / name).mkdir(exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(name)

    async def scenario():
        link_to("own")
        failures = []
        async with LoopMember(flags, data_dir=link, name=inner.name, on_failure=failures.append) as member:
            link_to("other")
            key = await asyncio.to_thread(write_until_refused, cluster, inner)
            await asyncio.to_thread(wait_until, lambda: PROBLEM in member.waiting_for, "the member waits")
            link_to("own")
            assert await asyncio.to_thread(read, cluster, inner, key) == b"newer"
        assert not failures
        assert not list((tmp_path / "other").iterdir())

    asyncio.run(scenario())
