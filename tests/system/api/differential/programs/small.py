"""The small requests that real clients send most, for which a server may have a quicker decoder."""

from kvorum.proto import rpc_pb2 as pb
from tests.system.api.differential.programs.draw import ENDS, KEYS, VALUES, Surface
from tests.system.api.differential.side import GIVEN_LEASES
from tests.system.api.differential.steps import Call


class Small(Surface):
    """Draws calls for one key, with few fields, and transactions with one compare and one operation."""

    def step(self) -> Call:
        key = self.random.choice(KEYS[:6])
        kind = self.random.choices(("Range", "Put", "DeleteRange", "Txn"), (3, 3, 1, 6))[0]
        self.draw.revision += kind != "Range"
        draw = {"Range": self._get, "Put": self._put, "DeleteRange": self._delete, "Txn": self._txn}[kind]
        return Call(f"etcdserverpb.KV/{kind}", draw(key))

    def _get(self, key: bytes) -> pb.RangeRequest:
        end = self.random.choice(ENDS) if self.random.random() < 0.2 else b""
        return pb.RangeRequest(key=key, range_end=end, serializable=self.draw.often())

    def _put(self, key: bytes) -> pb.PutRequest:
        lease = self.random.choice(GIVEN_LEASES[:2]) if self.random.random() < 0.35 else 0
        prev_kv = self.random.random() < 0.3
        return pb.PutRequest(key=key, value=self.random.choice(VALUES[:3]), lease=lease, prev_kv=prev_kv)

    def _delete(self, key: bytes) -> pb.DeleteRangeRequest:
        return pb.DeleteRangeRequest(key=key, prev_kv=self.draw.often())

    def _txn(self, key: bytes) -> pb.TxnRequest:
        """Draw a transaction as Kubernetes sends it, in which a part may name another key."""
        writes = self.random.random() < 0.7
        return pb.TxnRequest(
            compare=[self._compare(self._near(key))] if self.random.random() < 0.85 else [],
            success=[self._operation(self._near(key), writes)] if self.random.random() < 0.95 else [],
            failure=[self._operation(self._near(key), self.draw.rarely())] if self.draw.often() else [],
        )

    def _near(self, key: bytes) -> bytes:
        return key if self.random.random() < 0.75 else self.random.choice(KEYS[:6])

    def _compare(self, key: bytes) -> pb.Compare:
        result = self.random.choice(("EQUAL", "EQUAL", "GREATER", "NOT_EQUAL"))
        fields = self.random.choice(
            (
                {"target": "MOD", "mod_revision": self.random.choice((0, self.draw.revision))},
                {"target": "CREATE", "create_revision": 0},
                {"target": "VERSION", "version": self.random.randrange(2)},
                {"target": "VALUE", "value": self.random.choice(VALUES[:3])},
            )
        )
        return pb.Compare(key=key, result=result, **fields)

    def _operation(self, key: bytes, writes: bool) -> pb.RequestOp:
        if self.random.random() < 0.12:
            return pb.RequestOp(request_txn=self._txn(key))
        if not writes:
            return pb.RequestOp(request_range=self._get(key))
        if self.random.random() < 0.75:
            return pb.RequestOp(request_put=self._put(key))
        return pb.RequestOp(request_delete_range=self._delete(key))
