"""A second check of linearizability, key by key: search for an order of the operations that explains the
responses.

Every key is a register that clients write, delete, read, and compare and swap. Linearizability is local
(Herlihy and Wing, theorem 1), so each key is checked alone. An operation on several keys contributes one step
to each of them. This module uses neither the log nor revisions, so a mistake in the oracle's model cannot
hide a mistake of the members.

The search handles operations in the order of their responses (Lowe, "Testing for linearizability", 2017: just
in time). A configuration is a value plus the set of pending operations that have already happened. When an
operation gets its response, a configuration survives if the operation has happened in it, or can happen now,
possibly after other pending operations. If no configuration survives, there is no order.

An operation with an unknown outcome stays pending forever. If it would have written a value that no client
ever saw, it is left out, because no response can show that it happened. If a key has too many configurations,
it is left undecided.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, final

from kvorum.proto.rpc_pb2 import (
    Compare,
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from kvorum.sim.checkers.model import in_range
from kvorum.sim.checkers.responses import Operation
from kvorum.sim.trace import ViolationError

MOST_CONFIGURATIONS: Final = 3000
"""With more configurations than this at one response, a key is left undecided."""

type Value = bytes | None
"""A register's value. None means deleted or never written."""


@final
@dataclass(frozen=True)
class Step:
    """The effect of one operation on one register.

    If ``looks`` is set, the operation succeeds only if the register has the value ``before``. If ``writes``
    is set, it changes the value to ``after``. ``may_miss`` is set for a compare and swap with an unknown
    outcome: if the register has another value than ``before``, the operation does nothing.
    """

    name: str
    started: float
    ended: float
    looks: bool = False
    before: Value = None
    writes: bool = False
    after: Value = None
    may_miss: bool = False

    def happens(self, value: Value) -> tuple[bool, Value]:
        """Return whether the step can happen at a value, and the value after it."""
        if self.looks and value != self.before:
            return self.may_miss, value
        return True, self.after if self.writes else value


def check(operations: Sequence[Operation]) -> int:
    """Check the operations on each key.

    Returns the number of undecided keys. Raises ViolationError if no order explains a key's responses.
    """
    values = _values_of_revisions(operations)
    keys = sorted({key for operation in operations for key in _keys(operation)})
    return check_steps(
        {
            key.decode(): [step for operation in operations for step in _steps(operation, key, values)]
            for key in keys
        }
    )


def check_steps(steps_by_key: Mapping[str, Sequence[Step]]) -> int:
    """Check the steps of each key, as ``check`` does for operations."""
    undecided = 0
    for key, steps in steps_by_key.items():
        explained = explain(_without_unseen(steps))
        if explained is None:
            undecided += 1
        elif explained:
            raise ViolationError("registers", f"no order of operations on {key} explains {explained}")
    return undecided


def explain(steps: Sequence[Step]) -> str | None:
    """Search for an order of the steps.

    Returns an empty text if there is one, the name of the step that rules it out, or None if undecided.
    """
    events = [(step.started, 0, at) for at, step in enumerate(steps)]
    events += [(step.ended, 1, at) for at, step in enumerate(steps) if step.ended < math.inf]
    under_way: set[int] = set()
    configurations: set[tuple[Value, frozenset[int]]] = {(None, frozenset())}
    for _, is_answer, at in sorted(events):
        if not is_answer:
            under_way.add(at)
            continue
        known = _all_with(at, steps, under_way, configurations)
        if known is None:
            return None
        if not known:
            return steps[at].name
        configurations = known
        under_way.discard(at)
    return ""


def _all_with(
    answered: int,
    steps: Sequence[Step],
    under_way: set[int],
    configurations: set[tuple[Value, frozenset[int]]],
) -> set[tuple[Value, frozenset[int]]] | None:
    """Return the configurations that are possible now that the operation ``answered`` has its response.

    These are the ones in which it has happened. It is removed from their sets, because it is no longer
    pending. Returns None if there are too many.
    """
    found: set[tuple[Value, frozenset[int]]] = set()
    seen = set(configurations)
    stack = list(configurations)
    while stack:
        value, happened = stack.pop()
        if answered in happened:
            found.add((value, happened - {answered}))
            continue
        for at in under_way - happened:
            possible, after = steps[at].happens(value)
            following = (after, happened | {at})
            if possible and following not in seen:
                seen.add(following)
                stack.append(following)
        if len(seen) > MOST_CONFIGURATIONS:
            return None
    return found


def _without_unseen(steps: Sequence[Step]) -> list[Step]:
    """Leave out steps that may not have happened and whose value no client saw."""
    seen = {step.before for step in steps if step.looks}
    return [
        step
        for step in steps
        if step.ended < math.inf or (step.writes and (step.after is None or step.after in seen))
    ]


# --- from operations to steps -----------------------------------------------------------------------------


def _keys(operation: Operation) -> Iterator[bytes]:
    request = operation.request
    if isinstance(request, PutRequest) and not request.lease:
        yield request.key
    elif isinstance(request, TxnRequest):
        for op in request.success:
            if op.HasField("request_put") and op.request_put.key.startswith(b"k"):
                yield op.request_put.key


def _values_of_revisions(operations: Sequence[Operation]) -> dict[tuple[bytes, int], bytes]:
    """Return the values that clients saw, by key and mod revision, to interpret compares of mod revisions."""
    values = {}
    for operation in operations:
        for kv in getattr(operation.response, "kvs", ()):
            values[kv.key, kv.mod_revision] = kv.value
    return values


def _steps(operation: Operation, key: bytes, values: Mapping[tuple[bytes, int], bytes]) -> Iterator[Step]:
    if operation.refused or (operation.ended < math.inf and operation.response is None):
        return
    request, response = operation.request, operation.response
    name, times = str(operation), (operation.started, operation.ended)
    if isinstance(request, PutRequest) and request.key == key:
        looks, before = False, None
        if isinstance(response, PutResponse) and request.prev_kv:
            looks, before = True, response.prev_kv.value if response.HasField("prev_kv") else None
        yield Step(name, *times, looks=looks, before=before, writes=True, after=request.value)
    elif isinstance(request, DeleteRangeRequest) and in_range(key, request.key, request.range_end):
        if isinstance(response, DeleteRangeResponse) and request.prev_kv:
            found = {kv.key: kv.value for kv in response.prev_kvs}
            yield Step(name, *times, looks=True, before=found.get(key), writes=True)
        else:
            yield Step(name, *times, writes=True)
    elif (
        isinstance(request, RangeRequest) and operation.kind == "read" and isinstance(response, RangeResponse)
    ):
        if in_range(key, request.key, request.range_end) and not request.revision and not response.more:
            found = {kv.key: kv.value for kv in response.kvs}
            yield Step(name, *times, looks=True, before=found.get(key))
    elif isinstance(request, TxnRequest):
        yield from _transaction(name, times, key, request, response, values)


def _transaction(
    name: str,
    times: tuple[float, float],
    key: bytes,
    request: TxnRequest,
    response: object,
    values: Mapping[tuple[bytes, int], bytes],
) -> Iterator[Step]:
    """Yield the step of a compare and swap, or of a transaction that only writes."""
    puts = {op.request_put.key: op.request_put for op in request.success if op.HasField("request_put")}
    if key not in puts:
        return
    after = puts[key].value
    if not request.compare:
        found = (
            {op.response_put.prev_kv.key: op.response_put.prev_kv.value for op in response.responses}
            if isinstance(response, TxnResponse)
            else {}
        )
        looks = isinstance(response, TxnResponse)
        yield Step(name, *times, looks=looks, before=found.get(key), writes=True, after=after)
        return
    expected = _expected(request.compare[0], values)
    if not isinstance(response, TxnResponse):
        yield Step(name, *times, looks=True, before=expected, writes=True, after=after, may_miss=True)
    elif response.succeeded:
        yield Step(name, *times, looks=True, before=expected, writes=True, after=after)
    else:
        kvs = response.responses[0].response_range.kvs
        yield Step(name, *times, looks=True, before=kvs[0].value if kvs else None)


def _expected(compare: Compare, values: Mapping[tuple[bytes, int], bytes]) -> Value:
    if compare.target == Compare.CompareTarget.VALUE:
        return compare.value
    return values.get((compare.key, compare.mod_revision)) if compare.mod_revision else None
