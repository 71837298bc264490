"""Converting a whole store from and to etcd's JSON, compared with etcd itself."""

import http.client
import json
import random
import re
import struct
from contextlib import closing
from pathlib import Path
from typing import Final, final
from urllib.parse import quote, urlencode

import pytest

from kvorum.base import limits
from kvorum.base.steps import finish
from kvorum.raft.types import Snapshot
from kvorum.storage.snapshot.snap_file import encode_snap_file, read_snap_file
from kvorum.storage.v2.dump import TreeError, load_v2, pack_records, save_json, unpack_records
from kvorum.storage.v2.errors import EVENT_INDEX_CLEARED, V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import StoredTree
from tests.storage.v2.clock import Clock
from tests.support.examples import examples
from tests.support.process import Member, Program, etcd, etcd34
from tests.support.tables import MemoryTables

pytestmark = pytest.mark.long

FAR: Final = 4_000_000_000_000_000_000
WRITES_OVER_THE_RING: Final = 1_010


@final
class Keys:
    """A client of ``/v2/keys`` with one connection."""

    def __init__(self, port: int) -> None:
        self._connection: Final = http.client.HTTPConnection("127.0.0.1", port, timeout=20)

    def ask(self, method: str, key: str, **form: str) -> tuple[int, bytes]:
        path, body = "/v2/keys" + quote(key), urlencode(form)
        headers = {"Content-Type": "application/x-www-form-urlencoded"} if method in ("PUT", "POST") else {}
        if not headers:
            path, body = f"{path}?{body}", ""
        self._connection.request(method, path, body, headers)
        response = self._connection.getresponse()
        return response.status, response.read()

    def close(self) -> None:
        self._connection.close()


def fill(keys: Keys) -> None:
    """Create all kinds of events and nodes, and more events than the history keeps."""
    for number in range(WRITES_OVER_THE_RING):
        keys.ask("PUT", f"/many/{number % 7}", value=str(number))
    keys.ask("PUT", "/text", value='<&>"\\\n\x08\x00é\u2028😀')
    keys.ask("PUT", "/öäü/😀", value="x")
    keys.ask("PUT", "/öäü/￿", value="sorted before in UTF-8, behind in UTF-16")
    keys.ask("PUT", "/_hidden/x", value="")
    keys.ask("POST", "/queue", value="job")
    keys.ask("PUT", "/dir", dir="true", ttl="86400")
    keys.ask("PUT", "/dir/in/it", value="1", ttl="90000")
    keys.ask("PUT", "/dir/in/it", prevExist="true", refresh="true", ttl="95000")
    keys.ask("PUT", "/text", value="new", prevValue="old")
    keys.ask("PUT", "/queue", dir="true", prevExist="true", ttl="100000")
    keys.ask("PUT", "/many/1", value="swapped", prevIndex="0", prevExist="true")
    keys.ask("PUT", "/gone", value="1")
    keys.ask("DELETE", "/gone", prevValue="1")
    keys.ask("DELETE", "/_hidden", recursive="true")
    for number in range(100):
        keys.ask("PUT", f"/last/{number}", value="")


def newest_snap(data_dir: Path) -> Path:
    return max((data_dir / "member" / "snap").glob("*.snap"))


def without_what_is_not_kept(data: bytes) -> bytes:
    """Remove what isn't stored: the TTLs of past events, and the counts of reads."""
    data = re.sub(rb'"ttl":-?\d+,', b"", data)
    return re.sub(rb'("getsSuccess"|"getsFail"|"watchers"):\d+', rb"\1:0", data)


def same(body: bytes, event: V2Event) -> bool:
    """Return whether etcd's response equals our event."""
    # etcd has replaced bytes that are not UTF-8 when it read them, so it does not escape the replacement.
    ours = event.to_json("/1").replace(b"\\ufffd", "\ufffd".encode())
    return without_what_is_not_kept(body) == without_what_is_not_kept(ours + b"\n")


@pytest.mark.slow
@pytest.mark.parametrize("program", [etcd34(), etcd()], ids=lambda program: program.name)
def test_etcds_json_is_read_and_written_byte_for_byte_and_etcd_reads_ours(
    program: Program, tmp_path: Path
) -> None:
    flags = ["--enable-v2=true", f"--snapshot-count={WRITES_OVER_THE_RING + 70}"]
    with Member(program, tmp_path / "data", flags=flags, env={"TZ": "UTC"}) as member:
        with closing(Keys(member.client_port)) as keys:
            fill(keys)
        member.wait_log("saved snapshot")
        member.stop()
        path = newest_snap(tmp_path / "data")
        snapshot = read_snap_file(str(path))
        tables = MemoryTables()
        load_v2(snapshot.data, tables)
        assert save_json(tables) == without_what_is_not_kept(snapshot.data)

        store = V2Store(tables, Clock())
        store.check_invariants()
        assert store.get("/1/öäü/😀").node.value == "x"
        changed = [
            store.set("/1/ours/text", value='<&>"\\\n\x08\x00é\u2028😀'),
            store.set("/1/ours/bytes", value="\udcff\udcfe😀\udce9"),
            store.create("/1/ours/dir/a", True, expires=FAR),
            store.create("/1/ours/dir/a", value="in order", unique=True),
            store.update("/1/ours/text", "", FAR, refresh=True),
            store.delete("/1/dir", recursive=True),
            store.compare_and_swap("/1/ours/text", value="swapped", prev_index=0),
        ]
        path.write_bytes(encode_snap_file(Snapshot(save_json(tables), snapshot.metadata)))
        member.start()
        with closing(Keys(member.client_port)) as keys:
            status, body = keys.ask("GET", "/ours", recursive="true", sorted="true")
            assert status == 200
            assert same(body, store.get("/1/ours", True, True))
            assert keys.ask("GET", "/dir")[0] == 404
            for event in changed:
                if not event.refresh:
                    _, body = keys.ask("GET", event.node.key[2:], wait="true", waitIndex=str(event.index))
                    assert same(body, event)


def test_a_new_store_is_written_like_etcds() -> None:
    """This includes a backend without any table."""
    state = json.loads(save_json(MemoryTables()))
    assert state["Root"]["Children"].keys() == {"0", "1"}
    assert state["CurrentIndex"] == state["WatcherHub"]["EventHistory"]["LastIndex"] == 0
    assert state["WatcherHub"]["EventHistory"]["Queue"]["Events"] == [None] * 1000
    tables = MemoryTables()
    V2Store(tables, Clock())
    assert json.loads(save_json(tables)) == state


@pytest.mark.parametrize("depth", [1, 1_500], ids=["flat", "deeper than the stack"])
def test_bytes_that_are_not_utf8_are_kept(depth: int) -> None:
    tables, copy = MemoryTables(), MemoryTables()
    store = V2Store(tables, Clock())
    store.set("/1" + "/d" * depth, value="x")
    for raw in (b"\xe8", b"\xe9", b"\xed\xa0\x80\xff", b"\\udce9\\\xe9?\x08", "\ufffd😀".encode() + b"\x80"):
        text = raw.decode("utf-8", "surrogateescape")
        store.set(f"/1/{text}/{text}", value=text)
        store.set(f"/1/{text}/{text}", value=text + bytes(range(256)).decode("utf-8", "surrogateescape"))
    load_v2(save_json(tables), copy)
    assert list(copy.records(b"v2_event")) == list(tables.records(b"v2_event"))
    ours, theirs = (StoredTree(each.records(b"v2_node")).fingerprints() for each in (tables, copy))
    assert theirs == ours


@pytest.mark.parametrize("text", ["plain", "\x01", "<&>", '"\\', "\udcff", "\u2028", "😀", "\x7f"])
def test_the_size_of_a_tree_is_never_underestimated(text: str) -> None:
    tables = MemoryTables()
    store = V2Store(tables, Clock())
    store.index = 1 << 63
    store.set(f"/1/{text * 500}/{text * 500}", value=text * 500, expires=FAR + 123_456_789)
    tree = save_json(tables).partition(b',"WatcherHub"')[0]
    assert len(tree) <= store.json_bytes < 6 * len(tree)


def test_directories_deeper_than_the_stack() -> None:
    tables, copy = MemoryTables(), MemoryTables()
    store = V2Store(tables, Clock())
    deep = "/1" + "/d" * 1_500
    store.set(deep, value="x")
    load_v2(save_json(tables), copy)
    other = V2Store(copy, Clock())
    other.check_invariants()
    assert other.get("/1", True, True).to_json() == store.get("/1", True, True).to_json()
    store.delete("/1/d", recursive=True)
    assert not store.get("/1", True).node.nodes


@pytest.mark.parametrize(
    "broken",
    [
        b"{",
        b"[]",
        b"{}",
        b'{"CurrentIndex":1}',
        b'{"Root":null,"WatcherHub":{"EventHistory":{"Queue":{"Events":[],"Size":0,"Front":0}}},"CurrentIndex":1}',
        b'{"Root":{"Children":{"1":{"CreatedIndex":1}}},"WatcherHub":{"EventHistory":{"Queue":'
        b'{"Events":[],"Size":0,"Front":0}}},"CurrentIndex":1}',
    ],
)
def test_invalid_data_is_refused_before_anything_is_written(broken: bytes) -> None:
    tables = MemoryTables()
    with pytest.raises(TreeError):
        load_v2(broken, tables)
    assert not any(table.records for table in tables.tables.values())


def test_a_history_with_a_gap_starts_after_it() -> None:
    tables = MemoryTables()
    store = V2Store(tables, Clock())
    for number in range(6):
        store.set("/1/k", value=str(number))
    state = json.loads(save_json(tables))
    state["WatcherHub"]["EventHistory"]["Queue"]["Events"][2] = None
    copy = MemoryTables()
    load_v2(json.dumps(state).encode(), copy)
    assert [event.index for event in V2Store(copy, Clock()).hub.history.events] == [4, 5, 6]
    state["CurrentIndex"] = 9
    copy = MemoryTables()
    load_v2(json.dumps(state).encode(), copy)
    recovered = V2Store(copy, Clock())
    assert not recovered.hub.history.events
    assert recovered.set("/1/k", value="x").index == 10
    recovered.check_invariants()


def with_large_history(tables: MemoryTables) -> V2Store:
    """Return a store after 20 writes. Each event but the first has 2,008 characters."""
    store = V2Store(tables, Clock())
    for number in range(20):
        store.set("/1/k", value="\x01" * 1000, refresh=bool(number & 1))
    return store


def test_large_events_shorten_the_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "V2_HISTORY_CHARACTERS", 3 * 2008)
    tables = MemoryTables()
    store = with_large_history(tables)
    with pytest.raises(V2Error, match=r"\[18/17\]") as caught:
        store.watch("/1/k", since=17)
    assert caught.value.code == EVENT_INDEX_CLEARED
    assert len(list(tables.records(b"v2_event"))) == 3
    assert len(save_json(tables)) < len(save_json(MemoryTables())) + 6 * (3 * 2008 + 1000) + 1000
    store.set("/1/k", value="x" * 10_000)
    assert [event.index for event in V2Store(tables, Clock()).hub.history.events] == [21]
    for _ in range(limits.V2_HISTORY_EVENTS + 1):
        store.set("/1/k")
    assert len(store.hub.history.events) == 3 * 2008 // 8
    store.check_invariants()


def test_a_longer_history_is_shortened_when_it_is_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Members of etcd keep 1,000 events of any size."""
    tables, copy = MemoryTables(), MemoryTables()
    with_large_history(tables)
    data = save_json(tables)
    monkeypatch.setattr(limits, "V2_HISTORY_CHARACTERS", 3 * 2008)
    load_v2(data, copy)
    assert V2Store(tables, Clock()).hub.history.start_index == 18
    assert len(list(copy.records(b"v2_event"))) == 3
    assert save_json(copy) == save_json(tables)


def test_a_node_without_its_directory_is_refused() -> None:
    tables = MemoryTables()
    store = V2Store(tables, Clock())
    store.set("/1/a/b", value="x")
    rows = tables.table(b"v2_node").records
    lost = next(key for key, record in rows.items() if record.endswith(b"a"))
    del rows[lost]
    with pytest.raises(AssertionError, match="not the directory it is in"):
        V2Store(tables, Clock())


def small_store(seed: int) -> tuple[V2Store, MemoryTables]:
    """Return a store with a few keys, of which some expire."""
    tables = MemoryTables()
    store, dice = V2Store(tables, Clock()), random.Random(seed)
    for number in range(60):
        store.set(
            f"/1/{dice.choice('abc')}/{dice.randrange(9)}", value="x" * number, expires=FAR * (number & 1)
        )
    store.delete("/1/a", recursive=True)
    return store, tables


def test_a_store_takes_the_content_of_another() -> None:
    """So a member without all writes gets them. It knows that it lacks some also after a restart."""
    (store, tables), (_, theirs) = small_store(1), small_store(2)
    store.set("/1/more", value="than the other")
    tables.table(b"v2").put(b"lacksAfter", bytes(8))
    store = V2Store(tables, Clock())
    assert store.lacks_after == 0
    finish(store.replace_in_steps(V2Store(unpack_records(pack_records(theirs)), Clock())))
    store.check_invariants()
    assert V2Store(tables, Clock()).lacks_after is None
    assert save_json(tables) == save_json(theirs)
    assert store.set("/1/a/new", value="x").index == V2Store(theirs, Clock()).index + 1


def test_damaged_records_are_refused_or_harmless() -> None:
    whole = pack_records(small_store(3)[1])
    dice = random.Random(3)
    for size in range(len(whole)):
        with pytest.raises((ValueError, struct.error)):
            unpack_records(whole[:size])
    damaged = []
    for _ in range(examples(1000)):
        at = dice.randrange(len(whole))
        damaged.append(whole[:at] + bytes([dice.randrange(256)]) + whole[at + 1 :])
    loaded = 0
    for data in damaged:
        try:
            store = V2Store(unpack_records(data), Clock())
        except Exception:
            continue
        loaded += 1
        finish(small_store(4)[0].replace_in_steps(store))
        store.check_invariants()
    assert 0 < loaded < len(damaged)


def test_entries_that_expire_nothing_do_not_outdate_a_copy() -> None:
    clock, entry = Clock(), 1
    late, other = (V2Store(MemoryTables(), clock, log_index=lambda: entry) for _ in range(2))
    other.set("/1/key", value="x", expires=clock.now + 10)
    entry = 2
    finish(late.expire_in_steps(clock.now + 9))
    assert late.is_newest(other, 1)
    finish(late.expire_in_steps(clock.now + 10))
    assert not late.is_newest(other, 1)
    late.set("/1/other")
    finish(other.expire_in_steps(clock.now + 10))
    assert not late.is_newest(other, 1)
    assert late.is_newest(other, 2)
