"""Forwards calls to a member without changes.

A unary call costs one task. The memory of waiting calls is bounded, with a reserve for clients that have few.
A stream waits for the client to read before it forwards more, and for the member likewise. When a client's
deadline has passed, the server cancels the call here, and this ends the call to the member.
"""

import asyncio
import functools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final, final

from kvorum.base.limits import ASSURED_WAITING_CALLS, WAITING_CALL_BYTES
from kvorum.client.transport.failover_stream import FailoverStream
from kvorum.errors import INTERNAL, RESOURCE_EXHAUSTED, EtcdError
from kvorum.net.grpc.connection import UnaryHandler
from kvorum.net.grpc.messages import StatusError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proxy.grpc.upstream import CLIENT, Metadata, Upstream, forwarded_metadata
from kvorum.runtime.memory import MemoryBudget

type SendRequest = Callable[[bytes], Awaitable[bytes]]
"""Sends a request to a member on behalf of one call. Raises EtcdError."""
type MethodWrapper = Callable[[bytes, SendRequest, Metadata], Awaitable[bytes]]
"""Produces the response to a request, using `SendRequest` as needed. Raises EtcdError or StatusError."""


@final
class Passthrough:
    def __init__(self, upstream: Upstream) -> None:
        self._upstream: Final = upstream
        self._loop: Final = asyncio.get_running_loop()
        self._tasks: Final[set[asyncio.Task[None]]] = set()
        self._waiting_calls: Final = MemoryBudget().waiting_calls

    def unary(self, method: str, *, repeatable: bool, wrapper: MethodWrapper | None = None) -> UnaryHandler:
        """Return the handler of a unary method. ``wrapper`` may change requests and responses."""

        def handler(call: UnaryCall, message: bytes) -> None:
            size = WAITING_CALL_BYTES + len(message)
            pool = self._waiting_calls
            has_few = pool.owners.get(call.connection, 0) < ASSURED_WAITING_CALLS * WAITING_CALL_BYTES
            if pool.used + size > pool.limit * (2 if has_few else 1):
                call.fail(RESOURCE_EXHAUSTED, "grpc: too many calls wait for members")
                return
            task = self._loop.create_task(self._answer(call, method, message, wrapper, repeatable=repeatable))
            self._tasks.add(task)
            pool.add(size, call.connection)
            task.add_done_callback(functools.partial(self._done, size, call.connection))
            call.on_cancel = functools.partial(_cancel, task)

        return handler

    def _done(self, size: int, client: object, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._waiting_calls.add(-size, client)

    def stream(self, method: str) -> Callable[[StreamCall], Coroutine[Any, Any, None]]:
        async def handler(call: StreamCall) -> None:
            CLIENT.set(call.connection)
            async with self._upstream.failover_stream(method, forwarded_metadata(call.metadata())) as stream:
                asking = self._loop.create_task(_forward_requests(call, stream))
                try:
                    while (answer := await stream.read()) is not None:
                        await call.write(answer)
                finally:
                    asking.cancel()

        return handler

    async def _answer(
        self, call: UnaryCall, method: str, message: bytes, wrapper: MethodWrapper | None, *, repeatable: bool
    ) -> None:
        CLIENT.set(call.connection)
        metadata = forwarded_metadata(call.metadata())

        async def send(request: bytes) -> bytes:
            return await self._upstream.unary(method, request, metadata, repeatable=repeatable)

        try:
            answer = await (send(message) if wrapper is None else wrapper(message, send, metadata))
        except (EtcdError, StatusError) as error:
            call.fail(error.code, error.message)
        except Exception as error:  # for example, a token with control characters
            call.connection.handler_failed(call, error)
            call.fail(INTERNAL, "internal error")
        else:
            call.reply(answer)


async def _forward_requests(call: StreamCall, stream: FailoverStream) -> None:
    while (message := await call.read()) is not None:
        stream.write(message)
        del message  # it may be long, and the next request may never come
        await stream.call.drained()
    stream.finish()


def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
