"""Runs the steps of handshakes that may read certificates, outside the event loop.

OpenSSL decodes the keys of all certificates before it checks any. One made-up key can take 0.2 s, and a
handshake has space for dozens. OpenSSL releases the interpreter's lock meanwhile.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Final, final

from kvorum.tls.channel import Channel

THREADS: Final = 4
"""For each listener, and for connections to members. With one, a slow handshake would delay all others."""


@final
class HandshakeThreads:
    """A few threads, which begin when they are needed, and end with this object."""

    def __init__(self) -> None:
        self._pool: Final = ThreadPoolExecutor(THREADS, "kvorum-handshake")

    def handshake(self, channel: Channel, data: bytes) -> "asyncio.Future[bool]":
        """Call `Channel.handshake` in a thread. The caller must not use the channel meanwhile.

        The future has its result or its error, or OSError if no thread can be started.
        """
        loop = asyncio.get_running_loop()
        try:
            return loop.run_in_executor(self._pool, channel.handshake, data)
        except RuntimeError as error:  # the machine has too many processes
            failed: asyncio.Future[bool] = loop.create_future()
            failed.set_exception(OSError(str(error)))
            return failed
