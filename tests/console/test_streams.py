"""The lines of a stream."""

import asyncio
from collections.abc import AsyncGenerator

import pytest

from kvorum.console import limits, streams
from kvorum.console.calls import Answer

pytestmark = pytest.mark.long


def test_a_quiet_stream_has_signs_of_life_and_ends_with_its_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SIGN_OF_LIFE_SECONDS", 0.001)
    changed, closed = asyncio.Event(), asyncio.Event()

    async def messages() -> AsyncGenerator[Answer]:
        try:
            await changed.wait()
            yield {}
            await asyncio.Event().wait()
        finally:
            closed.set()

    async def read() -> None:
        lines = streams.lines(messages(), writes=False)
        assert [await anext(lines), await anext(lines)] == [b"\n", b"\n"]
        changed.set()
        assert await anext(line async for line in lines if line.strip()) == b"{}\n"
        assert await anext(lines) == b"\n"
        await lines.aclose()
        assert closed.is_set()

    asyncio.run(read())
