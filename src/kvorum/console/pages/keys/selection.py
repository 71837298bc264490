"""Keys and branches that the user has selected, and their export."""

from bisect import bisect_right
from collections.abc import AsyncGenerator
from typing import Final, final

from kvorum.client import KeyRange, KeyValues, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.revisions import current_revision
from kvorum.diagnosis.key_files import EMPTY_EXPORT, exported_line
from kvorum.diagnosis.scan import scan


@final
class SelectedKeys:
    """The field ``selected`` of a call: objects with a ``key``, which is a prefix if ``is_branch`` is set."""

    def __init__(self, call: PageCall, revision: int = 0) -> None:
        self._client: Final = call.client
        self.revision = revision
        """The revision of all reads. If it is 0, the first read sets it."""
        self.ranges: Final[list[KeyRange]] = []
        """In the order of their keys, and without overlaps."""
        items = call.objects("selected", limits.SELECTED_ROWS)
        ranges = [
            prefix(one.data("key")) if one.flag("is_branch") else KeyRange(one.key(), b"") for one in items
        ]
        widest_first = sorted(ranges, key=lambda keys: (keys.end == b"\0", keys.end), reverse=True)
        for keys in sorted(widest_first, key=lambda keys: keys.start):
            if keys.start not in self:
                self.ranges.append(keys)
        if not self.ranges:
            raise ConsoleError("invalid", "no key is selected")

    def __contains__(self, key: bytes) -> bool:
        if not (after := bisect_right(self.ranges, key, key=lambda keys: keys.start)):
            return False
        start, end = self.ranges[after - 1]
        return key == start or key < end or end == b"\0"

    async def slices(self) -> AsyncGenerator[tuple[KeyRange, KeyValues]]:
        """Yield the selected keys in their order. Each slice has at least one, and comes with its range."""
        for keys in self.ranges:
            start, done = keys.start, 0
            async for found in scan(self._client, keys, revision=self.revision):
                self.revision, done = found.revision, done + len(found)
                if found:
                    end = found[-1].key + b"\0" if done < found.total else keys.end
                    yield KeyRange(start, end), found
                    start = end


async def export_revision(call: PageCall) -> Answer:
    """Return the present ``revision``, which the page needs because an export does not name it."""
    return {"revision": await current_revision(call.client, SelectedKeys(call).ranges[0].start)}


async def export(call: PageCall) -> AsyncGenerator[bytes]:
    """Yield the selected keys as of ``revision``, as ``kvorumctl export --text`` prints them. 0 is now."""
    selection = SelectedKeys(call, call.revision("revision", 0))
    selection.revision = selection.revision or await current_revision(call.client, selection.ranges[0].start)
    count = sum([await call.client.count(keys, revision=selection.revision) for keys in selection.ranges])
    async for _, found in selection.slices():
        yield "".join(f"{exported_line(kv, count, is_text=True)}\n" for kv in found).encode()
    if not count:
        yield f"{EMPTY_EXPORT}\n".encode()
