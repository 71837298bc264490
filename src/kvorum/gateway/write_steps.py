"""Writes the JSON of a large answer in several turns of the event loop."""

from collections.abc import AsyncIterator

from google.protobuf.descriptor import Descriptor

from kvorum.gateway import to_json
from kvorum.rpc.buffer_limit import BufferedConnection, BufferLimit
from kvorum.rpc.turn_steps import TurnSteps


async def write_in_steps(
    kind: Descriptor, answer: list[bytes], steps: TurnSteps, unsent: BufferLimit, client: BufferedConnection
) -> AsyncIterator[bytes]:
    """Yield the JSON of a large message in pieces, and let other work run between them.

    Meanwhile the message counts among the bytes that the client has not read. ``answer`` is the message in
    pieces, which are removed.
    """
    pieces: list[bytes] = []
    unsent.note(client, sum(map(len, answer)))
    try:
        message = bytearray()
        answer.reverse()
        while answer:
            await steps.next()
            message += answer.pop()
        for _ in to_json.write(kind, memoryview(message), pieces):
            if pieces:
                yield to_json.take(pieces)
            await steps.next()
        yield to_json.take(pieces)
    finally:
        unsent.forget(client)
