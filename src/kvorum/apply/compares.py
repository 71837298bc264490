"""The compares of a transaction.

All compares of a request see the same state. So those over ranges share one pass over their keys for each
target. Otherwise a thousand compares over a million keys would stop all other writes for an hour. Source of
behaviour: etcd ``server/etcdserver/apply.go`` (applyCompare, compareKV).
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, final

from kvorum.apply.range import Readable
from kvorum.mvcc.index import create_revision_in, version_in
from kvorum.mvcc.keyvalue import create_revision_of, mod_revision_of, parse, value_of, version_of
from kvorum.mvcc.revision import main_of
from kvorum.mvcc.scan import STEP_KEYS, Scan
from kvorum.proto.rpc_pb2 import Compare
from kvorum.steps import Steps

_OPEN_END: Final = b"\0"
"""The range end that stands for all keys from the first one on. It is also the smallest key."""

_VERSION: Final = int(Compare.CompareTarget.VERSION)
_CREATE: Final = int(Compare.CompareTarget.CREATE)
_MOD: Final = int(Compare.CompareTarget.MOD)
_VALUE: Final = int(Compare.CompareTarget.VALUE)

# target -> (the key's field, the request's field)
_OPERANDS: Final[dict[int, tuple[Callable[[bytes], Any], Callable[[Compare], Any]]]] = {
    _VERSION: (version_of, lambda c: c.version),
    _CREATE: (create_revision_of, lambda c: c.create_revision),
    _MOD: (mod_revision_of, lambda c: c.mod_revision),
    _VALUE: (value_of, lambda c: c.value),
    int(Compare.CompareTarget.LEASE): (lambda kv: parse(kv).lease, lambda c: c.lease),
}
_IN_STATE: Final = {_VERSION: version_in, _CREATE: create_revision_in, _MOD: main_of}
"""Targets that are in the index, so that no key-values need to be read for them."""
_HOLDS: Final[dict[int, Callable[[Any, Any], bool]]] = {
    int(Compare.CompareResult.EQUAL): operator.eq,
    int(Compare.CompareResult.GREATER): operator.gt,
    int(Compare.CompareResult.LESS): operator.lt,
    int(Compare.CompareResult.NOT_EQUAL): operator.ne,
}

# Enum values of later versions behave as in etcd: an unknown target always compares equal, and an unknown
# result always holds.
_ALWAYS_EQUAL: Final[tuple[Callable[[bytes], Any], Callable[[Compare], Any]]] = (
    lambda _: 0,
    lambda _: 0,
)


def _anything(_has: Any, _wanted: Any) -> bool:
    return True


def holds_for_key(found: bytes | None, compare: Compare) -> bool:
    """Return whether a compare holds for a key. An absent key has zeros, and no value that could match."""
    if found is None and compare.target == _VALUE:
        return False
    of_key, of_request = _OPERANDS.get(compare.target, _ALWAYS_EQUAL)
    has = 0 if found is None else of_key(found)
    return bool(_HOLDS.get(compare.result, _anything)(has, of_request(compare)))


@final
class RangeCompares:
    """The results of the compares over ranges. Those of one target are evaluated when the first is needed."""

    def __init__(self, view: Readable, compares: Iterable[Compare]) -> None:
        self._view: Final = view
        self._by_target: Final[dict[int, dict[bytes, Compare]]] = {}
        """The compares that are not evaluated yet, by their bytes."""
        self._failed: Final[set[bytes]] = set()
        for compare in compares:
            if compare.range_end:
                self._by_target.setdefault(_target_of(compare), {})[compare.SerializeToString()] = compare

    def holds(self, compare: Compare) -> Steps[bool]:
        """Return whether a compare holds for all keys of its range. An empty range is like an absent key."""
        target = _target_of(compare)
        if waiting := self._by_target.pop(target, None):
            names = list(waiting)
            failed = yield from _Pass(target, list(waiting.values())).run(self._view)
            self._failed.update(names[number] for number in failed)
        return compare.SerializeToString() not in self._failed


def _target_of(compare: Compare) -> int:
    """Return the target, or -1 for all unknown ones."""
    return compare.target if compare.target in _OPERANDS else -1


@final
class _Pass:
    """Evaluates compares of one target. The ends of their ranges cut the keys into segments.

    Each segment is read once, and only while a compare that covers it still holds.
    """

    def __init__(self, target: int, compares: Sequence[Compare]) -> None:
        self._target: Final = target
        self._compares: Final = compares
        self._failed: Final[list[int]] = []
        self._open: Final[dict[int, tuple[int, Any]]] = {}
        """The compares that cover the current segment and hold so far: their result and operand."""
        self._without_keys: Final[set[int]] = set()
        """The compares that have begun, and whose range had no key so far."""

    def run(self, view: Readable) -> Steps[list[int]]:
        """Return the numbers of the compares that fail."""
        bounds: dict[bytes, list[int]] = {}
        empty = []
        for number, compare in enumerate(self._compares):
            start, end = compare.key or _OPEN_END, compare.range_end
            if end != _OPEN_END and end <= start:
                empty.append(number)
                continue
            bounds.setdefault(start, []).append(number)
            if end != _OPEN_END:
                bounds.setdefault(end, []).append(~number)
        starts = sorted(bounds)
        of_request = _OPERANDS.get(self._target, _ALWAYS_EQUAL)[1]
        for at, (start, end) in enumerate(zip(starts, [*starts[1:], _OPEN_END], strict=False)):
            if at:
                yield
            for number in bounds[start]:
                if number >= 0:
                    self._open[number] = self._compares[number].result, of_request(self._compares[number])
                    self._without_keys.add(number)
                    continue
                self._open.pop(~number, None)
                if ~number in self._without_keys:
                    self._without_keys.remove(~number)
                    empty.append(~number)
            if self._open:
                with view.scan(start, end, 0, backwards=False) as scan:
                    yield from self._read(scan)
        empty += self._without_keys
        return self._failed + [number for number in empty if not holds_for_key(None, self._compares[number])]

    def _read(self, scan: Scan) -> Steps[None]:
        """Apply the open compares to the keys of a segment."""
        of_key, in_state = _OPERANDS.get(self._target, _ALWAYS_EQUAL)[0], _IN_STATE.get(self._target)
        while True:
            found = list(map(in_state, scan.states()) if in_state else map(of_key, scan.read_unordered()))
            if found:
                self._without_keys.clear()
                yield from self._compare(found)
            if scan.done or not self._open:
                return
            yield

    def _compare(self, found: list[Any]) -> Steps[None]:
        """Apply the open compares to some keys. The smallest and the largest operand decide for all."""
        least, most = min(found), max(found)
        distinct = None
        for at, (number, (result, wanted)) in enumerate(list(self._open.items()), 1):
            if result == Compare.NOT_EQUAL:
                distinct = distinct or set(found)
                holds = wanted not in distinct
            else:
                relation = _HOLDS.get(result, _anything)
                holds = relation(least, wanted) and relation(most, wanted)
            if not holds:
                del self._open[number]
                self._failed.append(number)
            if not at % STEP_KEYS:
                yield
