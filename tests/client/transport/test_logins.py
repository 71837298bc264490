"""The client renews its token, against a scripted member."""

import asyncio

import pytest

from kvorum.client import AsyncClient, EtcdError, UnavailableError, limits
from kvorum.errors import (
    ERR_AUTH_NOT_ENABLED,
    ERR_INVALID_AUTH_TOKEN,
    ERR_USER_EMPTY,
    ERR_USER_NOT_FOUND,
    KnownError,
)
from kvorum.proto import rpc_pb2 as pb
from tests.client.scripted import Served, serving
from tests.client.transport.test_broken_servers import silent


def test_a_call_is_repeated_while_tokens_expire_on_the_way(monkeypatch: pytest.MonkeyPatch) -> None:
    """A token with a short TTL can expire while the program blocks its event loop."""
    monkeypatch.setattr(limits, "LONGEST_CALL_RETRY_SECONDS", 0.0)
    attempts = limits.LOGINS + limits.RETRIES
    puts = 0

    def answer(served: Served, stream: int, path: str) -> None:
        nonlocal puts
        puts += path.endswith("Put")
        if path.endswith("Authenticate"):
            served.reply(stream, pb.AuthenticateResponse(token="t"))
        elif puts == attempts:
            served.reply(stream, pb.PutResponse())
        else:
            served.reply(stream, status=str(ERR_INVALID_AUTH_TOKEN.code), text=ERR_INVALID_AUTH_TOKEN.message)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint, user="a", password="b") as client:
            await client.put("a", "1")
            with pytest.raises(EtcdError, match="invalid auth token"):
                await client.put("a", "2")

    asyncio.run(run())
    assert puts == 2 * attempts


def test_a_call_that_waits_for_another_login_says_so() -> None:
    async def run() -> None:
        async with serving(silent) as (endpoint, _), AsyncClient(endpoint, user="a", password="b") as client:
            first = asyncio.create_task(client.get("a"))
            await asyncio.sleep(0)
            with pytest.raises(UnavailableError, match="authentication timed out"):
                await client.with_timeout(0.05).get("a")
            first.cancel()

    asyncio.run(run())


@pytest.mark.parametrize("refusal", [ERR_USER_NOT_FOUND, ERR_USER_EMPTY])
def test_a_refusal_that_may_concern_the_request_is_reported_without_pauses(refusal: KnownError) -> None:
    """While users are disabled, each login succeeds without a token and changes nothing."""
    calls = 0

    def answer(served: Served, stream: int, path: str) -> None:
        nonlocal calls
        calls += not path.endswith("Authenticate")
        error = ERR_AUTH_NOT_ENABLED if path.endswith("Authenticate") else refusal
        served.reply(stream, status=str(error.code), text=error.message)

    async def run() -> None:
        async with serving(answer) as (endpoint, _), AsyncClient(endpoint, user="a", password="b") as client:
            with pytest.raises(EtcdError, match=refusal.message):
                await client.users.remove("c")

    asyncio.run(run())
    assert calls == limits.LOGINS
