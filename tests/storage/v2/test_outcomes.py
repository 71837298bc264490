"""The response, the counter and the metric of each v2 request, and what a snapshot keeps of them."""

import json
from datetime import UTC, datetime, timedelta, timezone
from itertools import product
from types import SimpleNamespace

import pytest

from kvorum.base.limits import SHORT_REQUEST_BYTES
from kvorum.state.apply.v2 import V2Applier
from kvorum.storage.v2.dump import TreeError, lacks_after, load_v2, save_json
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.event import LONG_VALUE
from kvorum.storage.v2.request import MalformedRequestError, V2Request, is_raw
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.times import format_time, parse_time
from tests.support.tables import MemoryTables

NOW = 1_700_000_000 * 10**9
LATER = NOW + 60 * 10**9


@pytest.fixture
def tables():
    return MemoryTables()


@pytest.fixture
def store(tables):
    store = V2Store(tables, lambda: NOW, log_index=lambda: 9)
    store.set("/1/d/k", value="old", expires=LATER)
    return store


def apply(store, method, path, **fields):
    """Return the outcome of a request among members of etcd 3.5, and the counters that it has raised."""
    request, before = V2Request(method, path), json.loads(store.stats_json())
    for name, value in fields.items():
        setattr(request, name, value)
    outcome = V2Applier(store, SimpleNamespace(version="3.5.0")).apply(request.encode())
    store.check_invariants()
    after = json.loads(store.stats_json())
    return outcome, " ".join(name for name in after for _ in range(after[name] - before[name]))


@pytest.mark.parametrize(
    ("method", "path", "fields", "code", "cause", "counters"),
    [
        ("PUT", "/1", {}, 107, "/", "setsFail"),
        ("PUT", "/1", {"prev_exist": True}, 107, "/", "updateSuccess"),
        ("PUT", "/1", {"prev_index": 1}, 107, "/", "compareAndSwapSuccess"),
        ("DELETE", "/1", {}, 107, "/", "deleteSuccess"),
        ("DELETE", "/0/x", {}, 106, "/0", ""),
        ("PUT", "/1/d", {}, 102, "/1/d", "setsFail"),
        ("PUT", "/1/d", {"prev_exist": True, "val": "v"}, 102, "/1/d", "updateSuccess"),
        ("PUT", "/1/d", {"prev_index": 1}, 102, "/1/d", "compareAndSwapFail"),
        ("PUT", "/1/d/k", {"prev_exist": False}, 105, "/1/d/k", "createFail"),
        ("PUT", "/1/d/k", {"prev_index": 5}, 101, "[5 != 1]", "compareAndSwapFail"),
        ("PUT", "/1/d/k", {"prev_value": "x"}, 101, "[x != old]", "compareAndSwapFail"),
        ("POST", "/1/d/k/x", {}, 104, "/1/d/k", "setsFail createFail"),
        ("DELETE", "/1/d", {}, 102, "/1/d", "deleteFail"),
        ("DELETE", "/1/d", {"dir": True}, 108, "/1/d", "deleteFail"),
        ("DELETE", "/1/d", {"prev_index": 1}, 102, "/1/d", "compareAndDeleteSuccess"),
        ("DELETE", "/1/d/k", {"prev_index": 5}, 101, "[5 != 1]", "compareAndDeleteSuccess"),
        ("DELETE", "/1/d/k", {"prev_value": "x"}, 101, "[x != old]", "compareAndDeleteSuccess"),
        ("DELETE", "/1/x/y", {"prev_index": 1}, 100, "/1/x", "compareAndDeleteFail"),
        ("QGET", "/1/d/k/x", {}, 104, "/1/d/k", "getsFail"),
    ],
)
def test_a_refusal_has_its_cause_and_the_index(store, method, path, fields, code, cause, counters):
    error, raised = apply(store, method, path, **fields)
    assert (error.code, error.cause, error.index, raised) == (code, cause, 1, counters)


def test_a_directory_is_not_updated_among_members_of_etcd_3_5(store):
    error, raised = apply(store, "PUT", "/1/d", prev_exist=True)
    assert (error.status, error.cause, raised) == (500, "nodePath /1/d : Not a file ()", "updateSuccess")


@pytest.mark.parametrize("refresh", [False, True])
@pytest.mark.parametrize("fields", [{}, {"prev_exist": True}, {"prev_index": 1}], ids=str)
def test_each_kind_of_put_sets_the_ttl_and_a_refresh_keeps_the_value(store, fields, refresh):
    event, _ = apply(store, "PUT", "/1/d/k", val="new", expiration=LATER + 10**9, refresh=refresh, **fields)
    assert (event.node.value, event.refresh) == ("old" if refresh else "new", refresh)
    assert (event.node.ttl, event.prev_node.ttl, event.etcd_index) == (61, 60, 2)
    assert (event.writes_value, event.is_created, event.value_size, event.characters) == (True, False, 6, 18)


@pytest.mark.parametrize(("method", "key"), [("PUT", "/1/e"), ("POST", f"/1/e/{2:020}")])
def test_a_new_directory_can_expire(store, method, key):
    event, _ = apply(store, method, "/1/e", prev_exist=False, dir=True, expiration=LATER)
    assert (event.node.key, event.node.dir, event.node.ttl, event.is_created) == (key, True, 60, True)
    assert (event.value_size, event.characters) == (0, len(key))


def test_all_ways_to_read_agree_and_are_counted(store):
    store.set("/1/d/a/below")
    for path in ("/1/d", "/1/d/k"):
        for recursive in (False, True):
            short, whole = store.get_if_short(path, recursive, True), store.get(path, recursive, True)
            assert (short.to_json(), short.etcd_index) == (whole.to_json(), 2)
    logged, _ = apply(store, "QGET", "/1/d//k", recursive=True)
    assert (logged.to_json(), logged.etcd_index, logged.writes_value) == (whole.to_json(), 2, False)
    apply(store, "QGET", "/1/missing", recursive=True)
    assert store.stats.reads() == {("get",): 4, ("getRecursive",): 6}


def test_the_metrics_count_failed_writes_too(store):
    for fields in ({"prev_exist": False}, {"prev_exist": True}, {"prev_index": 9}):
        for path in ("/1/d/k", "/1/d/k/x"):
            apply(store, "PUT", path, **fields)
    for fields in ({}, {"prev_index": 9}) * 2:
        apply(store, "DELETE", "/1/d/k", **fields)
    actions = ("set", "create", "update", "compareAndSwap", "delete", "compareAndDelete")
    assert store.stats.writes() == {(action,): 2 for action in actions}


def test_the_pieces_of_a_long_event_are_its_json(store):
    for value in ("x" * LONG_VALUE, "short"):
        event = store.update("/1/d/k", value, LATER)
        assert "".join(event.in_pieces("/1")).encode() == event.to_json("/1")


def test_a_snapshot_is_the_same_after_it_was_loaded(store, tables):
    store.update("/1/d/k", expires=LATER, refresh=True)
    store.delete("/1/d", recursive=True)
    store.declare_incomplete()
    load_v2(data := save_json(tables), loaded := MemoryTables())
    assert (save_json(loaded), lacks_after(data), store.lacks_after) == (data, 0, 0)
    assert [event.etcd_index for event in V2Store(loaded, lambda: NOW).hub.history.events] == [1, 2, 3]
    store.declare_complete()
    assert (lacks_after(save_json(tables)), store.lacks_after) == (None, None)


@pytest.mark.parametrize("name", [b'""', b'"/"', b'"longer"'])
def test_a_snapshot_whose_name_does_not_fit_its_path_is_refused(store, tables, name):
    with pytest.raises(TreeError, match="a wrong name or path"):
        load_v2(save_json(tables).replace(b'"k":', name + b":"), MemoryTables())


def test_an_adopted_index_is_stored_without_the_history(store, tables):
    store.index_changes = []
    store.adopt_index(50)
    store.set("/1/k")
    assert store.index_changes == [(9, 50), (9, 51)]
    for one in (store, V2Store(tables, lambda: NOW)):
        assert (one.index, len(one.hub.history.events)) == (51, 1)


@pytest.mark.parametrize("field", [b"\xa0\1\x80\1", b"\xa1\1eight by", b"\xa2\1\3abc", b"\xa5\1four"])
def test_an_unknown_field_is_skipped_if_it_is_complete(field):
    assert V2Request.decode(field + b"\x08\7" + field).id == 7
    with pytest.raises(MalformedRequestError, match="the data ends inside"):
        V2Request.decode(field[:-1])


def test_the_start_of_a_raw_request_is_not_one():
    data = b"\x08\x80\1\x12\3PUT"
    assert [size for size in range(len(data) + 1) if is_raw(data[:size])] == [len(data)]


def test_a_watcher_counts_the_memory_of_its_key_and_its_events(store):
    watcher = store.watch("/1/d/k", stream=True, since=1)
    store.set("/1/d/k", value="é")
    for size in (9 + 19, 19, 0):
        assert (watcher.size_bytes, watcher.take() is None) == (size, not size)
    pool, key = store.hub.long_keys, "/".ljust(SHORT_REQUEST_BYTES + 1, "k")
    watchers = [store.watch(path) for path in (key, key, key[:-1])]
    assert (pool.used, store.hub.requests_total, watchers[0].start_index) == (2 * len(key), 4, 2)
    pool.limit = pool.used
    with pytest.raises(V2Error, match=r"Raft Internal Error \(etcdserver: too many requests"):
        store.watch(key)
    store.hub.close_watchers()
    assert pool.used == 0


@pytest.mark.parametrize("year", [1972, 1999, 2000, 2001, 2004, 2100, 2101, 2200])
def test_an_expiry_is_right_at_the_border_of_each_month(year):
    for month, seconds in product(range(1, 13), (0, 1)):
        time = datetime(year, month, 1, tzinfo=UTC) - timedelta(seconds=seconds)
        nanoseconds = int(time.timestamp()) * 10**9
        assert format_time(nanoseconds + 10) == f"{time:%Y-%m-%dT%H:%M:%S}.00000001Z"
        for minutes in (-210, 345):
            assert (
                parse_time(time.astimezone(timezone(timedelta(minutes=minutes))).isoformat()) == nanoseconds
            )
