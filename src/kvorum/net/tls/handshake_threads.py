"""Runs the steps of a client's handshake, which may read certificates, outside the event loop.

OpenSSL decodes the keys of all certificates before it checks any. One made-up key can take 0.2 s, and a
server may send any number. OpenSSL releases the interpreter's lock meanwhile. The connections to one other
member have one thread (``dial.py``).
"""

import asyncio
import threading
from contextlib import suppress
from functools import partial

from kvorum.net.tls.channel import Channel


def handshake_in_thread(channel: Channel, data: bytes) -> "asyncio.Future[bool]":
    """Call `Channel.handshake` in a new thread. The caller must not use the channel meanwhile.

    The future has the result or the error, or OSError if no thread can be started. Do not cancel it.
    """
    loop = asyncio.get_running_loop()
    step: asyncio.Future[bool] = loop.create_future()
    step.add_done_callback(asyncio.Future.exception)  # a connection that has ended does not read it

    def work() -> None:
        try:
            finish = partial(step.set_result, channel.handshake(data))
        except Exception as error:
            finish = partial(step.set_exception, error.with_traceback(None))
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(finish)

    try:
        threading.Thread(target=work, name="kvorum-handshake", daemon=True).start()
    except RuntimeError as error:  # the machine has too many processes
        step.set_exception(OSError(str(error)))
    return step
