"""A watch that needs a damaged record is canceled, and never skips its event."""

import pytest

from kvorum.state.watch.hub import WatchHub
from kvorum.storage.mvcc.store import Store
from tests.state.watch.reader import header
from tests.state.watch.test_hub import keys, responses_of, watch


@pytest.mark.parametrize("others", [0, 50], ids=["small revision", "large revision"])
def test_only_the_watches_that_need_a_damaged_record_end(tmp_path, request, others):
    store = Store.open(str(tmp_path / "db"), clock=float, synced=False)
    request.addfinalizer(store.backend.abandon)
    with store.write() as txn:
        for number in range(others):
            txn.put(b"%d" % number, b"")
        txn.put(b"k", b"precious")
    with store.write() as txn:
        txn.put(b"between", b"")
    with store.write() as txn:
        txn.put(b"k", b"later")
    store.commit()
    with open(tmp_path / "db", "r+b") as file:
        file.seek(file.read().index(b"precious"))
        file.write(b"P")
    hub = WatchHub(store, store.revision, header, float, catch_up_steps=10, matches_at_once=10)
    for start, prev_kv, fails in ((2, False, True), (4, True, True), (4, False, False)):
        stream = hub.open_stream(0.0)
        watch(stream, b"k", start_revision=start, prev_kv=prev_kv)
        while hub.catch_up.step():
            pass
        _, got = responses_of(stream)
        assert (got.canceled, "is damaged" in got.cancel_reason) == (fails, fails)
        assert keys([got]) == ([] if fails else [b"k"])
        assert got.header.revision == (start - 1 if fails else 4)
