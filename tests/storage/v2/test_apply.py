"""Applying v2 requests: the resulting operations, which are the same on all members."""

from collections.abc import Generator
from typing import Any, final

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.state.apply.v2 import UnknownMethodError, V2Applier
from kvorum.storage.v2.errors import KEY_NOT_FOUND, NODE_EXIST, TEST_FAILED, V2Error
from kvorum.storage.v2.event import V2Event
from kvorum.storage.v2.request import MalformedRequestError, V2Request
from kvorum.storage.v2.store import V2Store
from tests.storage.v2.clock import Clock
from tests.storage.v2.test_request import made
from tests.support.tables import MemoryTables

FAR = 4_000_000_000_000_000_000


@final
class Members:
    """Records the requests that the membership gets."""

    def __init__(self) -> None:
        self.puts: list[tuple[str, str]] = []
        self.version: str | None = None

    def apply_v2_put(self, path: str, value: str) -> bool:
        if path != "/0/version":
            return False
        self.puts.append((path, value))
        return True


@final
class Side:
    """The v2 store of one member, and its applier."""

    def __init__(self, now: int = 1_700_000_000_000_000_000) -> None:
        self.tables = MemoryTables()
        self.store = V2Store(self.tables, Clock(now))
        self.members = Members()
        self.applier = V2Applier(self.store, self.members)

    def apply(self, method: str, path: str = "", value: str = "", **slots: Any) -> str:
        """Encode and apply a request. Returns the event's action, or the error's code."""
        request = V2Request(method, path, value)
        for name, given_value in slots.items():
            setattr(request, name, given_value)
        outcome = self.applier.apply(request.encode())
        if isinstance(outcome, V2Error):
            return str(outcome.code)
        return outcome.action if isinstance(outcome, V2Event) else "nothing"


def test_operations_of_requests() -> None:
    side = Side()
    assert side.apply("PUT", "/1/k", "a") == "set"
    assert side.apply("PUT", "/1/k", "b", prev_exist=False) == str(NODE_EXIST)
    assert side.apply("PUT", "/1/k", "b", prev_exist=True) == "update"
    assert side.apply("PUT", "/1/none", "b", prev_exist=True) == str(KEY_NOT_FOUND)
    assert side.apply("PUT", "/1/k", "c", prev_value="b") == "compareAndSwap"
    assert side.apply("PUT", "/1/k", "c", prev_value="b", prev_exist=True) == str(TEST_FAILED)
    assert side.apply("PUT", "/1/k", "d", prev_index=3, prev_exist=True) == "compareAndSwap"
    assert side.apply("PUT", "/1/k", "e", prev_value="x", prev_exist=False) == str(NODE_EXIST)
    assert side.apply("QGET", "/1/k") == "get"
    assert side.apply("POST", "/1/queue", "job") == "create"
    assert side.apply("DELETE", "/1/k", prev_value="x") == str(TEST_FAILED)
    assert side.apply("DELETE", "/1/k", prev_index=4) == "compareAndDelete"
    assert side.apply("DELETE", "/1/queue", recursive=True) == "delete"
    assert side.apply("PUT", "/1/dir", dir=True) == "set"
    assert side.apply("DELETE", "/1/dir", dir=True) == "delete"
    side.store.check_invariants()


@pytest.mark.long
def test_many_nodes_are_removed_in_steps() -> None:
    """All watchers of the removed nodes are notified, and the store's invariants hold."""
    side = Side()
    for number in range(2000):
        side.apply("PUT", f"/1/dir/{number}", "x", expiration=FAR if number % 2 else 0)
    watcher = side.store.watch("/1/dir/7")
    delete, expire = V2Request("DELETE", "/1/dir"), V2Request("SYNC")
    delete.recursive, expire.time = True, FAR
    for request in (delete, expire):
        for number in range(2000):
            side.apply("PUT", f"/1/soon/{number}", "x", expiration=FAR)
        steps = side.applier.begin(request.encode())
        assert isinstance(steps, Generator)
        assert sum(1 for _ in steps) > 5
        side.store.check_invariants()
    assert [event.action for event in watcher.events] == ["delete"]
    assert not side.store.get("/1/soon").node.nodes


def test_a_read_in_the_log_does_not_list_the_directory() -> None:
    """A member of etcd has proposed it, and answers its client itself."""
    side = Side()
    side.apply("PUT", "/1/dir/k", "x")
    outcome = side.applier.apply(V2Request("QGET", "/1/dir").encode())
    assert isinstance(outcome, V2Event)
    assert outcome.node.dir
    assert outcome.node.nodes is None


@pytest.mark.parametrize("stream", [False, True])
def test_a_watch_that_begins_during_a_deletion_gets_it(stream: bool) -> None:
    """Its client knows the index before the deletion, and asks for the next event."""
    side = Side()
    for number in range(2000):
        side.apply("PUT", f"/1/dir/{number}", "x")
    side.store.watch("/1/other")
    since = side.store.index + 1
    request = V2Request("DELETE", "/1/dir")
    request.recursive = True
    steps = side.applier.begin(request.encode())
    assert isinstance(steps, Generator)
    watchers = [
        side.store.watch(f"/1/dir/{number}", stream=stream, since=since)
        for _ in steps
        for number in (0, 1999)
    ]
    assert len(watchers) > 20
    assert [[event.action for event in watcher.events] for watcher in watchers] == [["delete"]] * len(
        watchers
    )


def test_a_stream_that_begins_in_the_history_during_a_deletion_gets_it() -> None:
    side = Side()
    for number in range(2000):
        side.apply("PUT", f"/1/dir/{number}", "x")
    since = side.store.index
    side.store.watch("/1/dir/0")  # so the watchers of all values are looked up, in further steps
    request = V2Request("DELETE", "/1/dir")
    request.recursive = True
    steps = side.applier.begin(request.encode())
    assert isinstance(steps, Generator)
    watchers = [side.store.watch("/1", recursive=True, stream=True, since=since) for _ in steps]
    assert len(watchers) > 10
    assert {tuple(event.action for event in watcher.events) for watcher in watchers} == {("set", "delete")}


def test_refresh_changes_the_time_and_nothing_else() -> None:
    side = Side()
    side.apply("PUT", "/1/k", "a", expiration=FAR)
    assert side.apply("PUT", "/1/k", expiration=FAR + 1, refresh=True, prev_exist=True) == "update"
    node = side.store.get("/1/k").node
    assert (node.value, node.expiration) == ("a", FAR + 1)
    assert side.apply("PUT", "/1/k", "b", refresh=False) == "set"
    assert side.store.get("/1/k").node.expiration == 0


def test_sync_expires_by_the_time_in_the_entry_not_by_the_clock() -> None:
    side = Side(now=0)
    side.apply("PUT", "/1/a", "x", expiration=FAR)
    side.apply("PUT", "/1/b", "x", expiration=FAR + 1)
    assert side.apply("SYNC", time=FAR) == "nothing"
    assert [node.key for node in side.store.get("/1").node.nodes or ()] == ["/1/b"]
    assert [event.action for event in side.store.hub.history.events] == ["set", "set", "expire"]


def test_published_attributes_go_to_the_membership() -> None:
    side = Side()
    assert side.apply("PUT", "/0/version", "3.5.0") == "nothing"
    assert side.members.puts == [("/0/version", "3.5.0")]
    assert side.apply("PUT", "/1/0/version", "x") == "set"
    assert side.apply("PUT", "/00", "x") == "set"


@pytest.mark.parametrize("path", ["/0", "/0/members/9", "0/members", "/1/../0/x", "//0/version"])
@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE"])
def test_other_writes_do_not_change_the_copy_of_the_members(method: str, path: str) -> None:
    side = Side()
    assert side.apply(method, path, "x", recursive=True) == "106"
    assert side.apply(method, "/0/version", "x", prev_exist=False) == "106"
    assert (side.store.index, side.members.puts) == (0, [])


def test_invalid_requests_are_not_applied() -> None:
    side = Side()
    with pytest.raises(UnknownMethodError):
        side.apply("GET", "/1/k")
    with pytest.raises(MalformedRequestError):
        side.applier.apply(b"\x12\x09PUT")


@given(st.lists(made(st.sampled_from(["", "/1/a", "/1/a/b", "x", "/0/version"])), max_size=30))
def test_members_with_different_clocks_have_the_same_records(requests: list[V2Request]) -> None:
    """This includes members that read the request from the log instead of proposing it."""
    proposer, follower = Side(), Side(now=1)
    for request in requests:
        ours = proposer.applier.apply(request.encode(), request)
        theirs = follower.applier.apply(request.encode())
        assert type(ours) is type(theirs)
    assert {name: table.records for name, table in proposer.tables.tables.items()} == {
        name: table.records for name, table in follower.tables.tables.items()
    }
    proposer.store.check_invariants()
