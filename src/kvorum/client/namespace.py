"""A namespace: the members store all keys with a prefix that the program does not see.

The gRPC proxy's ``--namespace`` and the client's ``namespace=`` share this translation. The client applies it
just before a request is sent, so recipes do not depend on the prefix. Sans-IO. Source of behaviour: etcd
``client/v3/namespace``.
"""

from collections.abc import Iterable
from typing import Final, final

from google.protobuf.message import Message

from kvorum.base.key_range import prefix_end
from kvorum.client.errors import error_of
from kvorum.errors import ERR_EMPTY_KEY
from kvorum.proto import kv_pb2, rpc_pb2

_FROM_KEY: Final = b"\0"
_KeyRequest = rpc_pb2.RangeRequest | rpc_pb2.PutRequest | rpc_pb2.DeleteRangeRequest | rpc_pb2.Compare
_TRANSLATED: Final[dict[str, tuple[type[Message], type[Message]]]] = {
    "/etcdserverpb.KV/Range": (rpc_pb2.RangeRequest, rpc_pb2.RangeResponse),
    "/etcdserverpb.KV/Put": (rpc_pb2.PutRequest, rpc_pb2.PutResponse),
    "/etcdserverpb.KV/DeleteRange": (rpc_pb2.DeleteRangeRequest, rpc_pb2.DeleteRangeResponse),
    "/etcdserverpb.KV/Txn": (rpc_pb2.TxnRequest, rpc_pb2.TxnResponse),
    "/etcdserverpb.Lease/LeaseTimeToLive": (rpc_pb2.LeaseTimeToLiveRequest, rpc_pb2.LeaseTimeToLiveResponse),
}
_REFUSED: Final = (
    "/etcdserverpb.Auth/RoleGrantPermission",
    "/etcdserverpb.Auth/RoleRevokePermission",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.Watch/",
    "/v3electionpb.",
    "/v3lockpb.",
)
"""The other calls that name keys. Without a translation, they would reach outside the namespace."""


class Namespace:
    """Adds and removes the key prefix, in place. An empty prefix changes nothing."""

    __slots__ = ("end", "prefix")

    def __init__(self, prefix: bytes) -> None:
        self.prefix: Final = prefix
        self.end: Final = prefix_end(prefix) or _FROM_KEY
        """The first key after the namespace."""

    def __bool__(self) -> bool:
        return bool(self.prefix)

    def interval(self, key: bytes, end: bytes) -> tuple[bytes, bytes]:
        """Convert a client's key interval to the members'."""
        if not self.prefix or not end:
            return self.prefix + key, end
        return self.prefix + key, self.end if end == _FROM_KEY else self.prefix + end

    def enter(self, message: _KeyRequest) -> None:
        """Add the prefix to the key or interval of a request."""
        if isinstance(message, rpc_pb2.PutRequest):
            message.key = self.prefix + message.key
        else:
            message.key, message.range_end = self.interval(message.key, message.range_end)

    def enter_txn(self, txn: rpc_pb2.TxnRequest) -> None:
        """Add the prefix to all keys in a transaction, including nested ones."""
        for compare in txn.compare:
            self.enter(compare)
        for operation in (*txn.success, *txn.failure):
            kind = operation.WhichOneof("request")
            if kind == "request_range":
                self.enter(operation.request_range)
            elif kind == "request_put":
                self.enter(operation.request_put)
            elif kind == "request_delete_range":
                self.enter(operation.request_delete_range)
            elif kind == "request_txn":
                self.enter_txn(operation.request_txn)

    def leave_keys(self, pairs: Iterable[kv_pb2.KeyValue]) -> None:
        """Remove the prefix from keys."""
        size = len(self.prefix)
        for pair in pairs:
            pair.key = pair.key[size:]

    def leave(
        self, answer: rpc_pb2.RangeResponse | rpc_pb2.PutResponse | rpc_pb2.DeleteRangeResponse
    ) -> None:
        """Remove the prefix from the keys in a response."""
        if isinstance(answer, rpc_pb2.RangeResponse):
            self.leave_keys(answer.kvs)
        elif isinstance(answer, rpc_pb2.DeleteRangeResponse):
            self.leave_keys(answer.prev_kvs)
        elif answer.HasField("prev_kv"):
            self.leave_keys((answer.prev_kv,))

    def leave_txn(self, answer: rpc_pb2.TxnResponse) -> None:
        """Remove the prefix from all keys in a transaction's response."""
        for response in answer.responses:
            kind = response.WhichOneof("response")
            if kind == "response_range":
                self.leave(response.response_range)
            elif kind == "response_put":
                self.leave(response.response_put)
            elif kind == "response_delete_range":
                self.leave(response.response_delete_range)
            elif kind == "response_txn":
                self.leave_txn(response.response_txn)

    def leave_events(self, events: Iterable[kv_pb2.Event]) -> None:
        """Remove the prefix from the keys of events."""
        for event in events:
            self.leave_keys((event.kv,))
            if event.HasField("prev_kv"):
                self.leave_keys((event.prev_kv,))

    def leave_lease(self, answer: rpc_pb2.LeaseTimeToLiveResponse) -> None:
        """Remove the prefix from the keys of a lease, and leave out those outside the namespace."""
        answer.keys[:] = [key[len(self.prefix) :] for key in answer.keys if key.startswith(self.prefix)]


@final
class ClientNamespace(Namespace):
    """Translates whole calls. It copies each request, because the caller may send that again."""

    __slots__ = ()

    def enter(self, message: _KeyRequest) -> None:
        """Add the prefix. Refuse an empty key as the members do, since the prefix would make it valid."""
        if not message.key:
            raise error_of(ERR_EMPTY_KEY.code, ERR_EMPTY_KEY.message)
        super().enter(message)

    def enter_call(self, path: str, body: bytes) -> bytes:
        """Return a serialized request with the prefix. Raises ValueError if its keys cannot get one."""
        if path not in _TRANSLATED:
            if path.startswith(_REFUSED):
                raise ValueError(
                    f"the namespace {self.prefix!r} does not apply to the keys of {path[1:]}. "
                    "Use a client without a namespace, and give it the full keys"
                )
            return body
        request = _TRANSLATED[path][0].FromString(body)
        if isinstance(request, rpc_pb2.TxnRequest):
            self.enter_txn(request)
        elif isinstance(request, _KeyRequest):
            self.enter(request)
        return request.SerializeToString()

    def leave_call(self, path: str, answer: Message) -> None:
        """Remove the prefix from the response to a call."""
        if isinstance(answer, rpc_pb2.RangeResponse | rpc_pb2.PutResponse | rpc_pb2.DeleteRangeResponse):
            self.leave(answer)
        elif isinstance(answer, rpc_pb2.TxnResponse):
            self.leave_txn(answer)
        elif isinstance(answer, rpc_pb2.LeaseTimeToLiveResponse):
            self.leave_lease(answer)
        elif path in _TRANSLATED:  # the program has message classes of its own
            known = _TRANSLATED[path][1].FromString(answer.SerializeToString())
            self.leave_call(path, known)
            answer.ParseFromString(known.SerializeToString())

    def enter_watch(self, create: rpc_pb2.WatchCreateRequest) -> None:
        """Add the prefix to a watch, in place. For the members, its empty key means the smallest one."""
        create.key, create.range_end = self.interval(create.key or b"\0", create.range_end)
