"""The versions of a key, across deletions and compactions."""

from pathlib import Path
from typing import Any

import pytest

from kvorum.client import Client
from kvorum.console import limits
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member

pytestmark = pytest.mark.long


def whole_history(console: Console, key: str) -> tuple[list[Any], bool]:
    versions = []
    revision: int | None = 0
    while revision is not None:
        part = console.call("history", key=key, revision=revision)
        assert len(part["versions"]) <= limits.VERSIONS
        versions += part["versions"]
        revision = part["next"]
    return versions, part["compacted"]


def test_the_history_has_each_change_across_deletions(console: Console, client: Client) -> None:
    changes: list[tuple[int, str | None]] = []
    for puts, others in ((1, 0), (25, limits.TRANSACTION_ROWS - 1), (1, limits.TRANSACTION_ROWS), (2, 1)):
        for number in range(puts):
            text = f"{number} " * 100
            changes.append((client.put("lives", text).revision, text[: limits.PREVIEW_BYTES]))
        changes.append((client.delete("lives").revision, None))
        for _ in range(others):
            client.put("other", "")
    versions, _ = whole_history(console, "lives")
    assert [(one["mod_revision"], one.get("preview")) for one in versions] == changes[::-1]
    assert whole_history(console, "never written")[0] == []


def test_an_existing_key_is_searched_only_on_request(console: Console, client: Client) -> None:
    key = "long" * 50_000
    client.put(key, "first")
    client.delete(key)
    client.put(key, "second")
    part = console.call("history", key=key, revision=0)
    assert [one["preview"] for one in part["versions"]] == ["second"]
    assert console.call("history", key=key, revision=part["next"])["versions"][0]["deleted"]


def test_the_search_reaches_the_compacted_revision(console: Console, client: Client) -> None:
    client.compact(client.put("gone", "last").revision)
    client.delete("gone")
    for _ in range(10):
        client.put("other", "")
    versions, compacted = whole_history(console, "gone")
    assert ([one.get("preview") for one in versions], compacted) == ([None, "last"], True)


def test_the_search_works_with_small_transactions(tmp_path: Path) -> None:
    with (
        Member(process.kvorum(), tmp_path / "member.etcd", flags=["--max-txn-ops=1"]) as member,
        Client(member.endpoint) as client,
        Console("--endpoints", member.endpoint) as console,
    ):
        assert whole_history(console, "gone") == ([], False)
        client.put("gone", "last")
        client.delete("gone")
        assert [one["mod_revision"] for one in whole_history(console, "gone")[0]] == [3, 2]
        for _ in range(2 * limits.VERSIONS):  # more revisions than one call can try
            client.put("other", "")
        part = console.call("history", key="gone", revision=0)
        assert [one["mod_revision"] for one in part["versions"]] == [3, 2]


def test_the_oldest_version_after_a_compaction_can_be_read(console: Console, client: Client) -> None:
    client.put("colour", "red")
    client.put("colour", "green")
    client.compact(client.put("other", "").revision)
    client.put("colour", "blue")
    versions, compacted = whole_history(console, "colour")
    assert ([one["preview"] for one in versions], compacted) == (["blue", "green"], True)
    assert console.call("get", key="colour", revision=versions[1]["read_at"])["kv"]["value"] == "green"
    with pytest.raises(RefusedCallError, match="410 compacted"):
        console.call("get", key="colour", revision=versions[1]["mod_revision"])
