"""The body of a v2 response with a long value. It is an async generator, which mypyc cannot compile."""

from collections.abc import AsyncIterator, Iterator

from kvorum.runtime.tasks import checkpoint, lanes


async def line_in_steps(pieces: Iterator[str]) -> AsyncIterator[bytes]:
    await checkpoint(lanes().long)
    for piece in pieces:
        yield piece.encode()
        await checkpoint(lanes().long)
    yield b"\n"
