"""The machines of one cluster, their load, and the check after a power cut."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any
from zlib import crc32

from kvorum.client import AsyncClient, EtcdError, Put, prefix
from kvorum.proto import rpc_pb2 as pb
from tests.system.faults.power.ledger import TRANSACTION_GROUPS, Ledger, Stored, group_keys
from tests.system.faults.power.machine import Machine, Trial

Step = Callable[[AsyncClient, Machine], Awaitable[None]]

CALL_ERRORS = (EtcdError, OSError, ValueError)
SERVICE_SECONDS = 120
_WRITERS = 8


async def _ask_v2(machine: Machine, method: str, path: str, body: str = "") -> Any:
    reader, writer = await asyncio.open_connection("127.0.0.1", machine.member.client_port)
    try:
        head = f"{method} /v2/keys{path} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n"
        writer.write(f"{head}Content-Type: application/x-www-form-urlencoded\r\n\r\n{body}".encode())
        async with asyncio.timeout(20):
            status, _, text = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    if status[9:11] != b"20":
        raise OSError(f"the v2 API responded with {status[:30]!r}")
    return json.loads(text)


class Site:
    """A cluster of machines, and the ledger of its clients."""

    def __init__(self, machines: Sequence[Machine], trial: Trial) -> None:
        self.machines, self.rng, self.seen = machines, trial.rng, trial.seen
        self.control = trial.control
        self.ledger = Ledger()
        self.clients: dict[Machine, AsyncClient] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._values = 0
        for machine in machines:
            machine.member.initial_cluster = ",".join(f"{m.name}={m.member.peer_url}" for m in machines)

    # --- waiting ------------------------------------------------------------------------------------------

    async def until(self, condition: Callable[[], object], seconds: float) -> None:
        """Wait for a good moment to cut the power. A timeout is not an error, because any moment is valid."""
        deadline = time.monotonic() + seconds
        while not condition() and time.monotonic() < deadline:
            await asyncio.sleep(0.005)
            self._check_alive()

    async def written(self, writes: int, seconds: float = 10) -> None:
        """Wait until so many further writes are acknowledged."""
        goal = self.ledger.writes + writes
        await self.until(lambda: self.ledger.writes >= goal, seconds)

    async def patiently[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Retry a call until it succeeds."""
        deadline = time.monotonic() + SERVICE_SECONDS
        while True:
            try:
                return await call()
            except CALL_ERRORS as error:
                self._check_alive()
                if time.monotonic() > deadline:
                    raise AssertionError(f"no success in {SERVICE_SECONDS} s: {error!r}") from None
                await asyncio.sleep(0.1)

    def _check_alive(self) -> None:
        for machine in self.machines:
            machine.check_alive()

    # --- the load -----------------------------------------------------------------------------------------

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Give each machine a new client in ``clients``, for the block."""
        async with AsyncExitStack() as stack:
            for machine in self.machines:
                self.clients[machine] = AsyncClient(machine.member.endpoint, timeout=5)
                stack.push_async_callback(self.clients[machine].close)
            yield

    @asynccontextmanager
    async def loaded(self, pause_seconds: float = 0.01) -> AsyncIterator[None]:
        """Write and compact through all running members during the block."""
        async with self.connected():
            for _ in range(_WRITERS):
                self.repeat(self._write, self.machines, pause_seconds)
            self.repeat(self._compact, self.machines, 1)
            try:
                yield
            finally:
                tasks, self._tasks = self._tasks, []
                for task in tasks:
                    task.cancel()
                ends = await asyncio.gather(*tasks, return_exceptions=True)
            assert not any(isinstance(end, Exception) for end in ends), f"the load has failed: {ends}"

    def repeat(self, step: Step, machines: Sequence[Machine], pause_seconds: float) -> None:
        """Add a client to the load that repeats a step at these machines."""

        async def run() -> None:
            while asyncio.current_task() in self._tasks:  # a call that ends just then can hide a cancellation
                await asyncio.sleep(self.rng.uniform(0, pause_seconds))
                machine = self.rng.choice(machines)
                try:
                    if machine.member.running:
                        await step(self.clients[machine], machine)
                except CALL_ERRORS:
                    await asyncio.sleep(0.05)

        self._tasks.append(asyncio.create_task(run()))

    async def put(self, client: AsyncClient, key: str, value: bytes, lease: int = 0) -> None:
        await self.ledger.write({key: crc32(value)}, lambda: client.put(key, value, lease=lease))

    async def _write(self, client: AsyncClient, machine: Machine) -> None:
        rng, write = self.rng, self.ledger.write
        self._values += 1
        kind, key = rng.random(), f"k/{rng.randrange(300)}"
        size = rng.choice([10, 100, 100, 900, 3000, 9000]) if kind > 0.02 else rng.randrange(300_000)
        value = b"%d:" % self._values + rng.randbytes(size)
        if kind < 0.7:
            await self.put(client, key, value)
        elif kind < 0.76:
            await write({key: None}, lambda: client.delete(key))
        elif kind < 0.84:
            keys = group_keys(rng.randrange(TRANSACTION_GROUPS))
            puts = [Put(one, value) for one in keys]
            await write(dict.fromkeys(keys, crc32(value)), lambda: client.txn(then=puts))
        elif kind < 0.9:
            await self._use_lease(client, rng.randrange(1, 30), value)
        else:
            path, number = f"/v2/{rng.randrange(40)}", self._values
            await write({path: number}, lambda: _ask_v2(machine, "PUT", path, f"value={number}"))

    async def _use_lease(self, client: AsyncClient, number: int, value: bytes) -> None:
        """Take the next step of a lease: grant it, attach a key, or revoke it."""
        ledger, lease, key = self.ledger, f"lease {number}", f"l/{number}"
        if not ledger.has(lease):
            grant = pb.LeaseGrantRequest(ID=number, TTL=360_000)
            await ledger.write(
                {lease: 1}, lambda: client.call("Lease/LeaseGrant", grant, pb.LeaseGrantResponse)
            )
        elif not ledger.has(key) and lease not in ledger.undecided:
            await self.put(client, key, value, number)
        else:
            await ledger.write({lease: None, key: None}, lambda: client.leases.revoke(number))

    async def _compact(self, client: AsyncClient, _: Machine) -> None:
        await client.compact(max(1, self.ledger.revision - 20), physical=self.rng.random() < 0.3)

    # --- the check ----------------------------------------------------------------------------------------

    async def check(self) -> None:
        """Check that all members serve, have every acknowledged write, and have the same hash."""
        ledger = self.ledger
        async with self.connected():
            for client in self.clients.values():  # after these puts, no undecided write is still on its way
                revision = (await self.patiently(partial(client.put, "barrier", ""))).revision
                assert revision > ledger.revision, f"lost: revision {revision} follows {ledger.revision}"
                ledger.revision = revision
            for machine in self.machines:
                ledger.settle(machine.name, await self.patiently(partial(self._contents, machine)))
            hashes = await self.patiently(self._hashes)
        assert len(set(hashes)) == 1, f"the hashes of the members differ: {hashes}"

    async def _contents(self, machine: Machine) -> dict[str, Stored]:
        client = self.clients[machine].with_timeout(30)
        keys = await client.range(prefix(""))
        found = {kv.name: Stored(crc32(kv.value), kv.mod_revision) for kv in keys if kv.name != "barrier"}
        found |= {f"lease {number}": Stored(1) for number in await client.leases.list()}
        for folder in (await _ask_v2(machine, "GET", "/?recursive=true&quorum=true"))["node"].get(
            "nodes", ()
        ):
            found |= {node["key"]: Stored(int(node["value"])) for node in folder["nodes"]}
        return found

    async def _hashes(self) -> list[int]:
        request = pb.HashKVRequest(revision=self.ledger.revision)
        responses = [
            await client.call("Maintenance/HashKV", request, pb.HashKVResponse)
            for client in self.clients.values()
        ]
        if len({response.compact_revision for response in responses}) > 1:
            raise ValueError("the members have compacted different revisions")
        return [response.hash for response in responses]

    async def voters(self) -> dict[str, int]:
        """Return the members' IDs by name. Raises ValueError unless each machine is exactly one voter."""
        request = pb.MemberListRequest(linearizable=True)
        async with AsyncClient([machine.member.endpoint for machine in self.machines], timeout=5) as client:
            listed = (await client.call("Cluster/MemberList", request, pb.MemberListResponse)).members
        roles = sorted((member.name, member.isLearner) for member in listed)
        if roles != [(machine.name, False) for machine in self.machines]:
            raise ValueError(f"the members, and whether each is a learner: {roles}")
        return {member.name: member.ID for member in listed}
