"""Writes the audit lines of gRPC calls, and of leases that expire.

The caller and the subject of a change are recorded when it begins, because a waiting call keeps no long
message, and a cancelled one loses its token. A change whose client leaves has a line at once. If it is
applied afterwards, it has a second line.
"""

from functools import partial
from itertools import islice
from typing import ClassVar, Final, final

from kvorum import errors
from kvorum.api.caller import Callers
from kvorum.api.v3.interceptors.call_contents import number_after_header, revision_of
from kvorum.api.v3.kv_requests import PATHS, KvRequests
from kvorum.api.v3.service import parse
from kvorum.errors import CODE_NAMES, ERR_REQUEST_TOO_MANY_REQUESTS, OK, RESOURCE_EXHAUSTED, EtcdError
from kvorum.features.audit import limits, lines, subjects
from kvorum.features.audit.file import AuditFile
from kvorum.features.audit.routes import ROUTES, AuditedRoute
from kvorum.net.calls import Caller, CallRecord, Interceptor
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto import rpc_pb2 as pb
from kvorum.server.proposals import Done
from kvorum.state.apply.applier import Result
from kvorum.state.apply.operations import DeleteOp, KvOp, PutOp, RangeOp, TxnOp
from kvorum.state.lease.lessor import Lessor

_REFUSALS: Final = frozenset(
    (
        errors.ERR_PERMISSION_DENIED.message,
        errors.ERR_INVALID_AUTH_TOKEN.message,
        errors.ERR_AUTH_OLD_REVISION.message,
        errors.ERR_USER_EMPTY.message,
        errors.ERR_USER_NOT_FOUND.message,
    )
)
"""By text, because the errors of Lock and Election have no code."""
_PARSED_RESPONSE_BYTES: Final = 256 * 1024

type _Operation = tuple[str, bytes, bytes, int]
"""The arguments of ``lines.key_object``."""


@final
class AuditLog(Interceptor):
    """Gives each method and route the interceptor that writes its lines."""

    def __init__(self, file: AuditFile, callers: Callers, requests: KvRequests, lessor: Lessor) -> None:
        self.file: Final = file
        self.callers: Final = callers
        self._lessor: Final = lessor
        self.requests: Final = requests

    def for_method(self, path: str, is_stream: bool) -> Interceptor:
        """Return the interceptor for a method. A method that only reads has lines for refusals."""
        name = subjects.call_name(path)
        if name in subjects.READS or (
            path.startswith(subjects.READING_PACKAGES) and name not in subjects.RECORDED
        ):
            return _Read(self, name)
        return _KvChange(self, name) if path in PATHS else _Change(self, name)

    def for_route(self, path: str) -> Interceptor | None:
        route = path.rstrip("/")
        return AuditedRoute(self.file, self.callers, route) if route in ROUTES else None

    def rate_limited(self, caller: Caller, method: str) -> None:
        """Write the line for a call that a rate limit has refused."""
        call = lines.text_field("call", method.partition(".")[2] or method)
        refusal = _failure(RESOURCE_EXHAUSTED, ERR_REQUEST_TOO_MANY_REQUESTS.message)
        self.file.add(lines.caller_fields(caller) + call + refusal)

    def expiry(self, lease_id: int, done: Done) -> Done:
        """Return ``done`` with a line before it. The leader calls this when it proposes an expiry."""
        return partial(self._expired, lines.lease_field(lease_id) + self.keys_of_lease(lease_id), done)

    def _expired(self, subject: str, done: Done, result: Result) -> None:
        if result.error is None:
            self.file.add(f',"call":"Lease/Expire"{subject}{lines.success(result.revision)}')
        done(result)

    def keys_of_lease(self, lease_id: int) -> str:
        """Return the field with the keys that the end of a lease deletes."""
        keys = self._lessor.attached(lease_id)
        first = islice(keys, limits.AUDIT_LEASE_KEYS)
        return lines.keys_field([lines.key_object(lines.DELETE, key) for key in first], len(keys))


class _Read(Interceptor):
    """Writes a line if a call is refused for its user."""

    def __init__(self, log: AuditLog, name: str) -> None:
        self._log: Final = log
        self._name: Final = name

    def authorized(self, call: CallRecord, key: bytes, range_end: bytes, refusal: EtcdError | None) -> bool:
        if refusal is not None and refusal.message in _REFUSALS:
            keys = lines.one_key(lines.READ, key, range_end) if self._name == "Watch/Watch" else ""
            self._write(call, keys, _failure(refusal.code, refusal.message))
        return True

    def end(self, call: CallRecord) -> None:
        if call.code != OK and call.error in _REFUSALS:
            subject = ""
            if isinstance(call, UnaryCall) and isinstance(keys := self._log.requests.of(call), RangeOp):
                subject = lines.one_key(lines.READ, keys.key, keys.range_end)
            elif isinstance(call, UnaryCall) and call.message:
                subject = _subject_of(subjects.READS.get(self._name), call.message)
            self._write(call, subject, _failure(call.code, call.error))

    def end_late(self, call: CallRecord) -> None:
        self.end(call)

    def _write(self, call: CallRecord, subject: str, result: str) -> None:
        caller = lines.caller_fields(self._log.callers.of(call))
        self._log.file.add(f'{caller},"call":"{self._name}"{subject}{result}')


class _Change(_Read):
    """Writes a line for each call that has a ``subject``. One without it counts as a read."""

    sees_every_begin: ClassVar[bool] = True
    sees_every_end: ClassVar[bool] = True

    def begin(self, call: CallRecord, message: bytes) -> bool:
        self._log.callers.of(call)
        call.subject = self._subject_at_begin(call, message)
        return True

    def end(self, call: CallRecord) -> None:
        if call.subject is None:
            super().end(call)
        elif call.code == OK or call.response:
            self._write_change(call, True, lines.success(revision_of(call)))
        elif isinstance(call, UnaryCall) and call.cancelled:
            self._write_change(call, False, lines.ABANDONED)
        else:
            self._write_change(call, False, _failure(call.code, call.error))

    def end_late(self, call: CallRecord) -> None:
        if call.subject is not None and call.code == OK:
            result = lines.success(revision_of(call)) + lines.LATE
            self._write_change(call, True, result)
        call.subject = None

    def _write_change(self, call: CallRecord, is_done: bool, result: str) -> None:
        assert call.subject is not None
        subject = self._subject_at_end(call, call.subject, is_done)
        if subject is not None:
            self._write(call, subject, result)

    def _subject_at_begin(self, call: CallRecord, message: bytes) -> str | None:
        subject = _subject_of(subjects.RECORDED.get(self._name), message)
        if self._name == "Maintenance/Alarm" and subject.startswith(',"action":"GET"'):
            return None
        if self._name == "Lease/LeaseRevoke" and subject:
            subject += self._log.keys_of_lease(parse(pb.LeaseRevokeRequest, message).ID)
        return subject

    def _subject_at_end(self, call: CallRecord, subject: str, is_done: bool) -> str | None:
        """Return the subject with what only the response tells. None means that the call needs no line."""
        if is_done and self._name == "Lease/LeaseGrant":
            return lines.lease_field(pb.LeaseGrantResponse.FromString(call.response[0]).ID) + subject
        return subject


@final
class _KvChange(_Change):
    """Describes the typed request at the end, because a transaction's keys depend on its response."""

    def _subject_at_begin(self, call: CallRecord, message: bytes) -> str | None:
        assert isinstance(call, UnaryCall)
        self._log.requests.before_handler(call, message)  # a refused call would not have it otherwise
        return ""

    def _subject_at_end(self, call: CallRecord, subject: str, is_done: bool) -> str | None:
        assert isinstance(call, UnaryCall)
        request = self._log.requests.of(call)
        if isinstance(request, PutOp):
            return lines.lease_field(request.lease) + lines.one_key(lines.PUT, request.key)
        if isinstance(request, DeleteOp):
            deleted = number_after_header(call.response) if is_done else -1
            return lines.one_key(lines.DELETE, request.key, request.range_end, deleted)
        return _keys_of_txn(call, request, is_done) if isinstance(request, TxnOp) else ""


def _keys_of_txn(call: CallRecord, request: TxnOp, is_done: bool) -> str | None:
    """Return the keys that a transaction has written or may write, or all keys if it is refused."""
    is_refused = not is_done and call.error in _REFUSALS
    if not request.writes and not is_refused:
        return None
    branch = _branch(request, number_after_header(call.response) != 0 if is_done else None)
    needs_response = is_done and any(isinstance(one, (DeleteOp, TxnOp)) for one in branch)
    found = _operations(branch, _txn_response(call) if needs_response else None, is_refused)
    keys = lines.keys_field(map(_object_of, found), len(found))  # those that do not fit are not formatted
    return keys if found or is_refused else None


def _branch(request: TxnOp, succeeded: bool | None) -> list[KvOp]:
    """Return the operations that have run, or those of both branches if that is unknown."""
    if succeeded is None:
        return request.success + request.failure
    return request.success if succeeded else request.failure


def _operations(branch: list[KvOp], answer: pb.TxnResponse | None, with_reads: bool) -> list[_Operation]:
    """Return the operations of a branch and of its nested transactions, whose depth protobuf bounds."""
    found: list[_Operation] = []
    for at, one in enumerate(branch):
        response = answer.responses[at] if answer is not None and at < len(answer.responses) else None
        if isinstance(one, PutOp):
            found.append((lines.PUT, one.key, b"", -1))
        elif isinstance(one, RangeOp) and with_reads:
            found.append((lines.READ, one.key, one.range_end, -1))
        elif isinstance(one, DeleteOp):
            deleted = -1 if response is None else response.response_delete_range.deleted
            found.append((lines.DELETE, one.key, one.range_end, deleted))
        elif isinstance(one, TxnOp):
            inner = None if response is None else response.response_txn
            found += _operations(_branch(one, None if inner is None else inner.succeeded), inner, with_reads)
    return found


def _object_of(operation: _Operation) -> str:
    return lines.key_object(*operation)


def _failure(code: int, text: str) -> str:
    return f',"result":"{CODE_NAMES[code]}"{lines.text_field("error", text)}'


def _subject_of(subject: subjects.Subject | None, body: bytes) -> str:
    """Describe a request. The handler refuses one that cannot be parsed."""
    if subject is None:
        return ""
    try:
        return subject[1](parse(subject[0], body))
    except EtcdError:
        return ""


def _txn_response(call: CallRecord) -> pb.TxnResponse | None:
    """Return the response of a transaction, unless it is long, or not wholly in memory."""
    if call.response_bytes > _PARSED_RESPONSE_BYTES or sum(map(len, call.response)) != call.response_bytes:
        return None
    try:
        return parse(pb.TxnResponse, b"".join(call.response))
    except EtcdError:  # it is nested deeper than its request
        return None
