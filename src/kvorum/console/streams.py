"""Turns the messages of a stream into lines (``calls.py``), with signs of life between them."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Final

from kvorum.client import EtcdError
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError, console_error, encode

_SIGN_OF_LIFE: Final = b"\n"


async def lines(messages: AsyncGenerator[Answer], *, writes: bool) -> AsyncGenerator[bytes]:
    """Yield the lines of a stream, no faster than the browser reads them."""
    queue: asyncio.Queue[bytes] = asyncio.Queue()
    # One task reads all messages, because a timeout in their generator belongs to a task.
    reading = asyncio.create_task(_read(messages, queue))
    reading.add_done_callback(lambda _: queue.shutdown())
    try:
        with suppress(asyncio.QueueShutDown):
            while True:
                yield (line := await _next_line(queue))
                if line != _SIGN_OF_LIFE:
                    queue.task_done()
        reading.result()
        yield b"null\n"
    except ConsoleError as error:
        yield encode(error.answer)
    except EtcdError as error:
        yield encode(console_error(error, writes=writes).answer)
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)


async def _read(messages: AsyncGenerator[Answer], queue: asyncio.Queue[bytes]) -> None:
    async with aclosing(messages):
        async for message in messages:
            queue.put_nowait(encode(message))
            await queue.join()


async def _next_line(queue: asyncio.Queue[bytes]) -> bytes:
    try:
        async with asyncio.timeout(limits.SIGN_OF_LIFE_SECONDS):
            return await queue.get()
    except TimeoutError:
        return _SIGN_OF_LIFE
