"""What a transaction must look like in the log, so that members of etcd apply it as Kvorum does."""

from kvorum.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest
from kvorum.proto.wire import delimited
from kvorum.state.apply.operations import DeleteOp, PutOp, RangeOp, TxnOp

_SUCCESS_TAG = b"\x12"
_FAILURE_TAG = b"\x1a"
_NESTED_TXN_TAG = b"\x22"


def for_lenient_members(body: bytes, transaction: TxnOp) -> bytes:
    """Return a log entry with the same effect, which members of etcd 3.4 to 3.6 refuse if Kvorum does.

    They remove the ranges of a transaction that another member has proposed, and then execute it although a
    range has a compacted or future revision. They keep the ranges of nested transactions. So each range at a
    revision is nested.

    Before 3.5.33, 3.6.14 and 3.7.1, they also execute it without space if all its puts are nested. And older
    ones do not notice that users have changed, unless a write is not nested. So it gets another write, in a
    branch that never runs.
    """
    operations = transaction.success + transaction.failure
    if any(isinstance(one, RangeOp) and one.revision for one in operations):
        request = TxnRequest.FromString(body)
        for part in (*request.success, *request.failure):
            read = part.request_range
            if read.revision:  # only the member with the client needs the keys
                count = RangeRequest(
                    key=read.key, range_end=read.range_end, revision=read.revision, count_only=True
                )
                part.request_txn.CopyFrom(TxnRequest(success=[RequestOp(request_range=count)]))
        body = request.SerializeToString()
    unused = _missing_write(transaction)
    if unused is None:
        return body
    # The parser of protobuf would refuse the additional level of a deeply nested transaction.
    nested = delimited(_NESTED_TXN_TAG, body)
    return delimited(_SUCCESS_TAG, nested) + delimited(_FAILURE_TAG, unused.SerializeToString())


def _missing_write(transaction: TxnOp) -> RequestOp | None:
    """Return a write like a nested one, unless there is one that is not nested. A put counts more."""
    wanted = PutOp if transaction.cost_bytes else DeleteOp
    for level in transaction.with_nested():
        for one in level.success + level.failure:
            if not isinstance(one, wanted):
                continue
            if level is transaction:
                return None
            if isinstance(one, PutOp):
                return RequestOp(request_put=PutRequest(key=one.key))
            delete = DeleteRangeRequest(key=one.key, range_end=one.range_end, prev_kv=one.prev_kv)
            return RequestOp(request_delete_range=delete)
    return None
