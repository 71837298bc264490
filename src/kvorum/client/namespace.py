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
KeyRequest = rpc_pb2.RangeRequest | rpc_pb2.PutRequest | rpc_pb2.DeleteRangeRequest | rpc_pb2.Compare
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

    def enter(self, message: KeyRequest | rpc_pb2.TxnRequest) -> None:
        """Add the prefix to all keys of a request, including those of nested transactions."""
        if isinstance(message, rpc_pb2.PutRequest):
            message.key = self.prefix + message.key
        elif isinstance(message, rpc_pb2.TxnRequest):
            for compare in message.compare:
                self.enter(compare)
            for operation in (*message.success, *message.failure):
                if kind := operation.WhichOneof("request"):
                    self.enter(getattr(operation, kind))
        else:
            message.key, message.range_end = self.interval(message.key, message.range_end)

    def leave_keys(self, pairs: Iterable[kv_pb2.KeyValue]) -> None:
        """Remove the prefix from keys."""
        size = len(self.prefix)
        for pair in pairs:
            pair.key = pair.key[size:]

    def leave(self, answer: Message) -> bool:
        """Remove the prefix from the keys in a response. Return False if its class is not known to have keys.

        The keys of a lease that are outside the namespace are left out.
        """
        if isinstance(answer, rpc_pb2.RangeResponse):
            self.leave_keys(answer.kvs)
        elif isinstance(answer, rpc_pb2.PutResponse):
            if answer.HasField("prev_kv"):
                self.leave_keys((answer.prev_kv,))
        elif isinstance(answer, rpc_pb2.DeleteRangeResponse):
            self.leave_keys(answer.prev_kvs)
        elif isinstance(answer, rpc_pb2.TxnResponse):
            for response in answer.responses:
                if kind := response.WhichOneof("response"):
                    self.leave(getattr(response, kind))
        elif isinstance(answer, rpc_pb2.LeaseTimeToLiveResponse):
            answer.keys[:] = [key[len(self.prefix) :] for key in answer.keys if key.startswith(self.prefix)]
        else:
            return False
        return True

    def leave_events(self, events: Iterable[kv_pb2.Event]) -> None:
        """Remove the prefix from the keys of events."""
        for event in events:
            self.leave_keys((event.kv,))
            if event.HasField("prev_kv"):
                self.leave_keys((event.prev_kv,))


@final
class ClientNamespace(Namespace):
    """Translates whole calls. It copies each request, because the caller may send that again."""

    __slots__ = ()

    def enter(self, message: KeyRequest | rpc_pb2.TxnRequest) -> None:
        """Add the prefix. Refuse an empty key as the members do, since the prefix would make it valid."""
        if not isinstance(message, rpc_pb2.TxnRequest) and not message.key:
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
        if isinstance(request, (KeyRequest, rpc_pb2.TxnRequest)):
            self.enter(request)
        return request.SerializeToString()

    def leave_call(self, path: str, answer: Message) -> None:
        """Remove the prefix from the response to a call."""
        if not self.leave(answer) and path in _TRANSLATED:  # the program has message classes of its own
            known = _TRANSLATED[path][1].FromString(answer.SerializeToString())
            self.leave(known)
            answer.ParseFromString(known.SerializeToString())

    def enter_watch(self, create: rpc_pb2.WatchCreateRequest) -> None:
        """Add the prefix to a watch, in place. For the members, its empty key means the smallest one."""
        create.key, create.range_end = self.interval(create.key or b"\0", create.range_end)
