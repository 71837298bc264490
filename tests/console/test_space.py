"""The calls about space."""

import pytest

from kvorum.client import Client, Put
from tests.support.clients.console import Console

pytestmark = pytest.mark.long


def test_the_rows_of_the_tree_have_the_sizes_of_a_survey(console: Console, client: Client) -> None:
    client.txn(then=[Put(key, bytes(1000)) for key in ("du/a/1", "du/a/2", "du/b", "du/c/1", "du/d/1")])
    with console.stream("space", prefix="du/", fresh=True) as messages:
        *_, space = messages
    assert space["total"]["keys"] == 5
    assert [row["key"] for row in space["prefixes"]] == ["du/a/", "du/c/", "du/d/"]
    ranges = [{"first": "du/a/", "last": "du/b"}, {"first": "du/d/", "last": "du/d/"}]
    with console.stream("sizes", prefix="du/", separator="/", ranges=ranges) as messages:
        sizes = {row["key"]: row["current_bytes"] for message in messages for row in message["rows"]}
    assert {key: size // 1000 for key, size in sizes.items()} == {"du/a/": 2, "du/b": 1, "du/d/": 1}
    assert sizes["du/a/"] == space["prefixes"][0]["current_bytes"]
