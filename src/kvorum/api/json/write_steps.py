"""Writes the JSON of a large answer in several turns of the event loop."""

import mmap
from collections.abc import AsyncIterator

from google.protobuf.descriptor import Descriptor

from kvorum.api.json import to_json
from kvorum.runtime.memory import BufferedConnection, ConnectionPool
from kvorum.runtime.tasks import checkpoint, lanes


async def write_in_steps(
    kind: Descriptor, answer: list[bytes], unsent: ConnectionPool, client: BufferedConnection
) -> AsyncIterator[bytes]:
    """Yield the JSON of a large message in pieces, and let other work run between them.

    Meanwhile the message counts among the bytes that the client has not read. ``answer`` is the message in
    pieces, which are removed.
    """
    pieces: list[bytes] = []
    size = sum(map(len, answer))
    unsent.note(client, size)
    try:
        # A bytearray would fill all its memory at once, or copy itself while it grows.
        message = mmap.mmap(-1, size, access=mmap.ACCESS_COPY)
        answer.reverse()
        while answer:
            await checkpoint(lanes().long)
            message.write(answer.pop())
        for _ in to_json.write(kind, memoryview(message), pieces):
            if pieces:
                yield to_json.take(pieces)
            await checkpoint(lanes().long)
        yield to_json.take(pieces)
    finally:
        unsent.forget(client)
