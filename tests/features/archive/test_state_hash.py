"""The hash of the state belongs to the moment of its first step."""

import time
from contextlib import closing

from kvorum.base.steps import finish
from kvorum.proto.auth_pb2 import User
from kvorum.server.checks.state_hash import hash_state, hash_tables
from kvorum.state.lease import codec
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.store import V2Store


def write(store, v2, number):
    with store.write() as transaction:
        transaction.put(b"key%d" % (number % 1500), b"%d" % number, 0)
    store.table(b"lease").put(b"%08d" % number, codec.encode(number + 1, 100, 0))
    v2.set(f"/1/dir{number % 7}/key{number % 300}", False, str(number))


def test_writes_and_compactions_between_the_steps_do_not_change_the_hash(tmp_path):
    with closing(Store.open(str(tmp_path / "db"), clock=time.monotonic, synced=False)) as store:
        v2 = V2Store(store, time.time_ns)
        for number in range(2000):
            write(store, v2, number)
        store.compact(1800)
        before, steps = finish(hash_state(store)), hash_state(store)
        next(steps)
        for number in range(2000, 2400):
            write(store, v2, number)
            if not number % 50:
                next(steps)
        store.compact(store.revision)
        store.compactions.step(60, time.monotonic)
        store.compactions.step(60, time.monotonic)
        store.commit()
        assert finish(steps) == before
        after = finish(hash_state(store))
        assert [name for name in before if before[name] != after[name]] == ["keys", "leases", "v2 keys"]


def test_only_the_archive_tells_an_empty_password_from_its_hash(tmp_path):
    found = {True: set(), False: set()}
    with closing(Store.open(str(tmp_path / "db"), clock=time.monotonic, synced=False)) as store:
        for password in (b"", b"$2a$10$hash"):
            store.table(b"authUsers").put(b"app", User(name=b"app", password=password).SerializeToString())
            store.commit()
            for for_archive, hashes in found.items():
                with store.backend.snapshot() as view:
                    hashes.add(finish(hash_tables(view, for_archive=for_archive))["users"])
    assert (len(found[True]), len(found[False])) == (2, 1)
