"""A connection that sends very many requests at once doesn't hold up others."""

import asyncio

import pytest

from kvorum.base import limits
from kvorum.net.receive_queue import ReceiveQueue


class Connection:
    """Has some pieces to handle, and notes when it handles one."""

    def __init__(self, name: str, pieces: int, log: list[str]) -> None:
        self.name, self.pieces, self.log = name, pieces, log

    def receive_piece(self) -> bool:
        self.log.append(self.name)
        self.pieces -= 1
        if self.pieces < 0:
            raise ValueError(self.name)
        return self.pieces > 0


async def rest(turns: int) -> None:
    for _ in range(turns):
        await asyncio.sleep(0)


def test_connections_take_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECEIVE_SECONDS_PER_TURN", 0.0)
    log: list[str] = []

    async def run() -> None:
        queue = ReceiveQueue()
        queue.add(Connection("a", 3, log))
        queue.add(Connection("b", 1, log))
        assert log == ["a"]
        await rest(1)
        assert log == ["a", "a"]  # other work runs after each piece
        await rest(10)

    asyncio.run(run())
    assert log == ["a", "a", "b", "a"]


def test_connections_share_the_time_of_a_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECEIVE_SECONDS_PER_TURN", 0.0)
    log: list[str] = []

    async def run() -> None:
        queue = ReceiveQueue()
        for name in "abc":
            queue.add(Connection(name, 1, log))
        assert log == ["a"]
        await rest(1)
        assert log == ["a", "b"]
        await rest(10)

    asyncio.run(run())
    assert log == ["a", "b", "c"]


def test_a_failed_connection_leaves_the_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECEIVE_SECONDS_PER_TURN", 0.0)
    log: list[str] = []

    async def run() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _loop, context: log.append("failed"))
        queue = ReceiveQueue()
        with pytest.raises(ValueError, match="worse"):
            queue.add(Connection("worse", 0, log))
        queue.add(Connection("good", 2, log))
        queue.add(Connection("bad", 0, log))
        queue.add(Connection("other", 1, log))
        await rest(10)

    asyncio.run(run())
    assert log == ["worse", "good", "bad", "failed", "other", "good"]
