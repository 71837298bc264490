"""Changes to many keys against a model, and while the store changes."""

import random
from typing import Any

import pytest

from kvorum.client import EVERYTHING, Client, Put
from tests.console.keys.test_bulk import Preview, rename, store
from tests.console.operating import grant
from tests.support.clients.console import Console, RefusedCallError

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(12))
def test_a_random_change_agrees_with_a_model(seed: int, console: Console, client: Client) -> None:
    chance = random.Random(seed)

    def word(least: int, most: int) -> bytes:
        return bytes(chance.choices(b"\0a\xff", k=chance.randint(least, most)))

    model = {word(1, 5): word(0, 9) for _ in range(128)}
    client.txn(then=[Put(*item) for item in model.items()])
    source = word(0, 1)
    keys, starts = [source + word(1, 2) for _ in range(3)], (source + word(0, 2), source + word(1, 2))
    selected = [{"key": key} for key in keys] + [{"key": key, "is_branch": True} for key in starts]
    target, renames, overwrites = word(2, 3), seed % 3 == 1, seed % 2 == 1
    names = {key: target + key[len(source) :] for key in model if key in keys or key.startswith(starts)}
    fields: Any = {"source": source, "target": target, "renames": renames, "overwrites": overwrites}
    if seed % 3 == 0:
        assert Preview(console, "delete", selected=selected).write() == len(names)
        model = {key: value for key, value in model.items() if key not in names}
    elif overwrites and names.keys() & names.values():
        with pytest.raises(RefusedCallError, match="would be overwritten"):
            Preview(console, "copy", selected=selected, **fields)
    else:
        names = {old: new for old, new in names.items() if overwrites or new not in model}
        differing = [old for old, new in names.items() if renames or model.get(new) != model[old]]
        assert Preview(console, "copy", selected=selected, **fields).write() == len(differing)
        model |= {new: model.pop(old) if renames else model[old] for old, new in names.items()}
    assert {kv.key: kv.value for kv in client.range(EVERYTHING)} == model


def test_a_key_does_not_outlive_its_lease(console: Console, leasing: Client) -> None:
    grant(leasing, 7, "a/1")
    preview = rename(console, "a/", "b/")
    leasing.leases.revoke(7)
    assert preview.write() == 0
    assert not store(leasing)
