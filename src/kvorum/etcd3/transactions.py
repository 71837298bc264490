"""The comparisons and operations of a transaction. Programs reach them through ``client.transactions``."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self

from kvorum.client.hidden import safe_repr
from kvorum.etcd3.record import Record
from kvorum.etcd3.utils import AnyLease, Text, to_bytes
from kvorum.proto import rpc_pb2 as pb

__all__ = ["BaseCompare", "Create", "Delete", "Get", "Mod", "Put", "Txn", "Value", "Version"]

_SIGNS: Final = {
    pb.Compare.EQUAL: "==",
    pb.Compare.NOT_EQUAL: "!=",
    pb.Compare.LESS: "<",
    pb.Compare.GREATER: ">",
}


class BaseCompare[T]:
    """A field of a key, or of each key in a range, to compare with ``==``, ``!=``, ``<`` or ``>``."""

    def __init__(self, key: Text, range_end: Text | None = None) -> None:
        self.key = key
        self.range_end = range_end
        self.op: pb.Compare.CompareResult | None = None
        self.value: Any = None

    def __eq__(self, other: T) -> Self:  # type: ignore[override]
        return self._complete(pb.Compare.EQUAL, other)

    def __ne__(self, other: T) -> Self:  # type: ignore[override]
        return self._complete(pb.Compare.NOT_EQUAL, other)

    def __lt__(self, other: T) -> Self:
        return self._complete(pb.Compare.LESS, other)

    def __gt__(self, other: T) -> Self:
        return self._complete(pb.Compare.GREATER, other)

    @safe_repr
    def __repr__(self) -> str:
        end = "" if self.range_end is None else f", {self.range_end!r}"
        rest = "" if self.op is None else f" {_SIGNS[self.op]} {self.value!r}"
        return f"{type(self).__name__}({self.key!r}{end}){rest}"

    def _complete(self, op: pb.Compare.CompareResult, value: T) -> Self:
        self.op, self.value = op, value
        return self

    def build_message(self) -> pb.Compare:
        """Return the comparison as a message. Raises ValueError if it has no operator."""
        if self.op is None:
            raise ValueError(f"{self!r} is not compared with anything; use ==, !=, < or >")
        message = pb.Compare(
            result=self.op, key=to_bytes(self.key), range_end=to_bytes(self.range_end or b"")
        )
        self.build_compare(message)
        return message

    def build_compare(self, compare: pb.Compare) -> None:
        """Set the target and the operand of a message."""
        raise TypeError("compare a Value, Version, Create or Mod")


class Value(BaseCompare[Any]):  # with Text, mypy would find no common type for a list of comparisons
    """The value. Each comparison of it is false if the key does not exist."""

    if TYPE_CHECKING:

        def __eq__(self, other: Text) -> Self: ...  # type: ignore[override]
        def __ne__(self, other: Text) -> Self: ...  # type: ignore[override]
        def __lt__(self, other: Text) -> Self: ...
        def __gt__(self, other: Text) -> Self: ...

    def build_compare(self, compare: pb.Compare) -> None:
        """Set the target and the operand of a message."""
        compare.target, compare.value = pb.Compare.VALUE, to_bytes(self.value)


class _Number(BaseCompare[int | str]):
    _target: ClassVar[tuple[pb.Compare.CompareTarget, str]]

    def build_compare(self, compare: pb.Compare) -> None:
        compare.target, name = self._target
        setattr(compare, name, int(self.value))


class Version(_Number):
    """The number of puts since the key was created, or 0 if it does not exist."""

    _target = pb.Compare.VERSION, "version"


class Create(_Number):
    """The revision that created the key, or 0 if it does not exist."""

    _target = pb.Compare.CREATE, "create_revision"


class Mod(_Number):
    """The revision that last changed the key, or 0 if it does not exist."""

    _target = pb.Compare.MOD, "mod_revision"


class Put(Record):
    """Sets a key."""

    _hidden = ("value",)

    def __init__(self, key: Text, value: Text, lease: AnyLease = None, prev_kv: bool = False) -> None:
        self.key = key
        self.value = value
        self.lease = lease
        self.prev_kv = prev_kv


class Get(Record):
    """Reads a key, or the keys from ``key`` up to ``range_end``, which is not included."""

    def __init__(self, key: Text, range_end: Text | None = None) -> None:
        self.key = key
        self.range_end = range_end


class Delete(Record):
    """Deletes a key or a range."""

    def __init__(self, key: Text, range_end: Text | None = None, prev_kv: bool = False) -> None:
        self.key = key
        self.range_end = range_end
        self.prev_kv = prev_kv


class Txn(Record):
    """A transaction within a transaction."""

    def __init__(
        self,
        compare: Iterable[BaseCompare[Any]],
        success: Iterable[Operation] | None = None,
        failure: Iterable[Operation] | None = None,
    ) -> None:
        self.compare = compare
        self.success = success
        self.failure = failure


type Operation = Put | Get | Delete | Txn
