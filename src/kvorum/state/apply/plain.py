"""Plain requests: the most frequent puts, gets and transactions, read in one pass without protobuf.

A plain request is valid by its form, and has only known fields, each once and in the order of their numbers.
So it needs no further checks, and its bytes can enter the log as they are. For all other bytes the readers
return None. protobuf then parses the request, and the general code checks it and chooses the error.

- A put has a key, and may have a value and a lease.
- A get has a key, and may have a revision and be serializable.
- A transaction compares revisions or versions of single keys. Each branch has puts of different keys, or
  gets. If there are puts, no get has a revision (``txn.for_lenient_members``).

``tests/state/apply/test_plain.py`` compares all of this with protobuf and with ``txn.py``.
"""

from typing import Final, final

from kvorum.proto.wire import varint
from kvorum.state.apply.alarms import KEY_OVERHEAD_BYTES
from kvorum.storage.mvcc.index import create_revision_in, version_in
from kvorum.storage.mvcc.revision import main_of
from kvorum.storage.mvcc.store import Store

MAX_OPERATIONS: Final = 8
"""The most compares of a plain transaction, and the most operations in each of its branches."""
MAX_BYTES: Final = 64 * 1024
"""The size of the largest plain transaction, and of the values that it may read. More need several steps."""

# Tags: a field's number, then three bits for its wire type.
_KEY: Final = 0x0A
_VALUE: Final = 0x12
_LEASE: Final = 0x18
_REVISION: Final = 0x20
_SERIALIZABLE: Final = 0x38
_RESULT: Final = 0x08
_TARGET: Final = 0x10
_COMPARED_KEY: Final = 0x1A
_FIRST_OPERAND: Final = 0x20
_COMPARE: Final = 0x0A
_SUCCESS: Final = 0x12
_FAILURE: Final = 0x1A
_REQUEST_RANGE: Final = 0x0A
_REQUEST_PUT: Final = 0x12

# Values of Compare.CompareResult and Compare.CompareTarget.
_EQUAL: Final = 0
_GREATER: Final = 1
_LESS: Final = 2
_NOT_EQUAL: Final = 3
_CREATE: Final = 1
_MOD: Final = 2

_OBJECT_BYTES: Final = 128
_NOWHERE: Final = 1 << 40
"""An offset behind the end of any request."""


@final
class Put:
    """A plain PutRequest."""

    __slots__ = ("key", "lease", "value")

    def __init__(self, key: bytes, value: bytes, lease: int) -> None:
        self.key: Final = key
        self.value: Final = value
        self.lease: Final = lease


@final
class Get:
    """A plain RangeRequest."""

    __slots__ = ("key", "revision", "serializable")

    def __init__(self, key: bytes, revision: int, serializable: bool) -> None:
        self.key: Final = key
        self.revision: Final = revision
        self.serializable: Final = serializable


@final
class Condition:
    """A plain Compare."""

    __slots__ = ("key", "operand", "result", "target")

    def __init__(self, key: bytes, target: int, result: int, operand: int) -> None:
        self.key: Final = key
        self.target: Final = target
        self.result: Final = result
        self.operand: Final = operand

    def holds(self, state: bytes | None) -> bool:
        """Return whether it holds for the key's state in the index. An absent key has zeros."""
        if state is None:
            has = 0
        elif self.target == _MOD:
            has = main_of(state)
        else:
            has = create_revision_in(state) if self.target == _CREATE else version_in(state)
        if self.result == _EQUAL:
            return has == self.operand
        if self.result == _GREATER:
            return has > self.operand
        return has < self.operand if self.result == _LESS else has != self.operand


@final
class Branch:
    """A branch of a plain transaction. ``cost_bytes`` is the ``cost_of_put`` of all its puts."""

    __slots__ = ("cost_bytes", "gets", "puts")

    def __init__(self) -> None:
        self.puts: Final[list[Put]] = []
        self.gets: Final[list[Get]] = []
        self.cost_bytes = 0

    def add(self, data: bytes, at: int, end: int) -> bool:
        """Add the RequestOp in ``data[at:end]``. Returns whether the branch is still plain."""
        start, stop = _content(data, at, end)
        if stop != end:
            return False
        if data[at] == _REQUEST_RANGE:
            get = read_get(data, start, end)
            if get is None or self.puts:
                return False
            self.gets.append(get)
            return True
        put = read_put(data, start, end) if data[at] == _REQUEST_PUT else None
        if put is None or self.gets:
            return False
        for other in self.puts:
            if other.key == put.key:
                return False
        self.puts.append(put)
        self.cost_bytes += KEY_OVERHEAD_BYTES + len(put.key) + len(put.value)
        return True


@final
class Txn:
    """A plain TxnRequest. Its attributes mean the same as those of ``ParsedTxn``."""

    __slots__ = ("compares", "cost_bytes", "failure", "is_serializable", "success")

    def __init__(
        self, compares: list[Condition], success: Branch, failure: Branch, is_serializable: bool
    ) -> None:
        self.compares: Final = compares
        self.success: Final = success
        self.failure: Final = failure
        self.is_serializable: Final = is_serializable
        self.cost_bytes: Final = max(success.cost_bytes, failure.cost_bytes)

    @property
    def memory_bytes(self) -> int:
        """Roughly the memory of a transaction without puts, besides its keys."""
        return _OBJECT_BYTES * (4 + len(self.compares) + len(self.success.gets) + len(self.failure.gets))

    def choose(self, store: Store) -> Branch:
        """Return the branch that runs. The store must not be paused."""
        for compare in self.compares:
            if not compare.holds(store.index.state(compare.key)):
                return self.failure
        return self.success


def _content(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Return where the content of the delimited field at ``at`` starts and stops. It may exceed ``end``."""
    if at + 1 < end:
        size = data[at + 1]
        if size < 0x80:
            return at + 2, at + 2 + size
        if at + 3 < end:
            size += (data[at + 2] << 7) - 0x80
            if size < 0x4000:
                return at + 3, at + 3 + size
            if data[at + 3] < 0x80:
                return at + 4, at + 4 + size + (data[at + 3] << 14) - 0x4000
    return _NOWHERE, _NOWHERE


def _number(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Return the number in the field at ``at``, and where the field stops. It must not be negative."""
    value = shift = 0
    at += 1
    while at < end and shift < 63:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at += 1
        if byte < 0x80:
            return value, at
        shift += 7
    return 0, _NOWHERE


def read_put(data: bytes, at: int, end: int) -> Put | None:
    """Return the PutRequest in ``data[at:end]`` if it is plain."""
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _KEY:
        return None
    key, value, lease = data[start:stop], b"", 0
    if stop < end and data[stop] == _VALUE:
        start, stop = _content(data, stop, end)
        value = data[start:stop]
    if stop < end and data[stop] == _LEASE:
        lease, stop = _number(data, stop, end)
    return Put(key, value, lease) if stop == end else None


def read_get(data: bytes, at: int, end: int) -> Get | None:
    """Return the RangeRequest in ``data[at:end]`` if it is plain."""
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _KEY:
        return None
    at, revision = stop, 0
    if at < end and data[at] == _REVISION:
        revision, at = _number(data, at, end)
    if at == end or (at + 2 == end and data[at] == _SERIALIZABLE and data[at + 1] == 1):
        return Get(data[start:stop], revision, at < end)
    return None


def _read_compare(data: bytes, at: int, end: int) -> Condition | None:
    result = target = operand = 0
    if at + 1 < end and data[at] == _RESULT:
        result = data[at + 1]
        at += 2
    if at + 1 < end and data[at] == _TARGET:
        target = data[at + 1]
        at += 2
    start, stop = _content(data, at, end)
    if not start < stop <= end or data[at] != _COMPARED_KEY or result > _NOT_EQUAL or target > _MOD:
        return None
    at = stop
    if at < end and data[at] == _FIRST_OPERAND + (target << 3):
        operand, at = _number(data, at, end)
    return Condition(data[start:stop], target, result, operand) if at == end else None


def read_txn(data: bytes, max_operations: int = MAX_OPERATIONS) -> Txn | None:
    """Return a TxnRequest if it is plain, and none of its three lists is longer than ``max_operations``."""
    at, end = 0, len(data)
    if end > MAX_BYTES:
        return None
    compares: list[Condition] = []
    success, failure = Branch(), Branch()
    last_tag = count = 0
    while at < end:
        tag = data[at]
        start, at = _content(data, at, end)
        count = count + 1 if tag == last_tag else 1
        if at > end or tag < last_tag or count > max_operations:
            return None
        last_tag = tag
        if tag == _COMPARE:
            compare = _read_compare(data, start, at)
            if compare is None:
                return None
            compares.append(compare)
        elif tag == _SUCCESS:
            if not success.add(data, start, at):
                return None
        elif tag != _FAILURE or not failure.add(data, start, at):
            return None
    gets = success.gets + failure.gets
    is_serializable = len(gets) > 0
    for get in gets:
        if get.revision and (success.puts or failure.puts):
            return None
        is_serializable = is_serializable and get.serializable
    return Txn(compares, success, failure, is_serializable)


@final
class PlainReads:
    """Answers plain reads at the store's revision. The result is None if the general code has to do it."""

    __slots__ = ("_store",)

    def __init__(self, store: Store) -> None:
        self._store: Final = store

    def get(self, get: Get) -> bytes | None:
        """Return the RangeResponse without its header."""
        response = _answer_get(self._store, get)
        if response is not None:
            self._store.ranges += 1
        return response

    def txn(self, txn: Txn) -> bytes | None:
        """Return the TxnResponse of a transaction without puts, without its header."""
        store = self._store
        return None if store.paused else answer_branch(store, txn, txn.choose(store))


def _answer_get(store: Store, get: Get) -> bytes | None:
    """Return the RangeResponse without its header; None if the revision cannot be read."""
    if not get.revision:
        kv = store.get(get.key)
    elif store.compact_revision <= get.revision <= store.revision:
        found = store.index.get_at(get.key, get.revision)
        kv = None if found is None else store.record(found)
    else:
        return None
    return b"" if kv is None else b"".join((b"\x12", varint(len(kv)), kv, b"\x20\x01"))


def answer_branch(store: Store, txn: Txn, branch: Branch) -> bytes | None:
    """Return the TxnResponse without its header, before the puts of the branch are written.

    Returns None if a revision cannot be read, or if the values are long.
    """
    answer = b"\x10\x01" if branch is txn.success else b""
    if branch.puts:
        return answer + response_op(b"\x12", store.revision + 1, b"") * len(branch.puts)
    for get in branch.gets:
        body = _answer_get(store, get)
        if body is None or len(answer) + len(body) > MAX_BYTES:
            return None
        answer += response_op(b"\x0a", store.revision, body)
    store.ranges += len(branch.gets)
    return answer


def response_op(tag: bytes, revision: int, body: bytes) -> bytes:
    """Encode one ResponseOp of a TxnResponse; its inner header contains only the revision."""
    number = varint(revision)
    size = 3 + len(number) + len(body)
    inner = varint(size)
    outer = varint(1 + len(inner) + size)
    return b"".join((b"\x1a", outer, tag, inner, b"\x0a", varint(1 + len(number)), b"\x18", number, body))
