"""Keys and directories of the v2 API: a stream for the open one, and writes that compare its index."""

import asyncio
from collections.abc import AsyncGenerator

from kvorum.base.golang import MAX_INT64
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.v2_client import FoundNode, V2Key


async def follow(call: PageCall) -> AsyncGenerator[Answer, None]:
    """Yield the ``node`` at ``key``, and again whenever it may have changed.

    A directory has ``count`` entries whose names contain ``filter``. ``rows`` has those from ``offset`` on.
    """
    key, wanted = V2Key(call), call.data("filter", b"")
    offset = call.number("offset", 0, MAX_INT64) if "offset" in call else 0
    while True:
        found = await key.read()
        message = _message(found, wanted, offset)
        found = found._replace(node=None)  # a listing takes much memory
        yield message
        if found.is_cut:
            await asyncio.Event().wait()  # each further read could take the member seconds
        await asyncio.sleep(limits.V2_REST_SECONDS + found.response_bytes / limits.V2_BYTES_PER_SECOND)
        await key.wait(found.store_index)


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


async def put(call: PageCall) -> Answer:
    """Replace the key that has the index ``modified``. With 0, create a key or a directory."""
    key, modified = V2Key(call), call.revision("modified")
    _check_text("key", call.key())
    fields: Answer = {"prevExist": "false", "dir": "true"}
    if not call.flag("is_directory"):
        _check_text("value", value := call.data("value"))
        fields = (
            {"value": value, "prevIndex": modified} if modified else {"value": value, "prevExist": "false"}
        )
    if "ttl" in call:
        fields["ttl"] = call.number("ttl", 1, limits.V2_TTL_SECONDS)
    await key.write("PUT", fields)
    return {}


def _check_text(name: str, data: bytes) -> None:
    if len(data) > limits.V2_VALUE_BYTES:
        raise ConsoleError("invalid", f"the {name} is longer than {limits.V2_VALUE_BYTES} bytes")
    try:
        data.decode()
    except UnicodeDecodeError:
        raise ConsoleError("invalid", f"the {name} is not UTF-8, so the v2 API could not return it") from None


async def delete(call: PageCall) -> Answer:
    """Delete the key or directory that has the index ``modified``. Only ``recursive`` deletes entries."""
    key = V2Key(call)
    if not call.flag("is_directory"):
        await key.write("DELETE", {"prevIndex": call.number("modified", 1, MAX_INT64)})
        return {}
    # The API compares no index of a directory, and would also delete a key that has replaced it.
    node = (await key.read(quorum=True)).node
    if node is None or not node.get("dir") or node.get("modifiedIndex", 0) != call.revision("modified"):
        raise ConsoleError("conflict", "the directory was deleted or replaced")
    await key.write("DELETE", {"recursive" if call.flag("recursive") else "dir": "true"})
    return {}
