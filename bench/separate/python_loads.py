"""The loads of ``bench.python_clients``, for one library: python_loads.py <module> <port> [asyncio].

This program runs in the library's own environment, so it imports nothing else from this repository. For each
line "<load> <seconds>" that it reads, it prints the number of operations, their time and their CPU time.
Every load checks the results that it gets, and reads the fields that a program would read.
"""

import asyncio
import importlib
import os
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import Final

VALUE: Final = b"v" * 100
KEYS: Final = 10_000
"""The keys below ``many/``. Nothing else has written them, so they are also the history of that prefix."""
THREADS: Final = 8
TASKS: Final = 64

Step = Callable[[], int]
"""Makes a call, and returns how many operations that counts for."""


class Etcd3:
    """The steps with the interface of python-etcd3."""

    def __init__(self, module: ModuleType, port: int) -> None:
        self.etcd = module.client("127.0.0.1", port, timeout=30)
        self.events = None

    def get(self) -> int:
        value, metadata = self.etcd.get("read")
        assert value == VALUE
        assert metadata.mod_revision
        return 1

    def put(self) -> int:
        assert self.etcd.put("written", VALUE).header.revision
        return 1

    def transaction(self) -> int:
        make = self.etcd.transactions
        succeeded, responses = self.etcd.transaction(
            [make.value("read") == VALUE], [make.put("written", VALUE), make.get("read")], []
        )
        assert succeeded
        assert responses[1][0][0] == VALUE
        return 1

    def prefix(self) -> int:
        assert len({metadata.key: value for value, metadata in self.etcd.get_prefix("many/")}) == KEYS
        return KEYS

    def history(self) -> int:
        events, cancel = self.etcd.watch_prefix("many/", start_revision=1)
        assert len({event.key: event.value for _, event in zip(range(KEYS), events, strict=False)}) == KEYS
        cancel()
        return KEYS

    def event(self) -> int:
        key = f"watched/{os.getpid()}"
        self.events = self.events or self.etcd.watch(key)[0]
        assert self.etcd.put(key, VALUE).header.revision == next(self.events).mod_revision
        return 1


class Native:
    """The same steps with ``kvorum.client``."""

    def __init__(self, module: ModuleType, port: int) -> None:
        self.module = module
        self.etcd = module.Client(f"127.0.0.1:{port}", timeout=30)
        self.events = None

    def get(self) -> int:
        found = self.etcd.get("read")
        assert found.value == VALUE
        assert found.mod_revision
        return 1

    def put(self) -> int:
        assert self.etcd.put("written", VALUE).revision
        return 1

    def transaction(self) -> int:
        make = self.module
        done = self.etcd.txn(
            when=[make.value("read") == VALUE], then=[make.Put("written", VALUE), make.Get("read")]
        )
        assert done
        assert done.results[1][0].value == VALUE
        return 1

    def prefix(self) -> int:
        assert len({kv.key: kv.value for kv in self.etcd.range(self.module.prefix("many/"))}) == KEYS
        return KEYS

    def history(self) -> int:
        with self.etcd.watch(self.module.prefix("many/"), start_revision=1) as events:
            found = {event.key: event.value for _, event in zip(range(KEYS), events, strict=False)}
        assert len(found) == KEYS
        return KEYS

    def event(self) -> int:
        key = f"watched/{os.getpid()}"
        self.events = self.events or self.etcd.watch(key).__enter__()
        assert self.etcd.put(key, VALUE).revision == next(self.events).kv.mod_revision
        return 1


class Aetcd:
    """The steps for asyncio with aetcd."""

    def __init__(self, module: ModuleType, port: int) -> None:
        self.etcd = module.Client("127.0.0.1", port, timeout=30)

    async def get(self) -> int:
        found = await self.etcd.get(b"read")
        assert found.value == VALUE
        assert found.mod_revision
        return 1

    async def put(self) -> int:
        assert (await self.etcd.put(b"written", VALUE)).header.revision
        return 1

    async def transaction(self) -> int:
        make = self.etcd.transactions
        succeeded, responses = await self.etcd.transaction(
            [make.value(b"read") == VALUE], [make.put(b"written", VALUE), make.get(b"read")], []
        )
        assert succeeded
        assert responses[1][0][0] == VALUE
        return 1

    async def prefix(self) -> int:
        assert len({kv.key: kv.value for kv in await self.etcd.get_prefix(b"many/")}) == KEYS
        return KEYS


class AsyncNative:
    """The same steps with ``AsyncClient``."""

    def __init__(self, module: ModuleType, port: int) -> None:
        self.module = module
        self.etcd = module.AsyncClient(f"127.0.0.1:{port}", timeout=30)

    get = Aetcd.get

    async def put(self) -> int:
        assert (await self.etcd.put(b"written", VALUE)).revision
        return 1

    async def transaction(self) -> int:
        make = self.module
        done = await self.etcd.txn(
            when=[make.value(b"read") == VALUE], then=[make.Put(b"written", VALUE), make.Get(b"read")]
        )
        assert done
        assert done.results[1][0].value == VALUE
        return 1

    async def prefix(self) -> int:
        assert len({kv.key: kv.value for kv in await self.etcd.range(self.module.prefix(b"many/"))}) == KEYS
        return KEYS


def repeat(step: Step, seconds: float) -> int:
    """Repeat a step until the time is over, at least once. Returns the number of operations."""
    until, count = time.perf_counter() + seconds, step()
    while time.perf_counter() < until:
        count += step()
    return count


def in_threads(step: Step, seconds: float) -> int:
    """Do the same in several threads, which share the client."""
    with ThreadPoolExecutor(THREADS) as pool:
        return sum(pool.map(repeat, [step] * THREADS, [seconds] * THREADS))


async def repeat_async(step: Callable[[], Awaitable[int]], seconds: float) -> int:
    """Do the same in a task."""
    until, count = time.perf_counter() + seconds, await step()
    while time.perf_counter() < until:
        count += await step()
    return count


async def main_async() -> None:
    module, port = sys.argv[1], int(sys.argv[2])
    steps = (AsyncNative if module == "kvorum.client" else Aetcd)(importlib.import_module(module), port)
    async with steps.etcd:
        while line := await asyncio.to_thread(sys.stdin.readline):
            load, seconds = line.split()
            name, _, concurrent = load.partition("-")
            step, tasks = getattr(steps, name), TASKS if concurrent else 1
            started, used = time.perf_counter(), time.process_time()
            counts = await asyncio.gather(*(repeat_async(step, float(seconds)) for _ in range(tasks)))
            print(sum(counts), time.perf_counter() - started, time.process_time() - used, flush=True)


def main() -> None:
    module, port = sys.argv[1], int(sys.argv[2])
    steps = (Native if module == "kvorum.client" else Etcd3)(importlib.import_module(module), port)
    for line in sys.stdin:
        load, seconds = line.split()
        name, _, threaded = load.partition("-")
        started, used = time.perf_counter(), time.process_time()
        count = (in_threads if threaded else repeat)(getattr(steps, name), float(seconds))
        print(count, time.perf_counter() - started, time.process_time() - used, flush=True)


if __name__ == "__main__":
    if sys.argv[3:] == ["asyncio"]:
        asyncio.run(main_async())
    else:
        main()
