"""Keys and branches that the user has selected, and their export."""

from base64 import b64encode
from bisect import bisect_right
from collections.abc import AsyncGenerator
from typing import Final, final

from kvorum.client import KeyRange, KeyValue, KeyValues, prefix
from kvorum.console import limits
from kvorum.console.calls import ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.diagnosis.scan import scan
from kvorum.proto import rpc_pb2 as pb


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


async def export(call: PageCall) -> AsyncGenerator[bytes]:
    """Yield the selected keys as of ``revision``, as ``etcdctl get -w json`` prints them. 0 is now."""
    selection = SelectedKeys(call, call.revision("revision", 0))
    request = pb.RangeRequest(key=selection.ranges[0].start, count_only=True)
    header = (await call.client.call("KV/Range", request, pb.RangeResponse, repeatable=True)).header
    selection.revision = selection.revision or header.revision
    numbers = (header.cluster_id, header.member_id, selection.revision, header.raft_term)
    head = b'{"header":{"cluster_id":%d,"member_id":%d,"revision":%d,"raft_term":%d}' % numbers
    count = 0
    async for _, found in selection.slices():
        yield (b"," if count else head + b',"kvs":[') + b",".join(map(_exported, found))
        count += len(found)
    yield b'],"count":%d}\n' % count if count else head + b"}\n"


def _exported(kv: KeyValue) -> bytes:
    """Unlike etcdctl, write an empty value. Otherwise a file could look like one from ``--keys-only``."""
    value = b',"value":"%b"' % b64encode(kv.value)
    lease = b',"lease":%d' % kv.lease if kv.lease else b""
    fields = (b64encode(kv.key), kv.create_revision, kv.mod_revision, kv.version, value, lease)
    return b'{"key":"%b","create_revision":%d,"mod_revision":%d,"version":%d%b%b}' % fields
