"""``--experimental-leasing-prefix``: proxies read keys from memory, and never return an old value."""

import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc
import pytest

from kvorum.errors import ERR_TOO_MANY_OPS
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3lock_pb2
from tests.conftest import StartMember
from tests.proxy.support import PROGRAMS, grpc_proxy
from tests.support import process
from tests.support.client import Client, op_put, refused_with
from tests.support.clients.streams import metric
from tests.support.process import Member, Program, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

PREFIX = "--experimental-leasing-prefix=owners/"
NAMES = [program.name for program in PROGRAMS]


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with Member(process.kvorum(), tmp_path_factory.mktemp("leasing") / "m.etcd") as member:
        yield member


def test_a_key_is_read_while_the_members_are_away(start_member: StartMember, tmp_path: Path) -> None:
    member = start_member(process.kvorum())
    with (
        Client(member.endpoint) as direct,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as address,
        Client(address, 5) as client,
    ):
        revision = client.put(b"k", b"1").header.revision
        owned(client, direct, b"k")
        member.pause()
        try:
            (pair,) = client.range(b"k").kvs
            assert (pair.value, pair.mod_revision) == (b"1", revision)
            with pytest.raises(grpc.RpcError):
                client.range(b"unknown")
        finally:
            member.resume()
        client.put(b"k", b"2")
        assert client.get(b"k") == b"2"
        assert direct.get(b"owners/k") == b"", "the proxy still owns the key"


def test_a_key_on_a_lease_is_not_kept_although_etcd_omits_the_lease(etcd: Member, tmp_path: Path) -> None:
    with (
        Client(etcd.endpoint) as direct,
        grpc_proxy(kvorum(), tmp_path, etcd.endpoint, PREFIX) as address,
        Client(address) as client,
    ):
        client.put(b"k", b"old")
        owned(client, direct, b"k")
        lease = client.grant(100).ID
        client.put(b"k", b"new", lease=lease)
        assert client.range(b"k", keys_only=True).count == 1
        direct.revoke(lease)
        assert client.range(b"k", keys_only=True).count == 0


def owned(client: Client, direct: Client, key: bytes, prefix: bytes = b"owners/") -> None:
    """Read a key through a proxy until it owns the key."""
    end = time.monotonic() + 20
    while not direct.range(prefix + key).count:
        assert time.monotonic() < end
        client.range(key)


@pytest.mark.parametrize("other", PROGRAMS, ids=NAMES)
def test_every_write_elsewhere_is_seen(member: Member, tmp_path: Path, other: Program) -> None:
    """The other proxy asks the owner to give the key back, whether it is Kvorum's or etcd's."""
    writes: list[tuple[Callable[[Client, bytes], object], bytes | None]] = [
        (lambda client, key: client.put(key, b"new"), b"new"),
        (
            lambda client, key: client.txn(
                success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"new"))]
            ),
            b"new",
        ),
        (lambda client, key: client.delete(key), None),
        (lambda client, key: client.delete(key, key + b"0"), None),
    ]
    with (
        Client(member.endpoint) as direct,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as one,
        grpc_proxy(other, tmp_path, member.endpoint, PREFIX) as two,
        Client(one) as ours,
        Client(two) as theirs,
    ):
        for turn, (reader, writer) in enumerate(((ours, theirs), (theirs, ours))):
            for number, (write, expected) in enumerate(writes):
                key = f"{other.name}-{turn}-{number}".encode()
                direct.put(key, b"old")
                owned(reader, direct, key)
                assert reader.get(key) == b"old"
                write(writer, key)
                assert reader.get(key) == expected
                assert writer.get(key) == expected


@pytest.mark.slow
def test_no_read_is_older_than_a_finished_write(member: Member, tmp_path: Path) -> None:
    """A counter is in a proxy's memory. A client writes it through either proxy, while others read it."""
    done = {}

    def is_read_from_memory(key):
        before = metric(member.url, "etcd_mvcc_range_total")
        assert first.get(key) == b"%d" % done[key]
        return metric(member.url, "etcd_mvcc_range_total") == before

    def write(key):
        choose = random.Random(key)
        for value in range(1, 21):
            (first if choose.random() < 0.8 else second).put(key, b"%d" % value)
            done[key] = value

    def read(key, client, writer):
        is_last = False
        while not is_last:
            is_last, finished = writer.done(), done[key]
            assert int(client.get(key)) >= finished

    with (
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as one,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as two,
        Client(one) as first,
        Client(two) as second,
        ThreadPoolExecutor(4) as pool,
    ):
        for key in (b"counter%d" % number for number in range(12)):
            first.put(key, b"0")
            done[key] = 0
            wait_until(partial(is_read_from_memory, key), "a read from memory")
            writer = pool.submit(write, key)
            readers = [pool.submit(read, key, client, writer) for client in (first, first, second)]
            for running in (writer, *readers):
                running.result()


def test_a_key_on_a_lease_is_not_kept(member: Member, tmp_path: Path) -> None:
    with (
        Client(member.endpoint) as direct,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX, "--namespace=app/") as address,
        Client(address) as client,
    ):
        client.put(b"k", b"1")
        owned(client, direct, b"k", b"app/owners/")
        lease = client.grant(600).ID
        client.put(b"k", b"2", lease=lease)
        assert client.get(b"k") == b"2"
        direct.revoke(lease)
        assert client.get(b"k") is None


def test_very_long_keys_do_not_delay_other_writers(member: Member, tmp_path: Path) -> None:
    """One transaction could not name all of their leasing keys."""
    with (
        Client(member.endpoint) as direct,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as one,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as two,
        Client(one, 5) as reader,
        Client(two, 5) as writer,
    ):
        direct.put(b"short", b"old")
        owned(reader, direct, b"short")
        for number in range(6):
            key = b"long%d" % number + bytes(250_000)
            direct.put(key, b"")
            reader.range(key)
        reader.delete(b"long", b"long9")
        writer.put(b"short", b"new")
        assert reader.get(b"short") == b"new"


def test_the_key_of_a_lock_is_seen(member: Member, tmp_path: Path) -> None:
    """Members create this key themselves, without the proxy."""
    with grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as address, Client(address) as client:
        client.put(b"k", b"")
        with Client(member.endpoint) as direct:
            owned(client, direct, b"k")
        lease = client.grant(60).ID
        key = b"lock/%x" % lease
        assert client.get(key) is None
        request = v3lock_pb2.LockRequest(name=b"lock", lease=lease)
        assert client.call("v3lockpb.Lock/Lock", request, v3lock_pb2.LockResponse).key == key
        assert client.range(key).count == 1


def test_a_key_is_no_longer_owned_after_its_leasing_key_was_deleted(member: Member, tmp_path: Path) -> None:
    with (
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as address,
        Client(address) as client,
        Client(member.endpoint) as direct,
    ):
        client.put(b"k", b"old")
        owned(client, direct, b"k")
        direct.delete(b"\0", b"\0")
        wait_until(lambda: client.get(b"k") is None, "the deletion", 10)


def test_a_transaction_whose_keys_are_not_examined_is_refused(
    start_member: StartMember, tmp_path: Path
) -> None:
    """The member would allow it, and the proxy would keep the old value."""
    member = start_member(process.kvorum(), flags=["--max-txn-ops=10000"])
    with (
        Client(member.endpoint) as direct,
        grpc_proxy(kvorum(), tmp_path, member.endpoint, PREFIX) as address,
        Client(address, 5) as client,
    ):
        client.put(b"k0", b"old")
        owned(client, direct, b"k0")
        with refused_with(ERR_TOO_MANY_OPS()):
            client.txn(success=[op_put(b"k%d" % number, b"a new and long value") for number in range(5000)])
        assert client.get(b"k0") == direct.get(b"k0") == b"old"
