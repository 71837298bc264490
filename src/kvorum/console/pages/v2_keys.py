"""Keys and directories of the v2 API: a stream for the open one, and writes that compare its index."""

import asyncio
import time
from collections.abc import AsyncGenerator
from datetime import datetime
from typing import Final

from kvorum.base.golang import MAX_INT64
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.v2_client import FoundNode, V2Key

_LAST_SECONDS: Final = 2
"""A directory with at most this TTL may expire between its check and a write."""


async def follow(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the ``node`` at ``key``, and again whenever it may have changed.

    A directory has ``count`` entries whose names contain ``filter``. ``rows`` has those from ``offset`` on.
    ``above`` is the directory above the node that expires first, because it takes the node with it.
    """
    key, wanted = V2Key(call), call.data("filter", b"")
    offset = call.number("offset", 0, MAX_INT64) if "offset" in call else 0
    parents = _Parents(key, call.key())
    while True:
        found = await key.read()
        message = _message(found, wanted, offset)
        found = found._replace(node=None)  # a listing takes much memory
        if message["node"]:
            message |= await parents.expiry()
        yield message
        if found.is_cut:
            await asyncio.Event().wait()  # each further read could take the member seconds
        await asyncio.sleep(limits.V2_REST_SECONDS + found.response_bytes / limits.V2_BYTES_PER_SECOND)
        await key.wait(found.store_index)


class _Parents:
    """The directories above a key. The API gives a TTL only with a listing, so large ones are read rarely."""

    def __init__(self, key: V2Key, path: bytes) -> None:
        self._key = key
        self._paths = [path[: at + 1] for at in range(1, len(path) - 1) if path.startswith(b"/", at)]
        self._expiring: list[Answer] = []
        self._is_denied = False
        self._read_at = self._due = 0.0

    async def expiry(self) -> Answer:
        """Return ``above``, which may be None, and whether the user may not read some directories."""
        if time.monotonic() >= self._due:
            await self._read()
        first = min(self._expiring, key=lambda one: datetime.fromisoformat(one["expiration"]), default=None)
        above = first and first | {"ttl": first["ttl"] - int(time.monotonic() - self._read_at)}
        return {"above": above, "is_above_denied": self._is_denied}

    async def _read(self) -> None:
        self._expiring, self._is_denied, size = [], False, 0
        for path in self._paths:
            try:
                found = await self._key.at(path).read()
            except ConsoleError as error:
                if error.answer["error"] != "denied":
                    raise
                self._is_denied = True
                continue
            size += found.response_bytes
            if found.node and "expiration" in found.node:
                self._expiring.append(_described(found.node, 0) | {"path": path})
        self._read_at = time.monotonic()
        self._due = self._read_at + size / limits.V2_BYTES_PER_SECOND


def _message(found: FoundNode, wanted: bytes, offset: int) -> Answer:
    if found.node is None:
        return {"node": None}
    entries = [entry for entry in found.node.get("nodes", ()) if wanted in _name(entry)]
    offset = min(offset, max(len(entries) - 1, 0) // limits.ROWS * limits.ROWS)
    return {
        "node": _described(found.node, limits.HTTP_BYTES),
        "rows": [_described(entry, limits.PREVIEW_BYTES) for entry in entries[offset : offset + limits.ROWS]],
        "offset": offset,
        "page_rows": limits.ROWS,
        "count": len(entries),
        "is_cut": found.is_cut,
    }


def _name(node: Answer) -> bytes:
    return str(node.get("key", "")).rpartition("/")[2].encode(errors="replace")


def _described(node: Answer, value_bytes: int) -> Answer:
    value = node.get("value", "").encode(errors="replace")
    return {
        "name": _name(node),
        "is_directory": node.get("dir", False),
        "value": value[:value_bytes],
        "size": len(value),
        "ttl": node.get("ttl", 0) if "expiration" in node else None,
        "expiration": node.get("expiration"),
        "created": node.get("createdIndex", 0),
        "modified": node.get("modifiedIndex", 0),
    }


async def put(call: PageCall) -> None:
    """Replace the key that has the index ``modified``. With 0, create a key or a directory.

    With ``expiration``, which is "" for none, replace the TTL of the directory that has it. ``keeps_ttl``
    leaves the expiry of a key as it is. A new node needs its ``directory``, which ends with ``expiring``.
    """
    key, modified = V2Key(call), call.revision("modified")
    _check_text("key", call.key())
    fields: Answer = {"prevExist": "false", "dir": "true"}
    if not call.flag("is_directory"):
        _check_text("value", value := call.data("value"))
        fields = {"value": value}
        fields |= {"prevIndex": modified} if modified else {"prevExist": "false"}
    if "ttl" in call:
        fields["ttl"] = call.number("ttl", 1, limits.V2_TTL_SECONDS)
    if call.flag("keeps_ttl"):
        fields |= _remaining_ttl((await key.read(quorum=True)).node)
    if "expiration" in call:
        await _check_directory(key, call)
        fields["prevExist"] = "true"
    for name in ("directory", "expiring"):
        if name in call:
            await _check_parent(key.at(call.data(name)), expires=name == "expiring")
    await key.write("PUT", fields)


def _remaining_ttl(node: Answer | None) -> Answer:
    """Return the field with which a write keeps the expiry. The API takes only whole seconds from now."""
    if not node or "expiration" not in node:
        return {}
    # The member rounds up, so each edit would add time. This clock only decides the rounding.
    left = datetime.fromisoformat(node["expiration"]).timestamp() - time.time()
    ttl = node.get("ttl", 0)
    return {"ttl": max(ttl - (left < ttl - 0.5), 1)}


async def _check_parent(directory: V2Key, *, expires: bool) -> None:
    """Refuse a directory that may be gone at the write, because the API would create it without a TTL."""
    try:
        node = (await directory.read(quorum=True)).node
    except ConsoleError as error:
        if error.answer["error"] == "denied":
            return  # a user may have a permission for only one key
        raise
    if not node or ("expiration" in node and node.get("ttl", 0) <= _LAST_SECONDS):
        raise ConsoleError("outdated", "the directory has expired, is about to expire, or was deleted")
    if expires and "expiration" not in node:
        raise ConsoleError("outdated", "the directory no longer has a TTL")


def _check_text(name: str, data: bytes) -> None:
    if len(data) > limits.V2_VALUE_BYTES:
        raise ConsoleError("invalid", f"the {name} is longer than {limits.V2_VALUE_BYTES} bytes")
    try:
        data.decode()
    except UnicodeDecodeError:
        raise ConsoleError("invalid", f"the {name} is not UTF-8, so the v2 API could not return it") from None


async def delete(call: PageCall) -> None:
    """Delete the key or directory that has the index ``modified``. Only ``recursive`` deletes entries."""
    key = V2Key(call)
    if call.flag("is_directory"):
        await _check_directory(key, call)
        await key.write("DELETE", {"recursive" if call.flag("recursive") else "dir": "true"})
    else:
        await key.write("DELETE", {"prevIndex": call.number("modified", 1, MAX_INT64)})


async def _check_directory(key: V2Key, call: PageCall) -> None:
    """Refuse a changed directory. The API cannot compare one, and would write a key in its place."""
    node = (await key.read(quorum=True)).node
    if node is None or not node.get("dir") or not _is_as_shown(node, call):
        raise ConsoleError("conflict", "the directory was deleted, replaced or changed")


def _is_as_shown(node: Answer, call: PageCall) -> bool:
    # A new TTL does not change the index of a directory.
    has_ttl = "expiration" not in call or node.get("expiration", "") == call.text("expiration")
    return has_ttl and bool(node.get("modifiedIndex", 0) == call.revision("modified"))


async def find_outcome(call: PageCall) -> Answer:
    """Return the ``outcome`` of a ``put`` sent ``seconds`` ago, or without ``value``, of a ``delete``.

    The words are those of ``keys/outcome.py``. The API has no history, so only the present node can tell.
    """
    node = (await V2Key(call).read(quorum=True)).node
    if node is None:
        is_open = not call.revision("modified") and "expiration" not in call
        return {"outcome": "written" if "value" not in call else "open" if is_open else "unknown"}
    if _is_as_shown(node, call):
        return {"outcome": "open"}
    found = _described(node, limits.HTTP_BYTES)
    has_ttl = (found["ttl"] is not None) == call.flag("keeps_ttl")
    if "ttl" in call:
        ttl = call.number("ttl", 1, limits.V2_TTL_SECONDS)
        least = ttl - call.number("seconds", 0, MAX_INT64) - 1
        has_ttl = found["ttl"] is not None and least <= found["ttl"] <= ttl
    wanted = (call.flag("is_directory"), call.data("value") if "value" in call else None)
    is_written = has_ttl and (found["is_directory"], found["value"]) == wanted
    return {"outcome": "written" if is_written else "unknown"}
