"""The parts of a transaction: comparisons, and operations.

    client.txn(
        when=[version("job") == 0, value("state") == "ready"],
        then=[Put("job", "mine"), Get("state")],
        otherwise=[Get("job")],
    )

The operations are also what ``range`` and ``delete`` send.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from inspect import GEN_CLOSED, getgeneratorstate, isgenerator
from operator import index
from typing import Final, Literal, SupportsIndex, final

from kvorum.client.keys import KeyRange, Keys, Text, encode, encode_key, key_range
from kvorum.client.mistakes import check_bounded, check_not_negative, check_range, granted_id
from kvorum.proto import rpc_pb2 as pb

type SortBy = Literal["key", "version", "create_revision", "mod_revision", "value"]
_TARGETS = {
    "key": pb.RangeRequest.KEY,
    "version": pb.RangeRequest.VERSION,
    "create_revision": pb.RangeRequest.CREATE,
    "mod_revision": pb.RangeRequest.MOD,
    "value": pb.RangeRequest.VALUE,
}
_GET_OPTIONS: Final = (
    "limit", "revision", "keys_only", "count_only", "serializable", "max_create_revision",
    "min_create_revision", "max_mod_revision", "min_mod_revision",
)  # fmt: skip


class Operation:
    """A part of a transaction: ``Get``, ``Put``, ``Delete`` or another ``Txn``."""

    __slots__ = ()


@final
@dataclass(frozen=True, slots=True)
class Get(Operation):
    """Reads a key or a range."""

    keys: Keys
    limit: int = 0
    """The largest number of keys to return, or 0 for all."""
    revision: int = 0
    """Read the keys as they were at this revision. 0 means the latest."""
    sort_by: SortBy | None = None
    descending: bool = False
    keys_only: bool = False
    count_only: bool = False
    serializable: bool = False
    """Read from one member without a quorum, so the result may be stale."""
    max_create_revision: int = 0
    """Leave out keys that were created after this revision. 0 leaves out none."""
    min_create_revision: int = 0
    """Leave out keys that were created before this revision."""
    max_mod_revision: int = 0
    """Leave out keys that were changed after this revision. 0 leaves out none."""
    min_mod_revision: int = 0
    """Leave out keys that were last changed before this revision."""

    def __post_init__(self) -> None:
        check_range(self.keys)

    def message(self) -> pb.RangeRequest:
        """Return the request."""
        return self._fill(pb.RangeRequest())

    def _fill(self, request: pb.RangeRequest) -> pb.RangeRequest:
        _fill_keys(request, self.keys)
        for name in _GET_OPTIONS:
            if chosen := getattr(self, name):
                check_not_negative(name, chosen)
                setattr(request, name, chosen)
        if self.sort_by is not None or self.descending:
            request.sort_target = one_of(_TARGETS, self.sort_by or "key", "sort_by")
            request.sort_order = pb.RangeRequest.DESCEND if self.descending else pb.RangeRequest.ASCEND
        return request


@final
@dataclass(frozen=True, slots=True)
class Put(Operation):
    """Sets a key."""

    key: Text
    value: Text | None
    lease: SupportsIndex | None = 0
    """The lease to attach the key to, or its ID. 0 means no lease."""
    previous: bool = False
    """Return the key-value that is replaced."""
    keep_lease: bool = False
    """Keep the lease that the key belongs to, instead of ``lease``."""
    keep_value: bool = False
    """Keep the key's value, and change only its lease. ``value`` is None then."""

    def __post_init__(self) -> None:
        if self.value is None and not self.keep_value:
            raise TypeError("the value is None. To keep the key's value, use Put(key, None, keep_value=True)")
        if self.value is not None and self.keep_value:
            raise ValueError("with keep_value, the value must be None")
        if isinstance(self.lease, int):  # a lease object may still be granted before the transaction
            granted_id(self.lease)

    def message(self) -> pb.PutRequest:
        """Return the request."""
        return self._fill(pb.PutRequest())

    def _fill(self, request: pb.PutRequest) -> pb.PutRequest:
        request.key = encode_key(self.key)
        if lease := granted_id(self.lease):
            request.lease = lease
        if self.previous:
            request.prev_kv = self.previous
        if self.value is None:
            request.ignore_value = True
        else:
            request.value = encode(self.value)
        if self.keep_lease:
            request.ignore_lease = self.keep_lease
        return request


@final
@dataclass(frozen=True, slots=True)
class Delete(Operation):
    """Deletes a key or a range."""

    keys: Keys
    previous: bool = False
    """Return what is deleted."""

    def __post_init__(self) -> None:
        check_bounded(self.keys, "delete")

    def message(self) -> pb.DeleteRangeRequest:
        """Return the request."""
        return self._fill(pb.DeleteRangeRequest())

    def _fill(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeRequest:
        _fill_keys(request, self.keys)
        if self.previous:
            request.prev_kv = self.previous
        return request


@final
@dataclass(frozen=True, slots=True)
class Txn(Operation):
    """A transaction, alone or as an operation of another one."""

    when: Sequence[Comparison] = ()
    then: Sequence[Operation] = ()
    otherwise: Sequence[Operation] = ()

    def __post_init__(self) -> None:
        for name in ("when", "then", "otherwise"):
            items = getattr(self, name)
            if not isinstance(items, (list, tuple)):
                object.__setattr__(self, name, _listed(items, name))

    def message(self, namespace: bytes | None = None) -> pb.TxnRequest:
        """Return the request. Given the sender's namespace, raise ValueError for a ``held`` of another."""
        return self._fill(pb.TxnRequest(), namespace)

    def _fill(self, request: pb.TxnRequest, namespace: bytes | None) -> pb.TxnRequest:
        """Build all parts in place, because protobuf copies a message that is passed to another one."""
        for comparison in self.when:
            request.compare.append(_comparison(comparison, namespace))
        for operation in self.then:
            _fill_operation(request.success.add(), operation, namespace)
        for operation in self.otherwise:
            _fill_operation(request.failure.add(), operation, namespace)
        return request


def _listed(items: object, argument: str) -> Sequence[object]:
    """Return the items in a form that can be read again. Without its conditions, a transaction succeeds."""
    if isinstance(items, str | bytes) or not isinstance(items, Iterable):
        raise TypeError(f"{argument} is a list, as in `{argument}=[...]`, not {type(items).__name__}")
    if isgenerator(items) and getgeneratorstate(items) == GEN_CLOSED:
        raise ValueError(f"{argument} is a generator that was used up, perhaps by a retry. Pass a list")
    return items if isinstance(items, Sequence) else tuple(items)


def _fill_keys(request: pb.RangeRequest | pb.DeleteRangeRequest | pb.Compare, keys: Keys) -> None:
    if isinstance(keys, KeyRange):
        request.key, request.range_end = keys.start, keys.end or b""
    else:
        request.key = encode_key(keys)


def _fill_operation(request: pb.RequestOp, item: Operation, namespace: bytes | None) -> None:
    if isinstance(item, Get):
        item._fill(request.request_range)
    elif isinstance(item, Put):
        item._fill(request.request_put)
    elif isinstance(item, Delete):
        item._fill(request.request_delete_range)
    elif isinstance(item, Txn):
        item._fill(request.request_txn, namespace).SetInParent()  # an empty one sets no field
    else:
        raise TypeError(f"an operation is a Get, Put, Delete or Txn, not {type(item).__name__}")


@final
class LowerBoundError(ValueError):
    """A transaction is not one request, because it compares a value by ``>=``. See ``core.py``."""


def _comparison(item: object, namespace: bytes | None) -> pb.Compare:
    if isinstance(item, Comparison):
        if item.or_equal:
            raise LowerBoundError("etcd's protocol has no `value(...) >=`, so only `txn` can execute it")
        if item.namespace is not None and namespace not in (None, item.namespace):
            raise ValueError(
                f"this `held` belongs to the namespace {item.namespace!r}, and would compare another key in "
                f"the namespace {namespace!r}. Use it with the client that it comes from"
            )
        return item.message
    raise TypeError(f"a condition is a comparison such as `version(key) == 1`, not {type(item).__name__}")


def one_of[Name, T](choices: Mapping[Name, T], name: Name, argument: str) -> T:
    """Return what a name stands for. Raises ValueError, with the names that ``argument`` may have."""
    if name not in choices:
        raise ValueError(f"{argument} is one of {', '.join(map(repr, choices))}, not {name!r}")
    return choices[name]


@final
@dataclass(frozen=True, slots=True)
class Comparison:
    """A condition of a transaction. The functions of this module make them."""

    message: pb.Compare
    or_equal: bool = False
    """Whether this is ``value(...) >=``. The protocol lacks that operator, so ``message`` has ``>``."""
    namespace: bytes | None = None
    """For a recipe's ``held``, the only namespace in which it is valid. Other comparisons suit any."""

    def __repr__(self) -> str:
        message = self.message
        target = next(name for name, number in _COMPARED.items() if number == message.target)
        subject = Subject[object](KeyRange(message.key, message.range_end), target)
        return f"{subject!r} {_OPERATORS[message.result]}{'=' * self.or_equal} {getattr(message, target)!r}"

    def __bool__(self) -> bool:
        """Raise TypeError. Otherwise ``a and b``, and ``0 < version(key) < 5``, would drop a condition."""
        raise TypeError(
            "a comparison is true or false only in a transaction. Write `when=[a, b]` for `a and b`, and"
            " `when=[version(key) > 0, version(key) < 5]` for `0 < version(key) < 5`"
        )


type _Target = Literal["version", "create_revision", "mod_revision", "value", "lease"]
_COMPARED: Final[dict[_Target, pb.Compare.CompareTarget]] = {
    "version": pb.Compare.VERSION,
    "create_revision": pb.Compare.CREATE,
    "mod_revision": pb.Compare.MOD,
    "value": pb.Compare.VALUE,
    "lease": pb.Compare.LEASE,
}
_OPERATORS: Final = {
    pb.Compare.EQUAL: "==", pb.Compare.NOT_EQUAL: "!=", pb.Compare.LESS: "<", pb.Compare.GREATER: ">",
}  # fmt: skip
_INT64: Final = range(-(2**63), 2**63)


@final
class Subject[T]:
    """What a comparison compares. ``==``, ``!=``, ``<``, ``<=``, ``>`` and ``>=`` return a comparison.

    For a range, the comparison must be true for each of its keys. A range without keys is compared like a
    key that does not exist.
    """

    __slots__ = ("_keys", "_target")
    __hash__ = None  # type: ignore[assignment]  # ``==`` does not tell whether two of them are equal

    def __init__(self, keys: Keys, target: _Target) -> None:
        self._keys = key_range(keys)
        self._target: _Target = target

    def __eq__(self, other: T) -> Comparison:  # type: ignore[override]  # it returns an expression
        return self._compare(pb.Compare.EQUAL, other)

    def __ne__(self, other: T) -> Comparison:  # type: ignore[override]  # it returns an expression
        return self._compare(pb.Compare.NOT_EQUAL, other)

    def __lt__(self, other: T) -> Comparison:
        return self._compare(pb.Compare.LESS, other)

    def __gt__(self, other: T) -> Comparison:
        return self._compare(pb.Compare.GREATER, other)

    def __le__(self, other: T) -> Comparison:
        message = self._compare(pb.Compare.LESS, other).message
        if self._target != "value":
            return self._including(message, 1)
        message.value += b"\0"  # the next larger value
        return Comparison(message)

    def __ge__(self, other: T) -> Comparison:
        message = self._compare(pb.Compare.GREATER, other).message
        return Comparison(message, or_equal=True) if self._target == "value" else self._including(message, -1)

    def __bool__(self) -> bool:
        """Raise TypeError. Otherwise ``if version(key):`` would always be true."""
        raise TypeError(f"{self!r} reads nothing: compare it in the `when` of a transaction, or use `get`")

    def __repr__(self) -> str:
        keys = self._keys
        return (
            f"{'lease_of' if self._target == 'lease' else self._target}({keys if keys.end else keys.start!r})"
        )

    def _including(self, strict: pb.Compare, step: int) -> Comparison:
        """Return a comparison with a number, after moving its bound so that it includes that number."""
        bound = getattr(strict, self._target) + step
        if bound not in _INT64:
            return version(self._keys) > -1  # always true, and needs the same permission
        setattr(strict, self._target, bound)
        return Comparison(strict)

    def _compare(self, result: pb.Compare.CompareResult, other: object) -> Comparison:
        message = pb.Compare()
        _fill_keys(message, self._keys)
        message.result, message.target = result, _COMPARED[self._target]
        if self._target == "value":
            if not isinstance(other, (str, bytes)):
                raise TypeError(f"a value is compared with str or bytes, not with {type(other).__name__}")
            message.value = encode(other)
        elif not isinstance(other, (int, SupportsIndex)):  # a lease is one; the check for that is slow
            raise TypeError(f"{self._target} is compared with a number, not with {type(other).__name__}")
        else:
            setattr(message, self._target, index(other))
        return Comparison(message)


def value(keys: Keys) -> Subject[Text]:
    """Compare the value of a key. A key that does not exist makes every comparison false, even ``!=``.

    Values are compared byte by byte, so ``"10"`` is less than ``"9"``. ``>=`` costs an additional read.
    """
    return Subject(keys, "value")


def version(keys: Keys) -> Subject[SupportsIndex]:
    """Compare the number of changes of a key since its creation. It is 0 if the key does not exist."""
    return Subject(keys, "version")


def create_revision(keys: Keys) -> Subject[SupportsIndex]:
    """Compare the revision at which a key was created. It is 0 if the key does not exist."""
    return Subject(keys, "create_revision")


def mod_revision(keys: Keys) -> Subject[SupportsIndex]:
    """Compare the revision of a key's last change. It is 0 if the key does not exist."""
    return Subject(keys, "mod_revision")


def lease_of(keys: Keys) -> Subject[SupportsIndex]:
    """Compare the ID of the lease that a key belongs to. It is 0 if the key has no lease."""
    return Subject(keys, "lease")


def exists(key: Text) -> Comparison:
    """Require that a key exists."""
    return version(key) > 0


def missing(keys: Keys) -> Comparison:
    """Require that a key, or every key of a range, does not exist."""
    return version(keys) == 0
