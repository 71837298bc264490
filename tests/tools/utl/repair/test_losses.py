"""What cannot be rebuilt is listed, and nothing wrong is served unlisted."""

import random
import shutil
import struct

import grpc
import lmdb
import pytest

from kvorum.server.checks.log_note import update_note
from kvorum.storage.mvcc.checksum import seal
from kvorum.storage.mvcc.keyvalue import lease_of, mod_revision_of, value_of
from kvorum.storage.wal.expected import LogEnd
from tests.features.archive.support import archiving, wait_archived
from tests.support import process
from tests.support.client import Client
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member
from tests.tools.utl.repair.conftest import (
    LEASE,
    PAGE,
    RECIPIENT,
    contents,
    copy,
    database_of,
    log_of,
    names,
    overwrite,
    value,
    zero_around,
)

pytestmark = pytest.mark.long

BUMP = 10**9


def check_report(report, before, after):
    """Assert that a result equals the original, or that the list has each difference."""
    if report["result"] == "complete":
        assert after == before
        return
    kinds = {each["kind"] for each in report["losses"]}
    listed = names(report, "key", "doubtful key")
    assert {key for key, kv in after.keys.items() if before.keys.get(key) != kv} <= listed
    for key in before.keys.keys() - after.keys.keys() - listed:
        revision = mod_revision_of(before.keys[key])
        assert "log entries" in kinds or any(
            each["kind"] == "revisions" and each["first"] <= revision <= each.get("last", revision)
            for each in report["losses"]
        ), key
    assert b"refused" not in after.keys
    assert after.compacted == after.revision > before.revision
    for table, kind in ((b"authUsers", "user"), (b"authRoles", "role"), (b"lease", "lease")):
        assert after.tables[table] == before.tables[table] or {kind, "log entries"} & kinds
    assert after.tables[b"authRoles"].items() <= before.tables[b"authRoles"].items() or "log entries" in kinds
    assert after.has_auth or "log entries" in kinds
    assert after.has_v2_auth or "log entries" in kinds
    assert after.digests["v2_node"] == before.digests["v2_node"] or {"v2", "log entries", "metadata"} & kinds


@pytest.mark.slow
def test_a_preview_writes_nothing_and_the_confirmed_list_is_escaped(purged, kvorumutl, out, sample):
    overwrite(database_of(purged), b"<odd>")
    preview = kvorumutl("repair", purged, "--out", out)
    assert (preview.status, out.exists()) == (1, False)
    assert "add --yes" in preview.stderr
    assert "try --archive-url" in preview.stdout
    line = r'key "line\nbreak\x1b": its value of revision'
    assert line in preview.stdout
    assert kvorumutl("repair", purged, "--out", out, "--yes").status == 0
    assert line in (out / "member" / "repair-losses.txt").read_text()
    assert contents(out).keys == {key: kv for key, kv in sample.contents.keys.items() if b"\n" not in key}


def test_an_older_value_does_not_reappear_and_clients_must_list_again(purged, repair, out, sample, tmp_path):
    overwrite(database_of(purged), b"<old 99>")
    report = repair(purged)
    assert (names(report, "key"), names(report, "doubtful key")) == ({b"old/39"}, set())
    archive = copy(sample.archive, tmp_path / "archive")
    with (
        Member(process.kvorum(), out, flags=archiving(archive, RECIPIENT)) as member,
        Client(member.endpoint) as client,
    ):
        Etcdctl(member.endpoint).run("--user=root:secret", "auth", "disable")
        assert (client.get(b"old/39"), client.get(b"old/38")) == (None, value("old 98"))
        with pytest.raises(grpc.RpcError, match="compacted"):
            client.get(b"old/38", revision=sample.contents.revision)
        revision = client.put(b"after", b"the repair").header.revision
        assert revision > sample.contents.revision + BUMP
        wait_archived(archive, revision, timelines=2)


def test_a_key_whose_deletion_is_destroyed_is_listed(purged, repair, out, sample):
    zero_around(database_of(purged), b"<odd>")
    report = repair(purged)
    assert b"old/7" in names(report, "doubtful key") & contents(out).keys.keys()
    assert b"new/30" not in names(report, "doubtful key")
    check_report(report, sample.contents, contents(out))


def test_the_entries_behind_a_lost_one_are_applied(whole, repair, out, sample):
    shutil.copyfile(sample.old_database, database_of(whole))
    overwrite(log_of(whole), b"<new 35>")
    report, after = repair(whole), contents(out)
    (lost,) = [each for each in report["losses"] if each["kind"] == "log entries"]
    assert lost["first"] == lost["last"]
    assert sample.contents.keys.keys() - after.keys.keys() == {b"new/35"}
    assert after.has_auth
    check_report(report, sample.contents, after)


def test_a_log_that_has_lost_its_end_is_not_called_complete(purged, repair):
    data = log_of(purged).read_bytes()
    log_of(purged).write_bytes(data[: data.index(b"<new 60>")])
    (lost,) = [each for each in repair(purged)["losses"] if each["kind"] == "log entries"]
    assert "last" not in lost


def test_a_member_that_has_lost_its_whole_log_keeps_its_keys_and_ids(whole, repair, out, sample):
    shutil.rmtree(log_of(whole).parent)
    report = repair(whole)
    assert (report["result"], contents(out).keys) == ("incomplete", sample.contents.keys)
    assert f"-{report['cluster_id']:x}-" in next(sample.archive.glob("2*")).name


def test_a_lost_root_gets_a_new_password_and_authentication_stays_on(purged, repair, out):
    zero_around(database_of(purged), b"authEnabled")
    zero_around(database_of(purged), b"alice")
    zero_around(database_of(purged), b"v2-green")
    repair(purged)
    after = contents(out)
    assert (after.has_auth, after.has_v2_auth, list(after.tables[b"authUsers"])) == (True, True, [b"root"])
    password = (out / "member" / "repair-root-password").read_text().strip()
    with Member(process.kvorum(), out) as member, Client(member.endpoint) as client:
        with pytest.raises(grpc.RpcError, match="user name is empty"):
            client.get(b"large")
        Etcdctl(member.endpoint).run(f"--user=root:{password}", "get", "large")


def test_a_refused_write_stays_refused_without_the_state_of_authentication(purged, repair, out):
    for text in (b"authEnabled", value("new 69"), value("both 50"), value("leased")):
        zero_around(database_of(purged), text)
    repair(purged)
    keys = contents(out).keys
    assert (b"new/29" in keys, b"refused" in keys) == (True, False)


def test_a_damaged_role_is_left_out(purged, repair, out):
    overwrite(database_of(purged), b"permitted-key")
    assert names(repair(purged), "role") == {b"reader"}
    assert b"reader" not in contents(out).tables[b"authRoles"]


def may_lack_any(report, kind):
    return any(
        (each["kind"], each.get("name"), each.get("end")) == (kind, "", "AA==") for each in report["losses"]
    )


def test_a_damaged_name_does_not_hide_that_another_user_is_lost(purged, repair, out):
    overwrite(database_of(purged), b"alice\n\x05alice", b"#?!#?!", 3)
    assert may_lack_any(repair(purged), "user")
    assert list(contents(out).tables[b"authUsers"]) == [b"root"]


def test_an_old_page_of_the_free_list_is_not_taken_for_damaged_records(purged, repair, out):
    """A lost write leaves what the page held before, which can have as many records as the table."""
    path = database_of(purged)
    with lmdb.open(str(path), subdir=False, max_dbs=2) as file, file.begin(write=True) as transaction:
        for table in (file.open_db(name, transaction) for name in (b"authRoles", b"v2_node")):
            for number, key in enumerate(list(transaction.cursor(table).iternext(values=False)), 18):
                transaction.delete(key, db=table)
                transaction.put(struct.pack("<Q", number), struct.pack("<3Q", 2, 41, 40), db=table)
    for text in (b"permitted-key", b"v2-green"):
        zero_around(path, text)
    report = repair(purged)
    assert contents(out).has_v2_auth
    assert may_lack_any(report, "role")
    assert names(report, "role") == {b""}


def test_the_keys_of_a_lost_lease_still_expire(purged, repair, out, sample):
    (record,) = sample.contents.tables[b"lease"].items()
    zero_around(database_of(purged), b"".join(record))
    assert names(repair(purged), "lease") == {b"%016x" % LEASE}
    after = contents(out)
    assert (list(after.tables[b"lease"]), lease_of(after.keys[b"leased"])) == ([record[0]], LEASE)


def test_a_truncated_file_keeps_the_keys_of_its_intact_pages(purged, repair, out, sample):
    data = database_of(purged).read_bytes()
    database_of(purged).write_bytes(data[: data.index(b"<old 99>")])
    report, after = repair(purged), contents(out)
    assert after.keys[b"old/50"] == sample.contents.keys[b"old/50"]
    assert value_of(after.keys[b"new/35"]) == value("new 35")
    check_report(report, sample.contents, after)


def test_a_lost_write_does_not_bring_an_old_permission_back(purged, repair, out, sample):
    ((name, record),) = [
        each for each in sample.contents.tables[b"authRoles"].items() if each[0] == b"reader"
    ]
    older = seal(b"authRoles", name, record.replace(b"permitted", b"forbidden"))
    overwrite(database_of(purged), seal(b"authRoles", name, record), older, 0)
    assert b"reader" in names(repair(purged), "role")
    assert contents(out).tables[b"authRoles"] == {}


def damage_at_random(root, draw):
    for _ in range(draw.choice((1, 1, 2, 4))):
        path = draw.choice((database_of(root), database_of(root), log_of(root)))
        data = bytearray(path.read_bytes())
        # A log without its last sector looks like one whose last write was interrupted.
        end = data.index(b"<large>") if path == log_of(root) and b"<large>" in data else len(data)
        at = draw.choice([at for at in range(0, end - 8, 3) if data[at]] or [0])
        size = draw.choice((512, PAGE))
        match draw.choice(("bit", "bytes", "bytes", "zeros", "garbage", "cut")):
            case "bit" if data:
                data[at] ^= 1 << draw.randrange(8)
            case "bytes":
                data[at : at + 6] = draw.randbytes(6)
            case "zeros" | "garbage" as kind:
                at -= at % size
                data[at : at + size] = bytes(size) if kind == "zeros" else draw.randbytes(size)
            case "cut" if path == database_of(root):
                del data[at:]
        path.write_bytes(data)


@pytest.mark.parametrize(
    "seed", [*range(12), *(pytest.param(n, marks=pytest.mark.slow) for n in range(12, 300))]
)
def test_random_damage_changes_nothing_that_is_not_listed(seed, repair, out, sample, tmp_path):
    draw = random.Random(seed)
    root = copy(draw.choice((sample.purged, sample.purged, sample.whole)), tmp_path / "damaged")
    if draw.random() < 0.5:
        shutil.copyfile(database_of(sample.whole), database_of(root))  # it has free pages
        update_note(str(database_of(root)), end=LogEnd())
    damage_at_random(root, draw)
    report = repair(root)
    if report["result"] == "undamaged":
        assert contents(root) == sample.contents
    else:
        check_report(report, sample.contents, contents(out))
