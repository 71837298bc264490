"""The compares of a transaction. Source: etcd ``server/etcdserver/txn/txn.go`` (applyCompare, compareKV).

Enum values of later versions behave as in etcd: an unknown target always compares equal, and an unknown
result always holds.
"""

from typing import Final

from kvorum.base.steps import Steps
from kvorum.state.apply.operations import Condition
from kvorum.storage.mvcc.index import create_revision_in, version_in
from kvorum.storage.mvcc.keyvalue import parse, value_of
from kvorum.storage.mvcc.revision import main_of
from kvorum.storage.mvcc.view import ReadView

# Values of Compare.CompareTarget and Compare.CompareResult.
_VERSION: Final = 0
_CREATE: Final = 1
_MOD: Final = 2
_VALUE: Final = 3
_LEASE: Final = 4
_EQUAL: Final = 0
_GREATER: Final = 1
_LESS: Final = 2
_NOT_EQUAL: Final = 3


def is_in_index(compare: Condition) -> bool:
    """Return whether the index has the compared field, so that the key's record need not be read."""
    return _VERSION <= compare.target <= _MOD


def holds_for_state(state: bytes | None, compare: Condition) -> bool:
    """Return whether a compare holds for a key's state in the index. An absent key has zeros."""
    if state is None:
        has = 0
    elif compare.target == _MOD:
        has = main_of(state)
    else:
        has = create_revision_in(state) if compare.target == _CREATE else version_in(state)
    return _holds(compare.result, has - compare.number)


def holds_for_key(kv: bytes | None, compare: Condition) -> bool:
    """Return whether a compare holds for a KeyValue. An absent key has zeros, and no value that matches."""
    target = compare.target
    if target == _VALUE:
        if kv is None:
            return False
        value = value_of(kv)
        return _holds(compare.result, 0 if value == compare.value else 1 if value > compare.value else -1)
    has = 0
    if kv is not None and _VERSION <= target <= _LEASE:
        fields = parse(kv)
        has = (fields.version, fields.create_revision, fields.mod_revision, 0, fields.lease)[target]
    return _holds(compare.result, has - compare.number)


def holds_for_range(view: ReadView, compare: Condition) -> Steps[bool]:
    """Return whether a compare holds for all keys of its range. An empty range is like an absent key."""
    is_empty = True
    with view.scan(compare.key or b"\0", compare.range_end, 0, backwards=False) as scan:
        while True:
            if is_in_index(compare):
                results = [holds_for_state(state, compare) for state in scan.states()]
            else:
                results = [holds_for_key(kv, compare) for kv in scan.read_unordered()]
            if not all(results):
                return False
            is_empty = is_empty and not results
            if scan.done:
                return not is_empty or holds_for_key(None, compare)
            yield


def _holds(result: int, difference: int) -> bool:
    """Return whether a relation holds. ``difference`` has the sign of the key's field minus the operand."""
    if result == _EQUAL:
        return difference == 0
    if result == _GREATER:
        return difference > 0
    if result == _LESS:
        return difference < 0
    return result != _NOT_EQUAL or difference != 0
