"""The search in keys and values."""

from pathlib import Path
from typing import Any

import pytest

from kvorum.client import Client, from_key, prefix, span
from kvorum.console import limits
from tests.client.root import enable_root
from tests.console.stores import put_keys
from tests.support.clients.console import Console
from tests.support.process import Member

pytestmark = pytest.mark.long


def search(console: Console, text: bytes, **fields: Any) -> tuple[dict[str, Any], Any]:
    """Return the hits by key, and the last message."""
    with console.stream("search", **{"text": text, "prefix": "", "within": "both", **fields}) as stream:
        messages = list(stream)
    hits = [hit for message in messages for hit in message.get("hits", ())]
    assert [hit["key"] for hit in hits] == sorted({hit["key"] for hit in hits})
    return {hit["key"]: hit for hit in hits}, messages[-1]


def test_the_options_choose_the_hits(console: Console, client: Client) -> None:
    for key, value in (("a/Red", "1"), ("a/sky", "red"), ("a/x", "r.d"), ("b", "RED")):
        client.put(key, value)
    assert list(search(console, b"Red")[0]) == ["a/Red", "a/sky", "b"]
    assert list(search(console, b"red", prefix="a/")[0]) == ["a/Red", "a/sky"]
    assert list(search(console, b"red", within="keys")[0]) == ["a/Red"]
    assert list(search(console, b"red", within="values")[0]) == ["a/sky", "b"]
    assert list(search(console, b"RED", match_case=True)[0]) == ["b"]
    assert list(search(console, b"r.d")[0]) == ["a/x"]
    assert search(console, b"red", prefix="c")[1]["next"] is None
    assert search(console, b"")[1]["error"] == "invalid"


@pytest.mark.parametrize(
    ("text", "match"),
    [("größe".encode(), "GRÖẞE".encode()), ("λος".encode(), "ΛΟΣ".encode()), (b"\xfeA", b"\xfea")],
)
def test_an_excerpt_has_the_bytes_of_the_match(
    console: Console, client: Client, text: bytes, match: bytes
) -> None:
    client.put("a", "İ".encode() * 500 + b"\xff" * 100 + match + b"end")
    assert search(console, text)[0]["a"]["in_value"] == {
        "parts": ["\xff" * limits.CONTEXT_BYTES, match.decode("latin-1"), "end"],
        "cut": [True, False],
    }


def test_a_search_continues_at_its_revision_until_a_compaction(console: Console, client: Client) -> None:
    keys = put_keys(client, "k", limits.ROWS + 5)
    hits, last = search(console, b"k")
    assert (list(hits), last["searched"], last["left"]) == (keys[:-5], limits.ROWS, 5)
    newer = client.delete(keys[-1]).revision
    assert list(search(console, b"k", start=last["next"], revision=last["revision"])[0]) == keys[-5:]
    client.compact(newer)
    hits, last = search(console, b"k", start=last["next"], revision=last["revision"])
    assert (list(hits), last["revision"], last["next"]) == (keys[-5:-1], newer, None)


def test_a_user_finds_only_permitted_keys(member: Member, tmp_path: Path) -> None:
    with Member(member.program, tmp_path / "guarded", flags=["--bcrypt-cost=4"]) as guarded:
        with Client(guarded.endpoint) as client:
            for key in ("a/1", "a/2", "a/gone", "b", "c", "c1", "inbox", "y"):
                client.put(key, "found")
            client.delete("a/gone")
            client.put("y", "found")
            client.roles.add("reader")
            for keys in (prefix("a/"), span("a/2", "b1"), "a/1", "c", "d", from_key("x"), "y"):
                client.roles.grant("reader", keys, "read")
            client.roles.grant("reader", "inbox", "write")
            client.users.add("ada", "secret")
            client.users.grant("ada", "reader")
        enable_root(guarded.endpoint)
        with Console("--endpoints", guarded.endpoint) as console:
            assert search(console, b"found")[1]["error"] == "login"
            login = console.log_in("ada", "secret")
            hits, last = search(console, b"found", login=login)
            assert (list(hits), last["restricted"]) == (["a/1", "a/2", "b", "c", "y"], True)
            assert not search(console, b"found", login=login, prefix="a/")[1]["restricted"]
            assert search(console, b"found", login=login, prefix="i")[1]["error"] == "denied"
            for name in ("deleted", "events"):
                with console.stream(name, login=login, prefix="c") as messages:
                    assert list(messages)[-1]["error"] == "denied"
            with console.stream("deleted", login=login, prefix="a/") as messages:
                assert sum("deletion" in message for message in messages) == 1
