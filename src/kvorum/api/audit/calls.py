"""Writes the audit lines of gRPC calls, and of leases that expire.

The caller and the subject of a change are recorded when it begins, because a waiting call keeps no long
request, and a cancelled one loses its token. A change whose client leaves has a line at once. If it is
applied afterwards, it has a second line.
"""

from functools import partial
from itertools import islice
from typing import ClassVar, Final, final

from kvorum import errors
from kvorum.api.audit import lines, subjects
from kvorum.api.audit.file import AuditFile
from kvorum.api.audit.routes import ROUTES, AuditedRoute
from kvorum.api.caller import Callers
from kvorum.api.v3.call_contents import number_after_header, revision_of
from kvorum.api.v3.service import parse
from kvorum.base import limits
from kvorum.errors import CODE_NAMES, ERR_REQUEST_TOO_MANY_REQUESTS, OK, RESOURCE_EXHAUSTED, EtcdError
from kvorum.net.calls import Call, Caller, Interceptor
from kvorum.net.grpc.server import UnaryCall
from kvorum.proto import rpc_pb2 as pb
from kvorum.server.propose import Done
from kvorum.state.apply import quick_decode
from kvorum.state.apply.applier import Result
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
_PARSED_ANSWER_BYTES: Final = 256 * 1024


@final
class AuditLog(Interceptor):
    """Gives each method and route the interceptor that writes its lines."""

    def __init__(self, file: AuditFile, callers: Callers, lessor: Lessor, max_txn_ops: int) -> None:
        self.file: Final = file
        self.callers: Final = callers
        self._lessor: Final = lessor
        self.max_elements: Final = (
            max_txn_ops * limits.NESTED_TXN_OPS_FACTOR * limits.MAX_ELEMENTS_PER_OPERATION
        )

    def for_method(self, path: str, is_stream: bool) -> Interceptor:
        """Return the interceptor for a method. A method that only reads has lines for refusals."""
        name = subjects.call_name(path)
        if name in subjects.READS or path.startswith(subjects.READING_PACKAGES):
            return _Read(self, name)
        kinds = {"KV/Put": _Put, "KV/DeleteRange": _Delete, "KV/Txn": _Txn}
        return kinds.get(name, _Change)(self, name)

    def for_route(self, path: str) -> Interceptor | None:
        """Return the interceptor for a route that can change something."""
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
            revision = lines.revision_field(result.revision)
            self.file.add(f',"call":"Lease/Expire"{subject}{lines.SUCCESS}{revision}')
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

    def authorized(self, call: Call, key: bytes, range_end: bytes, refusal: EtcdError | None) -> bool:
        if refusal is not None and refusal.message in _REFUSALS:
            keys = lines.one_key(lines.READ, key, range_end) if self._name == "Watch/Watch" else ""
            self._write(self._log.callers.of(call), keys, _failure(refusal.code, refusal.message))
        return True

    def end(self, call: Call) -> None:
        if call.code != OK and call.error in _REFUSALS:
            body = call.message if isinstance(call, UnaryCall) else b""
            subject = _subject_of(subjects.READS.get(self._name), body) if body else ""
            self._write(self._log.callers.of(call), subject, _failure(call.code, call.error))

    def end_late(self, call: Call) -> None:
        self.end(call)

    def _write(self, caller: Caller, subject: str, result: str) -> None:
        self._log.file.add(f'{lines.caller_fields(caller)},"call":"{self._name}"{subject}{result}')


class _Change(_Read):
    """Writes a line for each call that has a ``subject``. One without it counts as a read."""

    sees_every_begin: ClassVar[bool] = True
    sees_every_end: ClassVar[bool] = True

    def begin(self, call: Call, message: bytes) -> bool:
        self._log.callers.of(call)
        call.subject = self._subject_at_begin(call, message)
        return True

    def end(self, call: Call) -> None:
        if call.subject is None:
            super().end(call)
        elif call.code == OK or call.response:
            self._write_change(call, True, lines.SUCCESS + lines.revision_field(revision_of(call)))
        elif isinstance(call, UnaryCall) and call.cancelled:
            self._write_change(call, False, lines.ABANDONED)
        else:
            self._write_change(call, False, _failure(call.code, call.error))

    def end_late(self, call: Call) -> None:
        if call.subject is not None and call.code == OK:
            result = lines.SUCCESS + lines.revision_field(revision_of(call)) + lines.LATE
            self._write_change(call, True, result)
        call.subject = None

    def _write_change(self, call: Call, is_done: bool, result: str) -> None:
        assert call.subject is not None
        assert call.caller is not None, "recorded with the subject"
        subject = self._subject_at_end(call, call.subject, is_done)
        if subject is not None:
            self._write(call.caller, subject, result)

    def _subject_at_begin(self, call: Call, message: bytes) -> str | None:
        subject = _subject_of(subjects.RECORDED.get(self._name), message)
        if self._name == "Maintenance/Alarm" and subject.startswith(',"action":"GET"'):
            return None
        if self._name == "Lease/LeaseRevoke" and subject:
            subject += self._log.keys_of_lease(parse(pb.LeaseRevokeRequest, message).ID)
        return subject

    def _subject_at_end(self, call: Call, subject: str, is_done: bool) -> str | None:
        """Return the subject with what only the response tells. None means that the call needs no line."""
        if is_done and self._name == "Lease/LeaseGrant":
            return lines.lease_field(pb.LeaseGrantResponse.FromString(call.response[0]).ID) + subject
        return subject


@final
class _Put(_Change):
    def _subject_at_begin(self, call: Call, message: bytes) -> str | None:
        put = quick_decode.read_put(message, 0, len(message))
        if put is None:
            return super()._subject_at_begin(call, message)
        return lines.lease_field(put.lease) + lines.one_key(lines.PUT, put.key)


@final
class _Delete(_Change):
    def _subject_at_begin(self, call: Call, message: bytes) -> str | None:
        return _subject_of(subjects.RECORDED[self._name], message)

    def _subject_at_end(self, call: Call, subject: str, is_done: bool) -> str | None:
        deleted = number_after_header(call.response) if is_done else -1
        return subject and f',"keys":[{lines.range_object(lines.DELETE, subject, deleted)}]'


@final
class _Txn(_Change):
    """The keys of a transaction depend on its response, so the call keeps its request."""

    def _subject_at_begin(self, call: Call, message: bytes) -> str | None:
        assert isinstance(call, UnaryCall)
        call.message = message
        return ""

    def _subject_at_end(self, call: Call, subject: str, is_done: bool) -> str | None:
        assert isinstance(call, UnaryCall)
        body, answer = call.message, call.response
        succeeded = number_after_header(answer) != 0 if is_done else None
        try:
            request = parse(pb.TxnRequest, body, self._log.max_elements)
        except EtcdError:
            return ""
        operations = subjects.operations_of(request, succeeded, None)
        if call.error in _REFUSALS:
            return subjects.operations_field(operations)
        if not any(operation[0] != lines.READ for operation in operations):
            return None
        if is_done and sum(map(len, answer)) <= _PARSED_ANSWER_BYTES:
            operations = subjects.operations_of(request, succeeded, _txn_answer(answer))
        return subjects.operations_field([one for one in operations if one[0] != lines.READ]) or None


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


def _txn_answer(answer: list[bytes]) -> pb.TxnResponse | None:
    try:
        return parse(pb.TxnResponse, b"".join(answer))
    except EtcdError:  # it is nested deeper than its request
        return None
