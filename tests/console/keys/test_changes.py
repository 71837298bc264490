"""The stream of changes."""

from collections.abc import Iterator
from typing import Any

import pytest

from kvorum.client import Client, Put, prefix
from kvorum.console import limits
from tests.support.clients.console import Console
from tests.support.clients.streams import metric
from tests.support.process import Member
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long


def watchers(member: Member) -> float:
    return metric(member.url, "etcd_debugging_mvcc_watcher_total")


def next_news(messages: Iterator[Any]) -> Any:
    """Return the next message that is not just a sign of life."""
    return next(message for message in messages if message != {"changes": []})


def test_changes_below_the_prefix_arrive_in_order(console: Console, client: Client) -> None:
    before = client.put("app/old", "").revision
    with console.stream("changes", prefix="app/") as messages:
        assert next(messages) == {"since": before}
        client.put("app/new", "1")
        client.put("elsewhere", "")
        client.put("app/new", "2")
        client.delete("app/old")
        changes: list[Any] = []
        while len(changes) < 3:
            changes += next(messages)["changes"]
    expected = [("app/new", "created"), ("app/new", "changed"), ("app/old", "deleted")]
    assert [(change["key"], change["kind"]) for change in changes] == expected


def test_too_many_changes_make_the_page_read_again(console: Console, client: Client) -> None:
    for part in range(3):
        client.txn(then=[Put(f"many/{part}/{number}", "") for number in range(limits.CHANGES // 2)])
    with console.stream("changes", prefix="") as messages:
        next(messages)
        deleted = client.delete(prefix("many/")).revision
        assert next_news(messages) == {"busy": True}
        assert next(messages) == {"since": deleted}
        later = client.put("later", "").revision
        assert next_news(messages) == {"changes": [{"key": "later", "kind": "created", "revision": later}]}


def test_the_watch_ends_with_its_page(kvorum: Member) -> None:
    with Console("--endpoints", kvorum.endpoint) as console:
        with console.stream("changes", prefix="") as messages:
            next(messages)
            assert watchers(kvorum) == 1
        wait_until(lambda: watchers(kvorum) == 0, "the end of the watch", limits.QUIET_SECONDS - 1)


def test_the_stream_ends_if_the_cluster_is_gone(kvorum: Member) -> None:
    with (
        Console("--endpoints", kvorum.endpoint, "--command-timeout=2s") as console,
        console.stream("changes", prefix="") as messages,
    ):
        assert "since" in next(messages)
        kvorum.kill()
        (last,) = messages
    assert last["error"] == "unavailable"
    assert "connection refused" in last["message"]


def test_a_very_large_change_is_not_read(console: Console, client: Client) -> None:
    for number in range(limits.CHANGE_BYTES // 1_000_000 + 1):
        client.with_timeout(60).put(b"long/%d" % number + bytes(1_000_000), "")
    with console.stream("changes", prefix="") as messages:
        next(messages)
        deleted = client.delete(prefix("long/")).revision
        assert next_news(messages) == {"busy": True}
        assert next(messages) == {"since": deleted}
