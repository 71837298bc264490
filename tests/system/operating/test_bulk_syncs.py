"""The syncs of a bulk operation depend on its bytes, and not on the number of values.

The tests count syncs because a fast disk hides their cost. ``pytest -s`` prints the counts.
"""

import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvorum.base.limits import COMPACTION_BATCH
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.ctl.commands.copying.mirror import MOST_OPERATIONS
from tests.features.archive.support import archiving, wait_archived
from tests.support import process
from tests.support.client import op_put
from tests.support.cluster import LOOSE, forming
from tests.support.syncs import SyncTrace

pytestmark = pytest.mark.long

MEGABYTES = 6
FIXED_SYNCS = 40
"""An allowance for folders and small files, and for the start of a member."""


class Workload:
    """6 MB in values of one size, and programs whose syncs are counted."""

    def __init__(self, folder, value_bytes):
        self.folder, self.value_bytes = folder, value_bytes
        self.values = MEGABYTES * 10**6 // value_bytes
        self.trace = SyncTrace(folder / "trace")
        # Periodic commits would make the counts depend on the speed of the machine.
        member = *process.kvorum().command, "--backend-batch-interval=1h"
        self.program = process.Program("traced", (*self.trace.prefix, *member))

    def fill(self, client):
        """Put the values, and return the revision."""
        value, step = os.urandom(self.value_bytes), min(100, self.values // MEGABYTES)
        for first in range(0, self.values, step):
            puts = [op_put(b"%06d" % number, value) for number in range(first, first + step)]
            response = client.txn(success=puts)
        return response.header.revision

    def run(self, command, stdin=b"", *, is_traced=True):
        tool, *words = command.split()
        words = [*(self.trace.prefix if is_traced else ()), Path(sys.executable).with_name(tool), *words]
        done = subprocess.run(words, input=stdin, capture_output=True, cwd=self.folder, timeout=120)
        assert done.returncode == 0, done.stderr
        return done.stdout

    @contextmanager
    def counting(self, operation, *, least=1, extra=0):
        before = self.trace.count()
        yield
        syncs = self.trace.count() - before
        sys.stdout.write(f"{syncs:5} syncs, values of {self.value_bytes} bytes: {operation}\n")
        assert least <= syncs <= FIXED_SYNCS + 2 * MEGABYTES + extra, operation

    def check(self, command):
        with self.counting(command):
            self.run(command)


@pytest.fixture(params=[6_000, *(pytest.param(size, marks=pytest.mark.slow) for size in (100, 10**6))])
def load(request, tmp_path):
    return Workload(tmp_path, request.param)


def test_each_write_to_a_synchronous_file_counts(tmp_path):
    trace = SyncTrace(tmp_path / "trace")
    for flag in (os.O_DSYNC, os.O_SYNC, 0):
        code = f"import os; os.write(os.open('file', os.O_CREAT | os.O_WRONLY | {flag}), b'data')"
        subprocess.run([*trace.prefix, sys.executable, "-Sc", code], check=True, cwd=tmp_path)
    assert trace.count() == 2


@pytest.mark.slow
def test_a_running_member_does_not_sync_each_value(load, tmp_path):
    flags = *LOOSE, "--snapshot-count=5", "--snapshot-catchup-entries=1"
    with forming(tmp_path, [process.kvorum()], flags) as cluster:
        (member,) = cluster.members
        client, ctl = cluster.client(member), f"kvorumctl --endpoints={member.url} --command-timeout=60s"
        load.fill(client)
        member.wait_log("saved snapshot to disk")
        member.program, member.flags = load.program, (*LOOSE, "--snapshot-catchup-entries=1")
        member.restart()
        with load.counting("defragmentation", least=MEGABYTES // 2):
            client.call("etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
        load.check(f"{ctl} snapshot save saved.db")
        with load.counting("sending and receiving a snapshot", extra=FIXED_SYNCS):
            learner = cluster.join(load.program, learner=True)
            learner.wait_log("imported a database snapshot")
        learner.kill()
        exported = load.run(f"{ctl} export", is_traced=False)
        # Each transaction is durable before its response. On a slow machine, a commit may follow each.
        with load.counting("import", extra=3 * load.values // MOST_OPERATIONS):
            load.run(f"{ctl} import", exported, is_traced=False)
        with load.counting("compaction", extra=2 * load.values // COMPACTION_BATCH):
            client.compact(client.status().header.revision, physical=True)
    load.check("kvorumutl snapshot restore saved.db --data-dir=new --bump-revision=9 --mark-compacted")


@pytest.mark.slow
def test_the_offline_tools_do_not_sync_each_value(load, start_member, connect):
    member = start_member(process.kvorum())
    load.fill(connect(member))
    member.stop()
    data = member.data_dir.name
    # A single sync at the end of the copy would make other syncs on the disk wait.
    with load.counting("offline defragmentation", least=MEGABYTES // 2):
        load.run(f"kvorumutl defrag --data-dir={data}")
    load.check(f"kvorumutl backup --data-dir={data} --backup-dir=copy --with-v3")
    load.check(f"kvorumutl convert --data-dir={data} --out=for-etcd --to-etcd")
    load.check("kvorumutl convert --data-dir=for-etcd --out=converted")
    shutil.copytree(member.data_dir, load.folder / "damaged")
    os.truncate(load.folder / "damaged/member/snap/db", 10**6)
    load.check("kvorumutl repair damaged --out=repaired")


def test_a_migration_from_etcd_does_not_sync_each_value(load, start_member, connect):
    """etcd commits nothing here, so Kvorum has to apply its whole log."""
    member = start_member(process.killable_etcd(), flags=["--backend-batch-limit=1000000"])
    load.fill(connect(member))
    member.kill()
    member.program, member.flags = load.program, ()
    with load.counting("migration", extra=FIXED_SYNCS):
        member.start()


@pytest.mark.slow
def test_the_archive_does_not_sync_each_value(load, start_member, connect):
    member, archive = start_member(process.kvorum()), load.folder / "archive"
    client = connect(member)
    revision = load.fill(client)
    member.stop()
    member.program, member.flags = load.program, archiving(archive)
    with load.counting("archiving a snapshot"):
        member.start()
        wait_archived(archive, revision)
    member.program = process.kvorum()
    member.restart()
    wait_archived(archive, load.fill(client))
    load.check("kvorumutl archive restore archive --data-dir=new --bump-revision=9 --mark-compacted")
