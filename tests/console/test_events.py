"""The stream of the watch page."""

from collections.abc import Iterator
from typing import Any

import pytest

from kvorum.client import EVERYTHING, Client, prefix
from kvorum.console import limits
from tests.console.stores import add_revisions, put_keys
from tests.support.clients.console import Console
from tests.support.process import Member

pytestmark = pytest.mark.long


def read(messages: Iterator[Any], until: int) -> tuple[list[Any], Any]:
    """Return the events up to a revision or the end of the stream, and the last message."""
    events = []
    for message in messages:
        events += message.get("events", ())
        if message["after"] >= until:
            break
    return events, message


def test_a_second_stream_continues_the_first(console: Console, client: Client) -> None:
    with console.stream("events", prefix="a") as messages:
        next(messages)
        client.put("b", "")
        revision = client.put("a", "x" * 200).revision
        events, last = read(messages, revision)
    assert events == [
        {"key": "a", "kind": "created", "revision": revision, "size": 200, "preview": "x" * 120}
    ]
    client.put("a", "")
    with console.stream("events", prefix="a", after=last["after"]) as messages:
        events, _ = read(messages, client.delete("a").revision)
    assert [event["kind"] for event in events] == ["changed", "deleted"]


def test_a_stream_says_why_it_cannot_continue(console: Console, client: Client) -> None:
    old, now = client.put("a", "").revision, client.delete("a").revision
    client.compact(now)
    assert console.call("events", prefix="", after=old) == {"gap": "compacted", "first": now, "after": now}
    assert console.call("events", prefix="", after=now + 1) == {"gap": "restored", "after": now}
    assert console.call("events", prefix="", after=now + 1, replay=True) == {"events": [], "after": now + 1}


def test_replays_have_each_event_once(console: Console, client: Client) -> None:
    after = client.put("start", "").revision
    keys, end = put_keys(client, "k", 1200), after + 12
    found: list[str] = []
    while after < end:
        with console.stream("events", prefix="k", after=after, replay=True) as messages:
            events, last = read(messages, end)
        assert len(events) < len(keys)
        found += (event["key"] for event in events)
        after = last["after"]
    assert found == keys


def test_a_busy_stream_accounts_for_all_that_it_skips(console: Console, client: Client) -> None:
    put_keys(client, "k", 1000)
    deleted = client.delete(prefix("k")).revision
    now = client.put("k", "").revision
    with console.stream("events", prefix="k", after=deleted - 1) as messages:
        events, last = read(messages, deleted)
        assert (last["busy"], len(events) + last["omitted"]) == (True, 1000)
        assert next(messages) == {"gap": "busy", "first": now, "after": now}
        assert [event["key"] for event in read(messages, client.put("k2", "").revision)[0]] == ["k2"]


@pytest.mark.slow
def test_an_answer_that_is_too_large_becomes_a_gap(console: Console, client: Client) -> None:
    for number in range(5):
        client.put(str(number) * 1_000_000, "")
    now = client.delete(EVERYTHING).revision
    with console.stream("events", prefix="", after=now - 1) as messages:
        assert read(messages, now) == ([], {"gap": "large", "first": now, "after": now})


@pytest.mark.slow
def test_only_a_replay_reads_a_long_history(member: Member, console: Console, client: Client) -> None:
    after = client.put("a", "").revision
    add_revisions(member, "a", limits.CATCH_UP_REVISIONS // 100 + 1)
    assert console.call("events", prefix="", after=after)["gap"] == "behind"
    assert console.call("events", prefix="", after=after, replay=True) == {"events": [], "after": after}
