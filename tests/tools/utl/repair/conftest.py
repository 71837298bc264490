"""A stopped member with all kinds of data, and ways to damage copies of it."""

import base64
import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
from pyrage import x25519

from kvorum.member.migrate.member_folders import MemberFolders
from kvorum.server.checks.log_note import update_note
from kvorum.server.checks.replay import digest
from kvorum.state.auth.store import AuthStore
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.v2.store import V2Store
from kvorum.storage.wal.expected import LogEnd
from kvorum.storage.wal.record import WalSnapshot
from kvorum.storage.wal.wal import Wal
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.maintenance import defragment
from tests.features.archive.support import archiving, wait_archived
from tests.support import process
from tests.support.client import Client, op_delete, op_put
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.v2_keys import enable_v2_users, v2_set
from tests.support.process import Member

PAGE = os.sysconf("SC_PAGESIZE")
ARCHIVE_KEY = x25519.Identity.generate()
RECIPIENT = f"--archive-recipient={ARCHIVE_KEY.to_public()}"
LEASE = 77


def value(name):
    """Return a value that occurs once, and is long enough for the keys to fill many pages."""
    return f"<{name}>".encode().ljust(150, b".")


def write_old_data(member, client):
    """Write what only a log from the first entry has."""
    client.grant(7200, LEASE)
    client.put(b"leased", value("leased"), lease=LEASE)
    for number in range(100):
        client.put(b"old/%d" % (number % 60), value(f"old {number}"))
        if number == 30:
            client.compact(20, physical=True)
    client.delete(b"old/7")
    client.put(b"line\nbreak\x1b", value("odd"))
    v2_set(member, "/folder/colour", value="v2-green")
    enable_v2_users(member, guest=["/*"])  # which also keeps the v3 API open
    ctl = Etcdctl(member.endpoint)
    for words in ("user add root:secret", "user add alice:secret", "role add reader"):
        ctl.run(*words.split())
    ctl.run("role", "grant-permission", "reader", "read", "permitted-key")
    ctl.run("user", "grant-role", "alice", "reader")


def write_new_data(client):
    for number in range(70):
        client.put(b"new/%d" % (number % 40), value(f"new {number}"))
        if number % 20 == 10:
            client.txn(
                [], [op_put(b"both", value(f"both {number}")), op_delete(b"new/%d" % (number % 7))], []
            )
    return client.put(b"large", b"<large>".ljust(9000, b"-")).header.revision


def shrink(root):
    """Cut off the unused space of the log, which every command would read."""
    for path in MemberFolders.of(root, "").segments():
        os.truncate(path, len(path.read_bytes().rstrip(b"\0")) // PAGE * PAGE + 2 * PAGE)


def purge_log(root):
    """Leave only the entries after the newest snapshot, as a member does after five segments."""
    folders = MemberFolders.of(root, "")
    log = folders.read_log()
    shutil.rmtree(folders.wal)
    wal, start = Wal.create(str(folders.wal), log.metadata.SerializeToString()), log.snapshot.metadata
    wal.save_snapshot(WalSnapshot(start.index, start.term, start.conf_state))
    for entry in log.entries:
        wal.flush(wal.prepare(type(log.state)(entry.term, log.state.vote, entry.index), [entry]))
    wal.close()
    update_note(str(folders.database), end=LogEnd())
    shrink(root)


def copy(source, target):
    subprocess.run(["cp", "-r", "--sparse=always", source, target], check=True)
    return target


@dataclass(frozen=True)
class Contents:
    """What clients have stored. ``digests`` also covers the history and the members."""

    keys: dict
    revision: int
    compacted: int
    tables: dict
    has_auth: bool
    has_v2_auth: bool
    digests: dict


def contents(root, wal_dir=""):
    with DataDir(root, str(wal_dir)).store() as store:
        keys = {key_of(kv): kv for kv in map(store.get, store.index.keys(b"\0", None))}
        tables = {name: dict(store.table(name).iterate()) for name in (b"authUsers", b"authRoles", b"lease")}
        has_v2_auth = V2Store(store, lambda: 0).peek("/2/enabled") == "true"
        enabled = AuthStore(store).enabled
        return Contents(
            keys, store.revision, store.compact_revision, tables, enabled, has_v2_auth, digest(store)
        )


@dataclass(frozen=True)
class Sample:
    """Directories of one member."""

    whole: Path
    """Its log reaches back to the first entry."""
    purged: Path
    """Its log has only the keys "new/", "both" and "large"."""
    old_database: Path
    """Its database before these keys were written."""
    archive: Path
    early_archive: Path
    """The archive as it was with ``old_database``."""
    identity: Path
    contents: Contents


@pytest.fixture(scope="session")
def sample(tmp_path_factory):
    root = tmp_path_factory.mktemp("repair")
    archive, identity = root / "archive", root / "identity"
    identity.write_text(f"{ARCHIVE_KEY}\n")
    flags = archiving(archive, "--bcrypt-cost=4", RECIPIENT)
    with Member(process.kvorum(), root / "whole", flags=flags) as member:
        with Client(member.endpoint) as client:
            wait_archived(archive, 1)
            write_old_data(member, client)
            wait_archived(archive, client.status().header.revision)
            index = client.status().raftIndex
        member.stop()
        copy(database_of(member.data_dir), root / "old-db")
        copy(archive, root / "early-archive")
        member.flags = (*flags, f"--snapshot-count={index - 1}")
        with Client(member.start().endpoint) as client:
            member.wait_log("saved snapshot")
            revision = write_new_data(client)
            Etcdctl(member.endpoint).run("auth", "enable")
            assert (
                Etcdctl(member.endpoint)
                .run("--user=alice:secret", "put", "refused", "write", check=False)
                .status
            )
            wait_archived(archive, revision)
        member.stop()
    shrink(root / "whole")
    purge_log(copy(root / "whole", root / "purged"))
    defragment(DataDir(root / "purged"))  # so that each text is on one page only
    paths = (root / name for name in ("whole", "purged", "old-db", "archive", "early-archive", "identity"))
    return Sample(*paths, contents(root / "whole"))


@pytest.fixture
def whole(sample, tmp_path):
    return copy(sample.whole, tmp_path / "damaged")


@pytest.fixture
def purged(sample, tmp_path):
    return copy(sample.purged, tmp_path / "damaged")


@pytest.fixture
def out(tmp_path):
    return tmp_path / "repaired"


@pytest.fixture
def repair(kvorumutl, out):
    """Return a function that repairs a directory into ``out`` with --yes, and returns the report."""

    def run(root, *flags):
        done = kvorumutl("repair", root, "--out", out, "--yes", "-w", "json", *flags)
        assert done.status == 0, done.stderr
        return json.loads(done.stdout)

    return run


def names(report, *kinds):
    """Return the keys or names that a report lists under these kinds."""
    return {
        base64.b64decode(each["name"])
        for each in report["losses"]
        if each["kind"] in kinds and "name" in each
    }


def database_of(root):
    return root / "member" / "snap" / "db"


def log_of(root):
    return MemberFolders.of(root, "").segments()[-1]


def overwrite(path, text, garbage=b"#?!", skip=1):
    """Overwrite some bytes of each occurrence of a text. Free pages may have old copies."""
    data = path.read_bytes()
    assert text in data
    path.write_bytes(data.replace(text, text[:skip] + garbage + text[skip + len(garbage) :]))


def zero_around(path, text, size=PAGE):
    """Zero each page or sector that has a text."""
    data = bytearray(path.read_bytes())
    assert text in data
    while (at := data.find(text)) >= 0:
        data[at // size * size : at // size * size + size] = bytes(size)
    path.write_bytes(data)
