"""Clients that put, get, delete, and compare and swap keys.

A client uses one member at a time, over a connection that breaks when the member crashes. It often does not
learn the outcome of a request. A request without a response may have been applied, or may be applied later.
The client's next attempt is therefore another operation, with its own value.
"""

import asyncio
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, final

from google.protobuf.message import Message as ProtobufMessage

from kvorum import errors
from kvorum.runtime.callbacks import ERR_CALLBACK_FAILED
from kvorum.server.integrity import WRONG_DATA
from kvorum.sim.checkers.responses import Operation
from kvorum.sim.clients.workload import Workload
from kvorum.sim.services import Call, new_connection
from kvorum.storage.mvcc.errors import DamagedDatabaseError
lazy from kvorum.sim.cluster import SimulatedCluster
lazy from kvorum.sim.member import Running, SimulatedMember

METHODS: Final = {
    "put": "/etcdserverpb.KV/Put",
    "delete": "/etcdserverpb.KV/DeleteRange",
    "txn": "/etcdserverpb.KV/Txn",
    "compact": "/etcdserverpb.KV/Compact",
    "read": "/etcdserverpb.KV/Range",
    "serializable": "/etcdserverpb.KV/Range",
    "grant": "/etcdserverpb.Lease/LeaseGrant",
    "revoke": "/etcdserverpb.Lease/LeaseRevoke",
    "alarm": "/etcdserverpb.Maintenance/Alarm",
}
"""The method for each kind of operation."""

UNDECIDED: Final = frozenset(
    error.message
    for error in (
        errors.ERR_TIMEOUT,
        errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST,
        errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL,
        errors.ERR_STOPPED,
        errors.ERR_LEADER_CHANGED,
        errors.ERR_NO_LEADER,
        ERR_CALLBACK_FAILED,
    )
)
"""Errors of a write that leave open whether it was, or will be, applied."""
DAMAGED: Final = frozenset((DamagedDatabaseError("", "").message, WRONG_DATA))
"""The errors of a member that has found its data damaged."""


@final
@dataclass(frozen=True)
class Outcome:
    """What a client learns about a request.

    Without ``decided`` the outcome is unknown. With ``refused`` the request certainly had no effect.
    """

    decided: bool
    refused: bool = False
    body: bytes = b""
    error: str = ""


UNKNOWN: Final = Outcome(decided=False)
REFUSED: Final = Outcome(decided=True, refused=True)

type Answered = Callable[[Outcome], None]


@final
class Connection:
    """Carries one client's requests to members, and their responses back."""

    def __init__(self, cluster: SimulatedCluster, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self.token = ""
        """Sent with each call after the client has logged in."""
        self._connection: Final = new_connection()
        self.on_answer: Callable[[Running], None] = lambda running: None
        """Called at the moment when a member answers a call, to look at its state."""

    def latency(self) -> float:
        """Return the seconds that a message takes in one direction."""
        return 0.0002 + self._cluster.profile.client_delay_seconds * self._dice.expovariate(1.0)

    async def ask(
        self,
        member: SimulatedMember,
        work: Callable[[Running, Answered], None],
        patience_seconds: float,
    ) -> Outcome:
        """Run ``work`` inside a member and return the outcome."""
        loop = self._cluster.loop
        waiting: asyncio.Future[Outcome] = loop.create_future()

        def settle(outcome: Outcome) -> None:
            if not waiting.done():
                waiting.set_result(outcome)

        def answered(outcome: Outcome) -> None:
            loop.call_later(self.latency(), settle, outcome)

        def arrive() -> None:
            running = member.running
            if running is None:
                answered(REFUSED)
                return
            member.calls[waiting] = lambda: answered(UNKNOWN)
            running.process.run(lambda: work(running, answered))

        loop.call_later(self.latency(), arrive)
        timeout = loop.call_later(patience_seconds, settle, UNKNOWN)
        outcome = await waiting
        timeout.cancel()
        member.calls.pop(waiting, None)
        return outcome

    async def call(
        self,
        member: SimulatedMember,
        method: str,
        body: bytes,
        patience_seconds: float,
        arrived: Callable[[], None] = lambda: None,
        operation: int = 0,
    ) -> Outcome:
        """Call a method of a member's API. Cancel the call after ``patience_seconds``, as gRPC clients do."""
        asked: list[tuple[Running, Call]] = []

        def work(running: Running, answered: Answered) -> None:
            def answer(error: str, response: bytes) -> None:
                if running.process.alive:
                    self.on_answer(running)
                    may_refuse = running.node.damage.cause or not running.node.position.integrity.may_read
                    is_open = error in UNDECIDED or (error in DAMAGED and may_refuse)
                    answered(UNKNOWN if is_open else Outcome(True, body=response, error=error))

            arrived()
            call = Call(method, self.token, self._connection, answer, operation)
            asked.append((running, call))
            running.services.call(call, body)

        outcome = await self.ask(member, work, patience_seconds)
        for running, call in asked:
            if not outcome.decided:
                running.process.run(call.cancel)
        return outcome


class SimulatedClient:
    """A client that runs one operation after another."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        name: str,
        dice: random.Random,
        *,
        only_reads: bool = False,
        patience_seconds: float | None = None,
    ) -> None:
        self._only_reads: Final = only_reads
        self._cluster: Final = cluster
        self.name: Final = name
        self._dice: Final = dice
        self._workload: Final = Workload(name, cluster.profile, dice)
        self.connection: Final = Connection(cluster, dice)
        self._patience: Final = patience_seconds or cluster.profile.patience_seconds
        self._member = 0

    async def run(self) -> None:
        """Run operations until the storm is over."""
        cluster, dice = self._cluster, self._dice
        self._member = dice.randrange(1 << 30)
        while not cluster.is_closing:
            await asyncio.sleep(dice.expovariate(1.0) * cluster.profile.think_seconds)
            kind, request = self._workload.read() if self._only_reads else self._workload.next()
            outcome = await self.do(kind, request)
            if self._only_reads or not outcome.decided or outcome.refused or dice.random() < 0.05:
                self._member = dice.randrange(1 << 30)

    async def do(self, kind: str, request: ProtobufMessage, member: SimulatedMember | None = None) -> Outcome:
        """Send a request to a member, and report the outcome to the oracle."""
        cluster = self._cluster
        oracle, trace, loop = cluster.oracle, cluster.trace, cluster.loop
        if member is None:
            member = cluster.nth(self._member)
        there = member
        operation = oracle.begin(self.name, kind, request, loop.now)
        trace.note(f"{operation} -> {member.name}: {_short(request)}")
        outcome = await self.connection.call(
            member,
            METHODS[kind],
            request.SerializeToString(),
            self._patience,
            lambda: oracle.arrived(operation, f"{there.name}/{there.starts}"),
            operation.number,
        )
        if not outcome.decided:
            trace.note(f"{operation} <- unknown")
        elif outcome.refused:
            trace.note(f"{operation} <- refused")
            oracle.refused(operation, loop.now)
        else:
            self._decided(operation, outcome)
            trace.note(f"{operation} <- {outcome.error or f'revision {operation.revision}'}")
        return outcome

    def _decided(self, operation: Operation, outcome: Outcome) -> None:
        oracle, now = self._cluster.oracle, self._cluster.loop.now
        if operation.kind == "read":
            oracle.read(operation, outcome.body, outcome.error, now)
        elif operation.kind == "serializable":
            oracle.read_serializable(operation, outcome.body, outcome.error, now)
        else:
            oracle.written(operation, outcome.body, outcome.error, now)
        self._workload.saw(operation.revision, operation.response)


SHOWN_BYTES: Final = 1000
"""The trace shows only the size of longer requests."""


def _short(request: ProtobufMessage) -> str:
    size = request.ByteSize()
    return f"{size} bytes" if size > SHOWN_BYTES else " ".join(str(request).split())[:160]
