"""Check every response against the model: the clients' history must be linearizable, with no write lost or
applied twice.

The correctness criterion is strict serializability of the whole key space, with etcd's revision as the
witness. Members apply one sequence of entries (``raft_invariants.py`` checks that). The oracle passes this
sequence, in order, to ``model.Model``. A history is correct if

- an acknowledged write is in the sequence exactly once, and its response (revision, previous values,
  deletions, branch and results of a transaction, error) is what the model returns at that place;
- a rejected write is not in the sequence, and a write with an unknown outcome is there at most once;
- a linearizable read at revision R returns what the model has at R;
- every operation can be given a place between its start and its end. The place of a write is its index. The
  place of a read is anywhere from the entry that made R up to, but not including, the one that made R + 1.
  Because the places are known, a check of pairs is enough: an operation that ended before another one began
  must not have a later place (an interval order: if it holds for pairs, it holds for all);
- a serializable read returns what the model has at *some* revision that a member had by then. On one run of
  one member, these revisions never decrease.

A history that passes is linearizable: the sequence, with the reads at their places, is the witness.
``linearizability.py`` searches for its own witness without using the log.
"""

import math
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Final, final

from google.protobuf.message import DecodeError
from google.protobuf.message import Message as ProtobufMessage

from kvorum import errors
from kvorum.api.v3.kv_checks import refuse_lost_keys
from kvorum.cluster.conf_changes import decode_steps
from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import (
    AlarmResponse,
    CompactionResponse,
    DeleteRangeResponse,
    LeaseGrantResponse,
    LeaseRevokeResponse,
    PutResponse,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from kvorum.proto.wire import fields
from kvorum.raft.codec import conf_change_of
from kvorum.raft.types import CONF_CHANGE_ADD_LEARNER_NODE, ENTRY_CONF_CHANGE, ENTRY_NORMAL, Entry
from kvorum.server import requests
from kvorum.server.requests import is_forced_skip
from kvorum.sim.checkers.model import COMPACTED, FUTURE, Answer, Model
from kvorum.sim.trace import ViolationError
from kvorum.state import request_numbers
from kvorum.state.apply.decode import txn_of
from kvorum.state.apply.older_members import for_lenient_members

FIELDS: Final = {
    "put": "put",
    "delete": "delete_range",
    "txn": "txn",
    "compact": "compaction",
    "grant": "lease_grant",
    "revoke": "lease_revoke",
    "alarm": "alarm",
}
"""The field of InternalRaftRequest that carries each kind of write."""
RESPONSES: Final[dict[str, type[ProtobufMessage]]] = {
    "put": PutResponse,
    "delete": DeleteRangeResponse,
    "txn": TxnResponse,
    "compact": CompactionResponse,
    "grant": LeaseGrantResponse,
    "revoke": LeaseRevokeResponse,
    "alarm": AlarmResponse,
}
REFUSALS: Final = frozenset(
    error.message
    for error in (
        errors.ERR_REQUEST_TOO_LARGE,
        errors.ERR_REQUEST_TOO_MANY_REQUESTS,
        errors.ERR_DUPLICATE_KEY,
        errors.ERR_VALUE_PROVIDED,
        errors.ERR_LEASE_PROVIDED,
        errors.ERR_NO_SPACE,
        errors.ERR_CORRUPT,
        errors.ERR_NOT_SUPPORTED_FOR_LEARNER,
        errors.ERR_INVALID_AUTH_TOKEN,
        errors.ERR_USER_EMPTY,
        errors.ERR_AUTH_OLD_REVISION,
        errors.ERR_PERMISSION_DENIED,
        errors.ERR_NOT_CAPABLE,
    )
)
"""Errors of requests that a member rejects before they enter the log."""
_KEY_NOT_FOUND: Final = errors.ERR_KEY_NOT_FOUND.message
LINEARIZABLE: Final = "linearizability"
LOST: Final = "no-lost-write"


def take_revision(response: Any) -> int:
    revision = int(response.header.revision)
    response.ClearField("header")
    return revision


@final
@dataclass(eq=False)
class Operation:
    """A client's request. ``index`` is the index of its entry, once a member has applied it."""

    number: int
    client: str
    kind: str
    request: ProtobufMessage
    started: float
    floor: int
    """The latest place of the operations that ended before this one began."""
    run: str = ""
    """The run of the member that received the request."""
    shown: int = 0
    """The newest revision that this run had returned when the request arrived."""
    ended: float = math.inf
    index: int = 0
    expected: Answer = field(default_factory=lambda: Answer(0))
    refused: bool = False
    revision: int = 0
    response: ProtobufMessage | None = None

    def __str__(self) -> str:
        return f"{self.client}#{self.number} {self.kind}"


class Oracle:
    def __init__(self) -> None:
        self.model = Model()
        self.operations: Final[list[Operation]] = []
        self.revocations: Final[list[tuple[int, int]]] = []
        """Revoked leases, each with the number of the operation that revoked it (0: the lease expired)."""
        self.promotions: Final[Counter[int]] = Counter()
        """For each learner, the number of requests to promote it that have no entry yet."""
        self.forced_id = 0
        """The member that was started with ``--force-new-cluster``. A learner then promotes itself."""
        self._learners: Final[set[int]] = set()
        self._by_id: Final[dict[int, list[Operation]]] = {}
        self._floor = 0
        self._shown: Final[dict[str, int]] = {}

    # --- operations of clients ------------------------------------------------------------------------------

    def begin(self, client: str, kind: str, request: ProtobufMessage, now: float) -> Operation:
        number = len(self.operations) + 1
        operation = Operation(number, client, kind, request, now, self._floor)
        self.operations.append(operation)
        return operation

    def arrived(self, operation: Operation, run: str) -> None:
        """Record that a request reached a member, in a certain run of that member."""
        operation.run = run
        operation.shown = self._shown.get(run, 0)

    def assign_id(self, request_id: int, number: int) -> None:
        self._by_id.setdefault(request_id, []).append(self.operations[number - 1])

    def _operation_of(self, request: InternalRaftRequest) -> Operation | None:
        """Return the operation of an entry, or None if the entry does not come from a client."""
        for operation in self._by_id.get(request.header.ID, ()):
            field = FIELDS[operation.kind]
            if request.HasField(field) and getattr(request, field) in _logged_forms(operation.request):
                return operation
        return None

    def refused(self, operation: Operation, now: float) -> None:
        """Record that a request was rejected. It must never be applied."""
        operation.ended = now
        operation.refused = True
        if operation.index:
            raise ViolationError(LINEARIZABLE, f"{operation} was refused, and applied at {operation.index}")

    def written(self, operation: Operation, body: bytes, error: str, now: float) -> None:
        operation.ended = now
        if not operation.index:
            if error not in REFUSALS and not (error == _KEY_NOT_FOUND and _may_lose_keys(operation.request)):
                raise ViolationError(
                    LOST,
                    f"{operation} was answered ({error or 'it succeeded'}), and no member has applied it",
                )
            operation.refused = True
            return
        response = RESPONSES[operation.kind].FromString(body)
        revision = take_revision(response)
        expected = operation.expected
        if error or expected.error:
            if error != expected.error:
                raise ViolationError(
                    LINEARIZABLE,
                    f"{operation} got {error or 'no error'!r}, not {expected.error or 'no error'!r}",
                )
        elif revision != expected.revision:
            raise ViolationError(
                LINEARIZABLE, f"{operation} got revision {revision}, not {expected.revision}"
            )
        if expected.response is not None and not error:
            if response != expected.response:
                raise ViolationError(
                    LINEARIZABLE, f"{operation} got {_line(response)}, not {_line(expected.response)}"
                )
            operation.response = response
        operation.revision = revision
        self._floor = max(self._floor, operation.index)

    def read(self, operation: Operation, body: bytes, error: str, now: float) -> None:
        operation.ended = now
        if error:
            self._check_read_error(operation, error)
            return
        revision = self._check_response(operation, body)
        last = self.model.end_of_revision.get(revision, math.inf)
        if last < operation.floor:
            raise ViolationError(
                LINEARIZABLE,
                f"{operation} was answered at revision {revision} (up to entry {last}), after entry"
                f" {operation.floor} had been answered: stale",
            )
        self._floor = max(self._floor, self.model.index_of_revision[revision])

    def read_serializable(self, operation: Operation, body: bytes, error: str, now: float) -> None:
        """Check the response to a serializable read from ``operation.run``, one run of one member."""
        operation.ended = now
        if error:
            self._check_read_error(operation, error)
            return
        revision = self._check_response(operation, body)
        if revision < operation.shown:
            raise ViolationError(
                "serializability", f"{operation} saw {revision} on {operation.run}, after {operation.shown}"
            )
        self._shown[operation.run] = max(revision, self._shown.get(operation.run, 0))

    def _check_response(self, operation: Operation, body: bytes) -> int:
        """Compare a read's response with the model. Returns the revision of the response."""
        model, request = self.model, operation.request
        assert isinstance(request, RangeRequest), "a read must be a range request"
        response = RangeResponse.FromString(body)
        revision = take_revision(response)
        if revision > model.revision:
            raise ViolationError(
                LINEARIZABLE, f"{operation} was answered at revision {revision}, which does not exist yet"
            )
        expected = model.range(request, revision)
        if response != expected:
            raise ViolationError(
                LINEARIZABLE if operation.kind == "read" else "serializability",
                f"{operation} at revision {revision} got {_line(response)}, not {_line(expected)}",
            )
        operation.revision, operation.response = revision, response
        return revision

    def _check_read_error(self, operation: Operation, error: str) -> None:
        """Check the error of a read.

        Its revision may be compacted, or too new for a member that lags behind.
        """
        if error in REFUSALS:
            operation.refused = True
            return
        request = operation.request
        assert isinstance(request, RangeRequest), "a read must be a range request"
        is_gone = error == COMPACTED and 0 < request.revision < self.model.compacted
        is_late = error == FUTURE and request.serializable and request.revision > operation.shown
        if not (is_gone or is_late):
            raise ViolationError(LINEARIZABLE, f"{operation} of revision {request.revision}: {error}")

    # --- entries that members apply -------------------------------------------------------------------------

    def applied(self, entry: Entry) -> Operation | None:
        """Apply an entry to the model when the first member applies it.

        Returns the client's operation, if any.
        """
        data = entry.data
        if entry.type != ENTRY_NORMAL:
            self._count_promotions(entry)
        if entry.type != ENTRY_NORMAL or not data or requests.decode(data)[1] == request_numbers.V2:
            self.model.apply(entry, None)
            return None
        request = request_of(entry)
        operation = self._operation_of(request)
        if operation is not None:  # the entry may have another form, but must have the same effect
            getattr(request, FIELDS[operation.kind]).CopyFrom(operation.request)
        expected = self.model.apply(entry, request)
        if request.HasField("lease_revoke") and not expected.error:
            self.revocations.append((request.lease_revoke.ID, operation.number if operation else 0))
        if operation is None:
            return None
        if operation.index:
            raise ViolationError(
                LINEARIZABLE, f"{operation} is applied at {operation.index} and at {entry.index}"
            )
        if operation.refused:
            raise ViolationError(LINEARIZABLE, f"{operation} was refused, and is applied at {entry.index}")
        if operation.floor >= entry.index:
            raise ViolationError(
                LINEARIZABLE, f"{operation} at {entry.index} began after {operation.floor} was answered"
            )
        operation.index, operation.expected = entry.index, expected
        return operation

    def _count_promotions(self, entry: Entry) -> None:
        """Check that the log has at most one entry for each request to promote a learner."""
        for step in decode_steps(conf_change_of(entry)):
            if step.kind == CONF_CHANGE_ADD_LEARNER_NODE:
                self._learners.add(step.member_id)
            elif step.is_promotion and entry.type == ENTRY_CONF_CHANGE:
                if self.promotions[step.member_id]:
                    self.promotions[step.member_id] -= 1
                elif step.member_id != self.forced_id or step.member_id not in self._learners:
                    raise ViolationError("membership", f"entry {entry.index} repeats a promotion")
                self._learners.discard(step.member_id)


def _logged_forms(request: ProtobufMessage) -> list[ProtobufMessage]:
    """Return the request, and the form that a transaction has in the log beside members of older releases."""
    if not isinstance(request, TxnRequest):
        return [request]
    body = for_lenient_members(request.SerializeToString(), txn_of(request))
    return [request, TxnRequest.FromString(body)]


def _may_lose_keys(request: ProtobufMessage) -> bool:
    """Return whether a transaction is refused before the log, because members of etcd might panic at it."""
    if not isinstance(request, TxnRequest):
        return False
    try:
        refuse_lost_keys(txn_of(request))
    except errors.EtcdError:
        return True
    return False


def _line(message: object) -> str:
    return " ".join(str(message).split()) or "nothing"


def request_of(entry: Entry) -> InternalRaftRequest:
    """Return the request of an entry. Raises ViolationError if members of etcd may read it differently.

    Go's parser accepts any depth of messages and any bytes in a string, which Python's parser refuses. It
    refuses a field with the wrong wire type, which Python's parser keeps as an unknown field.
    """
    try:
        request = InternalRaftRequest.FromString(entry.data)
    except DecodeError, UnicodeDecodeError:
        request = InternalRaftRequest()
        _read_fields(request, entry.data)
        return request
    if is_forced_skip(entry):  # members of etcd get a snapshot in its place
        return request
    size = request.ByteSize()
    request.DiscardUnknownFields()
    if request.ByteSize() != size:
        raise ViolationError("log-format", f"entry {entry.index} has an unknown field or a wrong wire type")
    return request


def _read_fields(message: Any, data: bytes) -> None:
    """Fill a message field by field. In strings, bytes that are not UTF-8 become escapes."""
    message.SetInParent()
    for number, content in fields(data):
        field = message.DESCRIPTOR.fields_by_number[number]
        if isinstance(content, int) or field.type == field.TYPE_BYTES:
            setattr(message, field.name, content)
        elif field.type == field.TYPE_STRING:
            setattr(message, field.name, content.decode("utf-8", "backslashreplace"))
        else:
            inner = getattr(message, field.name)
            _read_fields(inner.add() if hasattr(inner, "add") else inner, content)
