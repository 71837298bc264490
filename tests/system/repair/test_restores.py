"""By default, a backup is current and complete, and its restore uses no revision again."""

import fcntl
import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, suppress
from functools import partial
from json import JSONDecodeError
from pathlib import Path
from urllib.error import HTTPError

import pytest

from kvorum import client as library
from kvorum.state.apply.revision_skip import BUMP
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.v2_buckets import read_v2
from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.features.archive.support import wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.operating.support import ask
from tests.system.repair.support import FAST
from tests.system.repair.test_mounts import probe
from tests.tools.ctl.conftest import kvorumctl as kvorumctl
from tests.tools.utl.conftest import kvorumutl as kvorumutl
from tests.tools.utl.test_backup import etcdutl, flags_of, not_started

pytestmark = pytest.mark.long
slow = pytest.mark.slow
BUMPED = (f"--bump-revision={BUMP}", "--mark-compacted")


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """A folder with a member, its archive, and snapshots: ``empty``, and three of revision 2."""
    root = tmp_path_factory.mktemp("saved")
    flags = [f"--archive-url={(root / 'archive').as_uri()}", "--archive-max-lag=200ms", "--bcrypt-cost=4"]
    with Member(process.kvorum(), root / "data", flags=flags) as member, Client(member.endpoint) as client:
        for name, write in {
            "empty": lambda: None,
            "plain": lambda: client.put(b"key", b"value"),
            "leased": lambda: client.grant(600, 77),
            "v2": lambda: ask(member, "/v2/keys/dir/old", b"value=kept", "PUT"),
        }.items():
            write()
            Etcdctl(member.endpoint).run("snapshot", "save", str(root / name))
        client.put(b"later", b"")
        wait_archived(root / "archive", 3)
        member.stop()
    return root


@pytest.mark.parametrize(
    "way", ["snapshot", *(pytest.param(one, marks=slow) for one in ("file", "copy", "etcdutl"))]
)
def test_a_restore_keeps_the_v2_keys_and_skips_revisions(saved, tmp_path, kvorumutl, way):
    with not_started(tmp_path, process.kvorum()) as (member,):
        source = saved / "v2"
        if way == "file":
            source = tmp_path / "file"
            kvorumutl("archive", "restore", saved / "archive", "--to-revision=2", f"--snapshot-file={source}")
        if way == "copy":
            (member.data_dir / "member/snap").mkdir(parents=True)
            shutil.copy(source, member.data_dir / "member/snap/db")
            member.flags += ("--force-new-cluster",)
        elif way == "etcdutl":
            etcdutl("snapshot", "restore", str(source), *flags_of(member), *BUMPED, newest=True)
            with BboltReader(str(member.data_dir / "member/snap/db")) as reader:
                assert not read_v2(reader), "a later backup of etcd must not bring the old keys back"
        else:
            assert kvorumutl("snapshot", "restore", source, *flags_of(member)).status == 0
        with Client(member.start().endpoint) as client:
            assert client.put(b"new", b"").header.revision >= BUMP + 3
        assert json.loads(probe(member, "/v2/keys/dir/old")[1])["node"]["value"] == "kept"
        status, text = probe(member, "/v2/keys/dir/old?wait=true&waitIndex=500")
        assert (status, json.loads(text)["errorCode"]) == (400, 401)
        assert json.loads(text)["index"] > BUMP


def revision_of(member):
    with Client(member.endpoint) as client:
        return client.range(b"key").header.revision


def takes_v2_write(member):
    with suppress(HTTPError):
        return ask(member, "/v2/keys/dir/new", b"value=x", "PUT")
    return None


def test_a_second_restore_of_the_archive_refuses_a_bump_that_is_too_small(saved, tmp_path, kvorumutl):
    archive = shutil.copytree(saved / "archive", tmp_path / "archive")
    words = ("archive", "restore", archive, "--to-revision=2")
    with not_started(tmp_path, process.kvorum()) as (member,):
        assert kvorumutl(*words, *flags_of(member)).status == 0
        member.flags += (f"--archive-url={archive.as_uri()}",)
        used = revision_of(member.start())
        wait_archived(archive, used, timelines=2)
    again = (*words, f"--data-dir={tmp_path / 'again'}")
    advice = re.search(r"give (--bump-revision=\d+) ", kvorumutl(*again, *BUMPED).stderr)
    assert kvorumutl(*again, advice[1]).status == 0
    assert kvorumutl(*words, f"--data-dir={tmp_path / 'default'}").status == 0


@pytest.mark.parametrize("flags", [(), pytest.param(("--auto-repair",), marks=slow)])
def test_empty_members_do_not_join_one_restored_member(saved, tmp_path, doctor, flags):
    """They may have been restored too, and have served without it."""
    restore = Path(sys.executable).with_name("kvorumutl"), "snapshot", "restore", saved / "plain"
    with not_started(tmp_path, *[process.kvorum()] * 3) as (first, second, third):
        subprocess.run([*restore, *flags_of(first)], check=True, capture_output=True)
        for member in (first, second, third):
            member.flags += flags
            member.start(wait=False)
        advice = f"has not been restored on {second.name}, {third.name} yet"
        logged = json.loads(second.wait_log(advice))["advice"]
        assert logged.startswith("The cluster has had no leader since its restore.")
        assert "First " not in logged
        assert wait_finding(partial(doctor, at(first)), "quorum", advice)["advice"].count(advice) == 1
        second.stop()
        subprocess.run([*restore, *flags_of(second)], check=True, capture_output=True)
        second.start()
        third.wait_ready()
        with Client(third.endpoint) as client:
            assert client.get(b"key") == b"value"


@pytest.mark.parametrize("flags", [BUMPED, pytest.param((), marks=slow)])
def test_a_late_host_is_restored_while_the_others_serve(saved, tmp_path, kvorumutl, flags):
    archive = shutil.copytree(saved / "archive", tmp_path / "archive")
    words = ("archive", "restore", archive, "--to-revision=2", *flags)
    with not_started(tmp_path, *[process.kvorum()] * 3) as (*early, late):
        for member in early:
            assert kvorumutl(*words, *flags_of(member)).status == 0
            member.flags += (f"--archive-url={archive.as_uri()}", "--archive-max-lag=1s")
            member.start(wait=False)
        early[0].wait_ready()
        wait_archived(archive, revision_of(early[0]), timelines=2)
        assert kvorumutl(*words, *flags_of(late)).status == 0


@pytest.mark.parametrize(
    ("ours", "theirs", "own_flags", "flags", "program", "is_same"),
    [
        ("plain", "leased", BUMPED, BUMPED, process.kvorum, False),
        ("plain", "plain", (), BUMPED, process.etcd37, False),
        pytest.param("plain", "plain", (), (), process.etcd37, False, marks=slow),
        pytest.param("plain", "plain", BUMPED, (), process.etcd37, False, marks=slow),
        pytest.param("v2", "v2", BUMPED, BUMPED, process.kvorum, True, marks=slow),
        pytest.param("plain", "plain", (), (), process.kvorum, False, marks=slow),
        pytest.param("empty", "empty", (), (), process.kvorum, False, marks=slow),
        pytest.param("empty", "empty", BUMPED, BUMPED, process.kvorum, True, marks=slow),
        pytest.param("v2", "v2", BUMPED, BUMPED, process.etcd37, True, marks=slow),
    ],
)
def test_only_members_of_the_same_restore_serve_together(
    saved, tmp_path, kvorumutl, ours, theirs, own_flags, flags, program, is_same
):
    with not_started(tmp_path, process.kvorum(), program()) as (first, second), ExitStack() as stack:
        assert kvorumutl("snapshot", "restore", saved / ours, *flags_of(first), *own_flags).status == 0
        etcdutl("snapshot", "restore", str(saved / theirs), *flags_of(second), *flags, newest=True)
        first.flags = second.flags = FAST
        second.start(wait=False)
        first.start(wait=False)
        if is_same:
            first.wait_ready()
            assert stack.enter_context(Client(first.endpoint)).put(b"a", b"").header.revision > BUMP
            if (ours, program) == ("v2", process.kvorum):
                second.wait_ready()
                wait_until(lambda: takes_v2_write(second), "the members have agreed on the v2 index")
                assert (
                    len({probe(one, "/v2/keys/dir?quorum=true&sorted=true") for one in (first, second)}) == 1
                )
        else:
            first.wait_log("2 histories exist")
            assert wait_until(lambda: probe(first, "/health"))[0] == 503


def test_a_conversion_for_an_etcd_that_discards_v2_keys_needs_a_flag(saved, tmp_path, kvorumutl):
    back = ("convert", "--to-etcd", "--data-dir", saved / "data", "--out", tmp_path / "back")
    assert "add --without-v2" in kvorumutl(*back).stderr
    assert kvorumutl(*back, "--without-v2").status == 0


def test_only_a_current_member_is_saved(form, kvorumctl, tmp_path):
    cluster = form(2)
    member, other = cluster.members
    folder = tmp_path / "backups"
    folder.mkdir()
    save = (f"--endpoints={member.endpoint}", "snapshot", "save", str(folder / "backup"))
    killed, running = (folder / f"{name}.0.kvorumctl.part" for name in ("killed", "running"))
    killed.write_bytes(b"x")
    with running.open("wb", buffering=0) as file:
        file.write(b"x")
        fcntl.flock(file, fcntl.LOCK_EX)
        assert kvorumctl(*save).status == 0
    assert set(folder.iterdir()) == {running, folder / "backup"}
    assert "none/backup: no such file" in kvorumctl(*save[:-1], str(folder / "none/backup")).error[0]

    other.kill()
    assert "add --allow-stale" in kvorumctl("--command-timeout=500ms", *save).error[0]
    assert kvorumctl(*save, "--allow-stale").status == 0
    with library.Client(member.endpoint, timeout=0.5) as client, pytest.raises(library.EtcdError):
        list(client.maintenance.snapshot())
    with library.Client(member.endpoint) as client:
        assert b"".join(client.maintenance.snapshot(allow_stale=True))


def test_a_snapshot_of_etcd_without_its_v2_keys_needs_a_flag(kvorumctl, tmp_path):
    with Member(process.etcd(), tmp_path / "etcd", flags=["--enable-v2"]) as member:
        save = (f"--endpoints={member.endpoint}", "snapshot", "save", str(tmp_path / "backup"))
        assert kvorumctl(*save).status == 0
        ask(member, "/v2/keys/old", b"value=kept", "PUT")
        assert "add --without-v2" in kvorumctl(*save).error[0]
        assert kvorumctl(*save, "--without-v2").status == 0
        ask(member, "/v2/keys/old", b"", "DELETE")
        ask(member, "/v2/auth/users/root", b'{"user": "root", "password": "secret"}', "PUT")
        with suppress(JSONDecodeError):  # the response is empty
            ask(member, "/v2/auth/enable", b"", "PUT")
        assert "add --without-v2" in kvorumctl(*save).error[0]
        assert "not a regular file" in kvorumctl(*save[:-1], os.devnull).error[0]
