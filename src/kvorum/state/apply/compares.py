"""The compares of a transaction.

All compares of a request see the same state. So those over ranges share one pass over their keys.
Otherwise a thousand compares over a million keys would stop all other writes for an hour. Source of
behaviour: etcd ``server/etcdserver/apply.go`` (applyCompare, compareKV).
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, final

from kvorum.base.steps import Steps
from kvorum.proto.rpc_pb2 import Compare
from kvorum.state.apply.range import Readable
from kvorum.storage.mvcc.index import create_revision_in, version_in
from kvorum.storage.mvcc.keyvalue import create_revision_of, mod_revision_of, parse, value_of, version_of
from kvorum.storage.mvcc.revision import main_of
from kvorum.storage.mvcc.scan import STEP_KEYS, Scan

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


def failing_over_ranges(view: Readable, compares: Iterable[Compare]) -> Steps[set[bytes]]:
    """Return the serialized compares that do not hold for all keys of their range.

    An empty range is like an absent key. Compares of a single key are left out.
    """
    distinct = {compare.SerializeToString(): compare for compare in compares if compare.range_end}
    names = list(distinct)
    failed = yield from _Pass(list(distinct.values())).run(view)
    return {names[number] for number in failed}


@final
class _Pass:
    """Evaluates compares, which have numbers by their order. Their ranges cut the keys into segments.

    Each segment is read once, and only while a compare that covers it still holds.
    """

    def __init__(self, compares: Sequence[Compare]) -> None:
        self._compares: Final = compares
        self._failed: Final[list[int]] = []
        self._open: Final[dict[int, dict[int, tuple[int, Any]]]] = {}
        """By target and number, the result and operand of the compares that cover this segment and hold."""
        self._without_keys: Final[set[int]] = set()
        """The compares that have begun, and whose range had no key so far."""

    def run(self, view: Readable) -> Steps[list[int]]:
        """Return the numbers of the compares that fail."""
        beginning: dict[bytes, list[int]] = {}
        ending: dict[bytes, list[int]] = {}
        for number, compare in enumerate(self._compares):
            start, end = compare.key or _OPEN_END, compare.range_end
            if end == _OPEN_END or start < end:
                beginning.setdefault(start, []).append(number)
                if end != _OPEN_END:
                    ending.setdefault(end, []).append(number)
            elif not holds_for_key(None, compare):
                self._failed.append(number)
        starts = sorted(beginning.keys() | ending.keys())
        has_read = False
        for start, end in zip(starts, [*starts[1:], _OPEN_END], strict=False):
            for number in ending.get(start, ()):
                self._end(number)
            for number in beginning.get(start, ()):
                self._begin(number)
            if self._open:
                if has_read:
                    yield
                has_read = True
                with view.scan(start, end, 0, backwards=False) as scan:
                    yield from self._read(scan)
        for number in sorted(self._without_keys):
            self._end(number)
        return self._failed

    def _begin(self, number: int) -> None:
        compare = self._compares[number]
        operand = _OPERANDS.get(compare.target, _ALWAYS_EQUAL)[1](compare)
        self._open.setdefault(_target_of(compare), {})[number] = compare.result, operand
        self._without_keys.add(number)

    def _end(self, number: int) -> None:
        """Apply a compare to no further keys."""
        compare = self._compares[number]
        same_target = self._open.get(_target_of(compare), {})
        if same_target.pop(number, None) and not same_target:
            del self._open[_target_of(compare)]
        if number in self._without_keys:
            self._without_keys.remove(number)
            if not holds_for_key(None, compare):
                self._failed.append(number)

    def _read(self, scan: Scan) -> Steps[None]:
        """Apply the open compares to the keys of a segment."""
        in_state = self._open.keys() <= _IN_STATE.keys()
        while True:
            found = scan.states() if in_state else scan.read_unordered()
            if found:
                self._without_keys.clear()
                for target in list(self._open):
                    of_key = _IN_STATE[target] if in_state else _OPERANDS.get(target, _ALWAYS_EQUAL)[0]
                    yield from self._compare(target, list(map(of_key, found)))
            if scan.done or not self._open:
                return
            yield

    def _compare(self, target: int, operands: list[Any]) -> Steps[None]:
        """Apply the open compares of a target to some keys. The smallest and largest decide most of them."""
        least, most = min(operands), max(operands)
        distinct = None
        for at, (number, (result, wanted)) in enumerate(list(self._open[target].items()), 1):
            if result == Compare.NOT_EQUAL:
                distinct = distinct or set(operands)
                holds = wanted not in distinct
            else:
                relation = _HOLDS.get(result, _anything)
                holds = relation(least, wanted) and relation(most, wanted)
            if not holds:
                self._end(number)
                self._failed.append(number)
            if not at % STEP_KEYS:
                yield


def _target_of(compare: Compare) -> int:
    """Return the target, or -1 for all unknown ones."""
    return compare.target if compare.target in _OPERANDS else -1
