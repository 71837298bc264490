"""``dump keys``: print the keys of a stopped member, at any revision that is not compacted."""

import base64
import json
import sys
from dataclasses import dataclass

from kvorum.base.golang import quote
from kvorum.base.key_range import prefix_end
from kvorum.storage.mvcc.keyvalue import key_of, parse, value_of
from kvorum.storage.mvcc.revision import is_tombstone, main_of, sub_of
from kvorum.storage.mvcc.store import Store


@dataclass(frozen=True)
class Selection:
    prefix: bytes = b""
    revision: int = 0
    limit: int = 0
    keys_only: bool = False
    as_json: bool = False


def dump_keys(store: Store, chosen: Selection) -> None:
    """Print one key on each line, in order.

    Raises:
        CompactedError, FutureRevisionError: The revision is not available.
    """
    start, end = chosen.prefix or b"\0", prefix_end(chosen.prefix) or b"\0"
    found = store.range(start, end, limit=chosen.limit, revision=chosen.revision, keys_only=chosen.keys_only)
    if not chosen.as_json:
        sys.stdout.write("create\tmod\tversion\tlease\tkey" + ("\n" if chosen.keys_only else "\tvalue\n"))
    for kv in found.kvs:
        sys.stdout.write(_json(kv, chosen) if chosen.as_json else _line(kv, chosen))


def dump_history(store: Store, chosen: Selection) -> None:
    """Print each record of the revision tree on a line, oldest first."""
    shown = 0
    for packed, kv in store.records(b"\0"):
        if not key_of(kv).startswith(chosen.prefix):
            continue
        if chosen.revision and main_of(packed) > chosen.revision:
            break
        if chosen.limit and shown >= chosen.limit:
            break
        shown += 1
        what = "delete" if is_tombstone(packed) else "put"
        value = "" if chosen.keys_only or is_tombstone(packed) else f"\t{quote(value_of(kv))}"
        sys.stdout.write(f"{main_of(packed)}.{sub_of(packed)}\t{what}\t{quote(key_of(kv))}{value}\n")


def _line(kv: bytes, chosen: Selection) -> str:
    view = parse(kv)
    value = "" if chosen.keys_only else f"\t{quote(value_of(kv))}"
    numbers = f"{view.create_revision}\t{view.mod_revision}\t{view.version}\t{view.lease:x}"
    return f"{numbers}\t{quote(view.key)}{value}\n"


def _json(kv: bytes, chosen: Selection) -> str:
    view = parse(kv)
    shown: dict[str, object] = {
        "key": base64.b64encode(view.key).decode(),
        "create_revision": view.create_revision,
        "mod_revision": view.mod_revision,
        "version": view.version,
    }
    if not chosen.keys_only:
        shown["value"] = base64.b64encode(value_of(kv)).decode()
    if view.lease:
        shown["lease"] = view.lease
    return json.dumps(shown, separators=(",", ":")) + "\n"
