"""Writes the JSON of a large answer in several turns of the event loop."""

from collections.abc import AsyncGenerator

from google.protobuf.descriptor import Descriptor

from kvorum.features.gateway import to_json
from kvorum.runtime.memory import BufferedConnection, ConnectionPool
from kvorum.runtime.piece_reader import PieceReader
from kvorum.runtime.tasks import checkpoint, lanes


async def write_in_steps(
    kind: Descriptor, answer: PieceReader, unsent: ConnectionPool, client: BufferedConnection
) -> AsyncGenerator[bytes]:
    """Yield the JSON of a large message in pieces, and let other work run between them.

    The message is read only as fast as the pieces are taken. What is in memory of it counts among the bytes
    that the client has not read.

    Raises:
        EtcdError: as ``PieceReader.read``.
    """

    def read() -> bytes:
        part = answer.read()
        unsent.note(client, answer.memory_bytes + len(part))
        return part

    pieces: list[bytes] = []
    try:
        for _ in to_json.write_parts(kind, read, answer.length, pieces):
            if pieces:
                yield to_json.take(pieces)
            await checkpoint(lanes().long, client)
        yield to_json.take(pieces)
    finally:
        answer.close()
        unsent.forget(client)
