"""Calls of the services that only members of Kvorum have. A method is named like ``Inspect/Samples``."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Final

from google.protobuf.message import Message

from kvorum.client import AsyncClient, EtcdError
from kvorum.client.errors import error_of
from kvorum.client.transport.session import decode
from kvorum.diagnosis import limits
from kvorum.errors import DEADLINE_EXCEEDED, UNIMPLEMENTED
from kvorum.proto.checkup_pb2 import VitalsRequest, VitalsResponse

_SERVICE: Final = "kvorumpb."


class NeedsKvorumError(EtcdError):
    """The member lacks the method."""


async def ask[R: Message](
    client: AsyncClient, endpoint: str | None, method: str, request: Message, response: type[R]
) -> R:
    """Return the answer of the member at an endpoint, or of any member.

    Raises:
        NeedsKvorumError: The member lacks the method.
        EtcdError: The call has failed in another way.
    """
    try:
        return await client._session.call(
            _SERVICE + method, request, response, client._timeout, repeatable=True, endpoint=endpoint
        )
    except EtcdError as error:
        _check_implemented(error)
        raise


async def stream[R: Message](
    client: AsyncClient, endpoint: str | None, method: str, request: Message, response: type[R]
) -> AsyncGenerator[R]:
    """Yield the messages of the member at an endpoint. Use it with ``aclosing``. Raises as ``ask``."""
    session = client._session
    for is_last_attempt in (False, True):
        call = (
            await session.failover_stream(_SERVICE + method, limits.STATUS_SECONDS)
            if endpoint is None
            else await session.stream(_SERVICE + method, limits.STATUS_SECONDS, endpoint=endpoint)
        )
        try:
            call.write(request.SerializeToString())
            call.finish()
            while (message := await call.read()) is not None:
                yield decode(response, message)
            return
        except EtcdError as error:
            _check_implemented(error)
            if not session.is_stale_token(error) or is_last_attempt:
                raise
        finally:
            call.cancel()


async def vitals(
    client: AsyncClient, endpoint: str | None, seconds: float = limits.STATUS_SECONDS
) -> VitalsResponse:
    """Return what the member at an endpoint, or any member, reports about itself. Raises as ``ask``."""
    answers = stream(client, endpoint, "Checkup/Vitals", VitalsRequest(), VitalsResponse)
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds), aclosing(answers):
            async for answer in answers:
                return answer
    raise error_of(DEADLINE_EXCEEDED, "it does not respond in time")


def _check_implemented(error: EtcdError) -> None:
    if error.code == UNIMPLEMENTED:
        raise NeedsKvorumError(
            UNIMPLEMENTED, "the member is not Kvorum, or runs with --console=false"
        ) from None
