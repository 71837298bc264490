"""The list of deleted keys."""

from typing import Any

import pytest

from kvorum.client import Client, prefix
from kvorum.console import limits
from tests.console.stores import add_revisions, put_keys
from tests.support.clients.console import Console
from tests.support.process import Member

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _without_history(client: Client) -> None:
    client.compact(client.put("start", "").revision)


def deletions(console: Console, branch: str, until: int = 0) -> list[Any]:
    """Return all deletions, with as many calls as that takes."""
    with console.stream("deleted", prefix=branch, until=until) as stream:
        messages = list(stream)
    found, last = [one["deletion"] for one in messages if "deletion" in one], messages[-1]
    assert sum(len(one["rows"]) for one in found[:-1]) < limits.DELETED_ROWS
    return found + (deletions(console, branch, last["next"]) if last["next"] > last["oldest"] else [])


def test_deletions_come_newest_first_until_the_compaction(console: Console, client: Client) -> None:
    for key in ("a/1", "a/2", "b"):
        client.put(key, key * 100)
    first, second, _ = (client.delete(key).revision for key in ("a/1", "a/2", "b"))
    client.put("a/1", "again")
    newer, older = deletions(console, "a/")
    assert (newer["revision"], older["revision"]) == (second, first)
    assert newer["rows"] == [{"key": "a/2", "exists": False, "size": 300, "preview": "a/2" * 40}]
    assert older["rows"] == [{"key": "a/1", "exists": True, "size": 300, "preview": "a/1" * 40}]
    assert deletions(console, "a/", first) == [older]
    assert deletions(console, "c") == []
    client.compact(first)
    assert deletions(console, "a/") == [newer]
    assert console.call("deleted", prefix="")["oldest"] == first


def test_large_deletions_are_counted_and_do_not_hide_older_ones(console: Console, client: Client) -> None:
    keys = put_keys(client, "k", 300)
    for hundred in range(3):
        client.delete(prefix(f"k0{hundred}"))
    found = [(one["count"], [row["key"] for row in one["rows"]]) for one in deletions(console, "")]
    assert found == [(100, keys[at : at + limits.KEYS_PER_DELETION]) for at in (200, 100, 0)]


def test_a_deletion_is_found_after_rounds_without_an_answer(
    member: Member, console: Console, client: Client
) -> None:
    add_revisions(member, "a", 21)
    revision = client.delete("a").revision
    add_revisions(member, "a", 11)
    assert [one["revision"] for one in deletions(console, "a")] == [revision]
