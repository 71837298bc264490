"""Machines with larger pages. LMDB and Python ask ``sysconf`` for the size, so a library answers for it."""

import subprocess
from contextlib import closing

import pytest

from kvorum.storage.mvcc.backend import Backend
from kvorum.storage.mvcc.checksum import KEY_TABLE
from kvorum.storage.snapshot.bbolt_reader import BboltReader
from kvorum.storage.snapshot.bbolt_writer import BboltWriter
from kvorum.tools.utl.repair.carving import Leaves
from tests.support import peers, process
from tests.support.client import Client
from tests.system.platforms.architectures.exchange import (
    KEYS,
    NATIVE,
    check_cluster,
    check_files,
    fill,
    utl_on,
)

pytestmark = pytest.mark.long

_SYSCONF = b"""
#include <unistd.h>
long __sysconf(int);
long sysconf(int name) { return name == _SC_PAGESIZE ? PAGE : __sysconf(name); }
"""
_WRITE = """
import sys
from kvorum.storage.mvcc.lmdb.files import BulkWriter
writer = BulkWriter(sys.argv[1], 0)
writer.append(b"key", [(b"%017d" % n, bytes(500)) for n in range(1000)])
writer.finish()
"""


@pytest.fixture(scope="module", params=[16384, 65536])
def page_bytes(request):
    return request.param


@pytest.fixture(scope="module")
def large(page_bytes, tmp_path_factory):
    library = tmp_path_factory.mktemp("pages") / "sysconf.so"
    build = [peers.program("cc"), "-shared", "-fPIC", f"-DPAGE={page_bytes}", "-o", library, "-xc", "-"]
    subprocess.run(build, input=_SYSCONF, check=True)
    return "env", f"LD_PRELOAD={library}", *NATIVE


@pytest.fixture
def database(large, tmp_path):
    subprocess.run([*large, "-c", _WRITE, tmp_path / "db"], check=True)
    return tmp_path / "db"


def test_a_repair_finds_the_leaves_with_and_without_a_meta_page(database):
    for lost in (0, 512):
        database.write_bytes(bytes(lost) + database.read_bytes()[lost:])
        with closing(Leaves(database)) as leaves:
            assert len(dict(leaves.records(KEY_TABLE, leaves.pages[KEY_TABLE]))) == 1000


def test_a_change_counts_as_a_whole_page_towards_the_next_commit(database):
    with closing(Backend(str(database), clock=lambda: 0.0)) as backend:
        backend.table(KEY_TABLE).delete(b"%017d" % 1)
        assert backend.pending_bytes >= 16384


@pytest.mark.slow
def test_files_with_large_pages_work_here(large, tmp_path):
    check_files(large, NATIVE, tmp_path)


@pytest.mark.slow
def test_our_files_work_with_large_pages(large, tmp_path):
    check_files(NATIVE, large, tmp_path)


@pytest.mark.slow
def test_a_cluster_may_mix_page_sizes(large, tmp_path):
    check_cluster(large, tmp_path)


@pytest.mark.slow
def test_a_member_takes_over_from_an_etcd_with_large_pages(page_bytes, tmp_path):
    database = tmp_path / "data/member/snap/db"
    database.parent.mkdir(parents=True)
    with database.open("w+b") as file:  # etcd keeps the page size of an existing file
        BboltWriter(file, page_bytes).finish()
    with process.Member(process.etcd37(), tmp_path / "data") as member, Client(member.endpoint) as client:
        fill(client)
        expected = client.hash_kv().hash
        member.stop()
        with BboltReader(str(database)) as reader:
            assert reader.meta.page_bytes == page_bytes
        assert str(expected) in utl_on(NATIVE, "hashkv", database)
        member.program = process.kvorum()
        member.start()
        assert {kv.key: kv.value for kv in client.range(b"k", b"l").kvs} == KEYS
