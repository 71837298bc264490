"""Private names of python-etcd3 that public programs use, to add methods to its client.

Release 0.12 ignores ``limit`` and cannot return what ``delete_prefix`` deletes, so such additions are common.
"""

import functools
import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from kvorum.etcd3 import messages
from kvorum.etcd3.base_client import BaseClient
from kvorum.etcd3.transactions import Delete, Get, Put, Txn
from kvorum.etcd3.utils import AnyLease, Text, lease_to_id, to_bytes
from kvorum.proto import rpc_pb2 as pb


class Extendable(BaseClient):
    """Builds the client's requests. A subclass may override these methods, or use them to call the stubs."""

    _get_secure_creds = staticmethod(BaseClient.get_secure_creds)

    @property
    def _url(self) -> str:
        return str(vars(self).get("_url") or self.endpoint_in_use.netloc)

    @_url.setter
    def _url(self, url: str) -> None:  # a subclass may have chosen the same name
        vars(self)["_url"] = url

    _build_get_range_request = staticmethod(messages.range_request)

    @staticmethod
    def _build_put_request(
        key: Text, value: Text, lease: AnyLease = None, prev_kv: bool = False
    ) -> pb.PutRequest:
        return pb.PutRequest(
            key=to_bytes(key), value=to_bytes(value), lease=lease_to_id(lease), prev_kv=prev_kv
        )

    @staticmethod
    def _build_delete_request(
        key: Text, range_end: Text | None = None, prev_kv: bool = False
    ) -> pb.DeleteRangeRequest:
        return pb.DeleteRangeRequest(key=to_bytes(key), range_end=to_bytes(range_end or b""), prev_kv=prev_kv)

    def _txn_request(self, txn: Txn) -> pb.TxnRequest:
        return pb.TxnRequest(
            compare=[comparison.build_message() for comparison in txn.compare],
            success=[*map(self._request_op, txn.success or ())],
            failure=[*map(self._request_op, txn.failure or ())],
        )

    def _request_op(self, given: object) -> pb.RequestOp:
        if isinstance(given, Put):
            put = self._build_put_request(given.key, given.value, given.lease, given.prev_kv)
            return pb.RequestOp(request_put=put)
        if isinstance(given, Get):
            return pb.RequestOp(request_range=self._build_get_range_request(given.key, given.range_end))
        if isinstance(given, Delete):
            delete = self._build_delete_request(given.key, given.range_end, given.prev_kv)
            return pb.RequestOp(request_delete_range=delete)
        if isinstance(given, Txn):
            return pb.RequestOp(request_txn=self._txn_request(given))
        raise TypeError(
            f"an operation is a put, get, delete or txn of `transactions`, not {type(given).__name__}"
        )


def handle_errors(method: Callable[..., Any]) -> Callable[..., Any]:
    """Make a method that calls stubs raise the same exceptions as the client's own methods."""

    @functools.wraps(method)
    def call(self: BaseClient, *args: Any, **kwargs: Any) -> Any:
        with _translating(self):
            return method(self, *args, **kwargs)

    @functools.wraps(method)
    def generate(self: BaseClient, *args: Any, **kwargs: Any) -> Iterator[Any]:
        with _translating(self):
            yield from method(self, *args, **kwargs)

    return generate if inspect.isgeneratorfunction(method) else call


@contextmanager
def _translating(client: object) -> Iterator[None]:
    if not isinstance(client, BaseClient):
        raise TypeError("_handle_errors is only for methods of a client")
    try:
        yield
    except Exception as error:
        client._raise(error)
