"""The requests of clients of the key-value API.

Two sets of keys serve two checkers. Keys that begin with "k" are single registers: clients put, get, delete,
and compare and swap them, and they must be linearizable. Keys that begin with "t" are written by
random transactions, which only the model understands.
"""

import random
from typing import Final, final

from google.protobuf.message import Message

from kvorum.proto.rpc_pb2 import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from kvorum.sim.checkers.model import set_number
from kvorum.sim.profile import Profile

LARGE_SPREAD_BYTES: Final = 80
"""Large values are up to this much shorter than the limit, so that only some of their entries fit."""
MIXED_KEYS: Final = 4
DEEPEST: Final = 3
"""The maximum depth of nested transactions."""
UNKNOWN_ENUM: Final = 9
"""A number without a meaning as a target, result or alarm."""
FROM_KEY: Final = b"\0"
"""The end of a range that holds all keys from its start."""


@final
class Workload:
    """The requests of one client, which remembers the responses that it has seen."""

    def __init__(self, name: str, profile: Profile, dice: random.Random) -> None:
        self._name: Final = name.encode()
        self._profile: Final = profile
        self._dice: Final = dice
        self._seen: Final[dict[bytes, tuple[int, bytes]]] = {}
        self._revision = 1
        self._values = 0

    def saw(self, revision: int, response: object) -> None:
        """Remember a response. Later requests compare with it."""
        self._revision = max(self._revision, revision)
        for kv in getattr(response, "kvs", ()):
            self._seen[kv.key] = (kv.mod_revision, kv.value)

    def read(self) -> tuple[str, Message]:
        return "read", self._range()

    def next(self) -> tuple[str, Message]:
        """Return a request and its kind (``client.METHODS``)."""
        dice = self._dice
        draw = dice.random()
        if draw < self._profile.mixed_share:
            return "txn", self._mixed(1)
        draw = dice.random()
        if draw < 0.30:
            return "put", PutRequest(key=self._key(), value=self._value(), prev_kv=draw < 0.1)
        if draw < 0.40:
            return "delete", self._delete()
        if draw < 0.60:
            return "txn", self._swap()
        if draw < 0.66:
            return "txn", self._both()
        if draw < 0.68 and self._profile.compactions:
            return "compact", CompactionRequest(revision=max(1, self._revision - dice.randrange(20)))
        request = self._range()
        request.serializable = draw < 0.80
        return "serializable" if request.serializable else "read", request

    def _key(self) -> bytes:
        return b"k%02d" % self._dice.randrange(self._profile.keys)

    def _value(self) -> bytes:
        self._values += 1
        value = b"%s.%d" % (self._name, self._values)
        profile = self._profile
        if profile.large_share and self._dice.random() < profile.large_share:
            value = value.ljust(profile.request_bytes - self._dice.randrange(LARGE_SPREAD_BYTES), b".")
        return value

    def _range(self) -> RangeRequest:
        request = RangeRequest(key=self._key())
        if self._dice.random() < 0.25:
            request = RangeRequest(key=b"k", range_end=b"l", limit=self._dice.choice((0, 0, 2)))
        if self._dice.random() < 0.08:
            request.revision = max(1, self._revision - self._dice.randrange(25))
        return request

    def _delete(self) -> DeleteRangeRequest:
        if self._dice.random() < 0.2:
            return DeleteRangeRequest(key=self._key(), range_end=b"k99", prev_kv=True)
        return DeleteRangeRequest(key=self._key(), prev_kv=self._dice.random() < 0.5)

    def _swap(self) -> TxnRequest:
        """Return a compare-and-swap against the last value that this client saw."""
        key = self._key()
        mod, value = self._seen.get(key, (0, b""))
        if mod and self._dice.random() < 0.5:
            compare = Compare(key=key, target=Compare.CompareTarget.VALUE, value=value)
        else:
            compare = Compare(key=key, target=Compare.CompareTarget.MOD, mod_revision=mod)
        return TxnRequest(
            compare=[compare],
            success=[RequestOp(request_put=PutRequest(key=key, value=self._value()))],
            failure=[RequestOp(request_range=RangeRequest(key=key))],
        )

    def _both(self) -> TxnRequest:
        """Return a transaction that writes two keys and reads all of them."""
        puts = [
            RequestOp(request_put=PutRequest(key=key, value=self._value(), prev_kv=True))
            for key in sorted({self._key(), self._key()})
        ]
        look = RequestOp(request_range=RangeRequest(key=b"k", range_end=b"l"))
        return TxnRequest(success=[*puts, look])

    # --- random transactions --------------------------------------------------------------------------------

    def _mixed(self, depth: int) -> TxnRequest:
        """Return a random transaction. The API rejects some of them."""
        dice = self._dice
        request = TxnRequest(compare=[self._compare() for _ in range(dice.choice((0, 1, 1, 2)))])
        for branch in (request.success, request.failure):
            branch.extend(self._operation(depth) for _ in range(dice.choice((1, 1, 2, 3))))
        if depth == 1 and not _writes(request):
            request.success.append(RequestOp(request_put=self._mixed_put()))
        return request

    def _mixed_key(self) -> bytes:
        return b"t%d" % self._dice.randrange(MIXED_KEYS)

    def _mixed_end(self) -> bytes:
        return self._dice.choice((b"", b"", FROM_KEY, b"u", b"t2"))

    def _compare(self) -> Compare:
        dice = self._dice
        compare = Compare(key=self._mixed_key(), range_end=self._mixed_end())
        target = dice.choice((*Compare.CompareTarget.values(), UNKNOWN_ENUM))
        set_number(compare, "target", target)
        set_number(compare, "result", dice.choice((*Compare.CompareResult.values(), UNKNOWN_ENUM)))
        if target == Compare.CompareTarget.VALUE:
            compare.value = self._seen.get(compare.key, (0, b"c"))[1]
        elif target == Compare.CompareTarget.VERSION:
            compare.version = dice.randrange(3)
        elif target == Compare.CompareTarget.MOD:
            compare.mod_revision = dice.randrange(self._revision + 1)
        elif target == Compare.CompareTarget.CREATE:
            compare.create_revision = dice.choice((0, self._revision // 2))
        return compare

    def _mixed_put(self) -> PutRequest:
        dice = self._dice
        request = PutRequest(key=self._mixed_key(), prev_kv=dice.random() < 0.3)
        if dice.random() < 0.25:
            request.ignore_value = True
        else:
            request.value = self._value()
        draw = dice.random()
        request.ignore_lease = draw < 0.15
        if draw > 0.97:
            request.lease = UNKNOWN_ENUM  # no such lease exists
        return request

    def _operation(self, depth: int) -> RequestOp:
        dice = self._dice
        draw = dice.random()
        if draw < 0.45:
            return RequestOp(request_put=self._mixed_put())
        if draw < 0.65:
            prev_kv = dice.random() < 0.5
            deletion = DeleteRangeRequest(key=self._mixed_key(), range_end=self._mixed_end(), prev_kv=prev_kv)
            return RequestOp(request_delete_range=deletion)
        if draw < 0.8 and depth < DEEPEST:
            return RequestOp(request_txn=self._mixed(depth + 1))
        return RequestOp(request_range=self._mixed_range())

    def _mixed_range(self) -> RangeRequest:
        dice = self._dice
        request = RangeRequest(key=self._mixed_key(), range_end=self._mixed_end())
        request.limit = dice.choice((0, 0, 0, 1, 2))
        request.keys_only = dice.random() < 0.1
        request.count_only = dice.random() < 0.1
        set_number(request, "sort_order", dice.choice(RangeRequest.SortOrder.values()))
        set_number(request, "sort_target", dice.choice(RangeRequest.SortTarget.values()))
        if dice.random() < 0.2:
            request.min_mod_revision = dice.randrange(self._revision + 1)
        if dice.random() < 0.2:
            request.max_create_revision = dice.randrange(self._revision + 1)
        if dice.random() < 0.1:
            request.revision = max(1, self._revision - dice.randrange(25))
        return request


def _writes(request: TxnRequest) -> bool:
    """Return whether the transaction needs a log entry, because it holds more than ranges."""
    return not all(op.HasField("request_range") for op in (*request.success, *request.failure))
