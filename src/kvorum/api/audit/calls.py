"""Writes the audit lines of gRPC calls, and of leases that expire.

Each call gets an observer when it begins, because a call that is cancelled loses its token and its request.
A change whose client leaves has a line at once. If it is applied afterwards, it has a second line.
"""

from collections.abc import Coroutine
from functools import partial
from itertools import islice
from typing import Any, Final, final

from kvorum import errors
from kvorum.api.audit import lines, subjects
from kvorum.api.audit.file import AuditFile
from kvorum.api.caller import Caller, Callers
from kvorum.api.v3.service import parse
from kvorum.base import limits
from kvorum.errors import CODE_NAMES, ERR_REQUEST_TOO_MANY_REQUESTS, OK, RESOURCE_EXHAUSTED, EtcdError
from kvorum.net.grpc.connection import CallObserver, StreamHandler, UnaryHandler
from kvorum.net.grpc.server import StreamCall, UnaryCall
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.wire import read_varint
from kvorum.server.node import Node
from kvorum.server.propose import Done
from kvorum.state.apply import quick_decode
from kvorum.state.apply.applier import Result
from kvorum.state.apply.operations import DeleteOp, PutOp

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
_PUT: Final = "KV/Put"
_TXN: Final = "KV/Txn"
_PARSED_ANSWER_BYTES: Final = 256 * 1024
_HEAD_BYTES: Final = 64
"""A response's header and the number after it are shorter."""
_KEY_TAG: Final = 0x0A
_VALUE_TAG: Final = 0x12
_QUOTE: Final = 0x22
_BACKSLASH: Final = 0x5C
_REVISION_TAG: Final = 0x18
_SECOND_FIELD_TAG: Final = 0x10


@final
class AuditedCalls:
    """Wraps the handlers of one member."""

    def __init__(self, file: AuditFile, callers: Callers, node: Node, max_txn_ops: int) -> None:
        self.file: Final = file
        self._callers: Final = callers
        self._node: Final = node
        self._revision_at: Final = len(node.header.encode(0, 0))
        self._max_elements: Final = (
            max_txn_ops * limits.NESTED_TXN_OPS_FACTOR * limits.MAX_ELEMENTS_PER_OPERATION
        )

    def unary(self, path: str, handler: UnaryHandler) -> UnaryHandler:
        """Return a handler that has each call observed."""
        name = subjects.call_name(path)
        refusals = self._refusals_of(path)

        def read(call: UnaryCall, body: bytes) -> None:
            call.observer = refusals
            handler(call, body)

        def put(call: UnaryCall, body: bytes) -> None:
            call.observer = self._put_observer(call, body)
            handler(call, body)

        def other(call: UnaryCall, body: bytes) -> None:
            call.observer = self._observer(call, name, body)
            handler(call, body)

        return read if refusals is not None else put if name == _PUT else other

    def stream(self, path: str, handler: StreamHandler) -> StreamHandler:
        """Return a handler that has each stream observed."""
        name = subjects.call_name(path)
        refusals = self._refusals_of(path)

        def observed(call: StreamCall) -> Coroutine[Any, Any, None]:
            call.observer = refusals or _Change(self, name, self.head(call, name), "", b"")
            return handler(call)

        return observed

    def refused_watch(self, call: StreamCall, key: bytes, range_end: bytes, refusal: EtcdError) -> None:
        """Write the line for a watch that is refused. Its stream stays open."""
        keys = lines.one_key(lines.READ, key, range_end)
        self.file.add(self.head(call, "Watch/Watch") + keys + _failure(refusal.code, refusal.message))

    def expiry(self, lease_id: int, done: Done) -> Done:
        """Return ``done`` with a line before it. The leader calls this when it proposes an expiry."""
        return partial(self._expired, lines.lease_field(lease_id) + self._keys_of_lease(lease_id), done)

    def _expired(self, subject: str, done: Done, result: Result) -> None:
        if result.error is None:
            revision = lines.revision_field(result.revision)
            self.file.add(f',"call":"Lease/Expire"{subject}{lines.SUCCESS}{revision}')
        done(result)

    def head(self, call: UnaryCall | StreamCall, name: str) -> str:
        """Return the fields for the caller and the method."""
        return f'{self._caller_fields(call)},"call":"{name}"'

    def _caller_fields(self, call: UnaryCall | StreamCall) -> str:
        caller = self._callers.of_call(call)
        if not caller.audit_fields:
            caller.audit_fields = lines.caller_fields(caller)
        return caller.audit_fields

    def revision_in(self, answer: bytes) -> int:
        """Return the revision in the header of a response, or 0."""
        at = self._revision_at
        if len(answer) > at + 1 and answer[at] == _REVISION_TAG and at < 2 + answer[1]:
            return read_varint(answer, at + 1)[0]
        return 0

    def txn_subject(self, body: bytes, code: int, text: str, answer: list[bytes]) -> str | None:
        """Return the keys that a transaction has written, or may write. None means that it needs no line."""
        succeeded = _number_after_header(answer) != 0 if code == OK else None
        simple = quick_decode.read_txn(body) if code == OK else None
        branch = [] if simple is None else simple.success if succeeded else simple.failure
        if simple is not None and not any(isinstance(one, DeleteOp) for one in branch):
            puts = [one for one in branch if isinstance(one, PutOp)]
            objects = [lines.key_object(lines.PUT, put.key) for put in puts]
            return lines.keys_field(objects, len(objects)) or None
        try:
            request = parse(pb.TxnRequest, body, self._max_elements)
        except EtcdError:
            return ""
        operations = subjects.operations_of(request, succeeded, None)
        if text in _REFUSALS:
            return subjects.operations_field(operations)
        if not any(operation[0] != lines.READ for operation in operations):
            return None
        if code == OK and sum(map(len, answer)) <= _PARSED_ANSWER_BYTES:
            operations = subjects.operations_of(request, succeeded, _txn_answer(answer))
        return subjects.operations_field([one for one in operations if one[0] != lines.READ]) or None

    def _refusals_of(self, path: str) -> "_Refusals | None":
        name = subjects.call_name(path)
        if name in subjects.READS or path.startswith(subjects.READING_PACKAGES):
            return _Refusals(self, name)
        return None

    def _put_observer(self, call: UnaryCall, body: bytes) -> CallObserver:
        key = _short_key_of_put(body)
        if key:
            return _Put(self, self._caller_fields(call), key)
        put = quick_decode.read_put(body, 0, len(body))
        if put is None or put.prev_kv:
            return self._observer(call, _PUT, body)
        subject = lines.lease_field(put.lease) + lines.one_key(lines.PUT, put.key)
        return _Change(self, _PUT, self.head(call, _PUT), subject, b"")

    def _observer(self, call: UnaryCall, name: str, body: bytes) -> CallObserver:
        if name == _TXN:
            return _Change(self, name, self.head(call, name), "", body)
        subject = _subject_of(subjects.RECORDED.get(name), body)
        if name == "Maintenance/Alarm" and subject.startswith(',"action":"GET"'):
            return _Refusals(self, name)
        if name == "Lease/LeaseRevoke" and subject:
            subject += self._keys_of_lease(parse(pb.LeaseRevokeRequest, body).ID)
        return _Change(self, name, self.head(call, name), subject, b"")

    def _keys_of_lease(self, lease_id: int) -> str:
        keys = self._node.lessor.attached(lease_id)
        first = islice(keys, limits.AUDIT_LEASE_KEYS)
        return lines.keys_field([lines.key_object(lines.DELETE, key) for key in first], len(keys))


@final
class _Refusals(CallObserver):
    """Observes all calls of a method that only reads."""

    def __init__(self, audited: AuditedCalls, name: str) -> None:
        self._audited: Final = audited
        self._name: Final = name

    def ended(self, call: Any, code: int, text: str, answer: list[bytes]) -> None:
        if code != OK and text in _REFUSALS:
            body = call.message if isinstance(call, UnaryCall) else b""
            subject = _subject_of(subjects.READS.get(self._name), body) if body else ""
            self._audited.file.add(self._audited.head(call, self._name) + subject + _failure(code, text))


@final
class _Change(CallObserver):
    """Observes one call that has a line. Only a transaction keeps its request, as ``body``."""

    __slots__ = ("_audited", "_body", "_head", "_is_abandoned", "_name", "_subject")

    def __init__(self, audited: AuditedCalls, name: str, head: str, subject: str, body: bytes) -> None:
        self._audited: Final = audited
        self._name: Final = name
        self._head: Final = head
        self._subject: Final = subject
        self._body: Final = body
        self._is_abandoned = False

    def ended(self, call: Any, code: int, text: str, answer: list[bytes]) -> None:
        audited = self._audited
        if code != OK:
            if not self._is_abandoned:
                self._write(code, text, answer, _failure(code, text))
        else:
            result = lines.SUCCESS + lines.revision_field(audited.revision_in(answer[0]) if answer else 0)
            self._write(code, text, answer, result + lines.LATE if self._is_abandoned else result)

    def abandoned(self) -> None:
        if not self._is_abandoned:
            self._is_abandoned = True
            self._write(errors.CANCELLED, "", [], lines.ABANDONED)

    def _write(self, code: int, text: str, answer: list[bytes], result: str) -> None:
        subject: str | None = self._subject
        if self._name == _TXN:
            subject = self._audited.txn_subject(self._body, code, text, answer)
        elif code == OK and self._name == "KV/DeleteRange":
            subject = f'{self._subject[:-2]},"deleted":{_number_after_header(answer)}}}]'
        elif code == OK and self._name == "Lease/LeaseGrant":
            subject = lines.lease_field(pb.LeaseGrantResponse.FromString(answer[0]).ID) + self._subject
        if subject is not None:
            self._audited.file.add(self._head + subject + result)


@final
class _Put(CallObserver):
    """Observes the most frequent put. If it succeeds in time, its line is made in one step."""

    __slots__ = ("_audited", "_caller_fields", "_general", "_key")

    def __init__(self, audited: AuditedCalls, caller_fields: str, key: str) -> None:
        self._audited: Final = audited
        self._caller_fields: Final = caller_fields
        self._key: Final = key
        self._general: _Change | None = None

    def ended(self, call: Any, code: int, text: str, answer: list[bytes]) -> None:
        if code != OK or self._general is not None:
            self._as_general().ended(call, code, text, answer)
            return
        revision = self._audited.revision_in(answer[0])
        self._audited.file.add(
            f'{self._caller_fields},"call":"KV/Put","keys":[{{"op":"put","key":"{self._key}"}}]'
            f',"result":"OK","revision":{revision}'
        )

    def abandoned(self) -> None:
        self._as_general().abandoned()

    def _as_general(self) -> _Change:
        if self._general is None:
            head, keys = (
                f'{self._caller_fields},"call":"{_PUT}"',
                lines.one_key(lines.PUT, self._key.encode()),
            )
            self._general = _Change(self._audited, _PUT, head, keys, b"")
        return self._general


def _short_key_of_put(body: bytes) -> str:
    """Return the key of a put that has only a short key of ``lines.PLAIN`` and a value, or else "".

    The value must reach to the end, because a second key would replace the first.
    """
    size = len(body)
    if size < 2 or body[0] != _KEY_TAG or body[1] > 0x7F:
        return ""
    end = 2 + body[1]
    if end + 3 > size or body[end] != _VALUE_TAG:
        return ""
    low, high = body[end + 1], body[end + 2]
    if size != (end + 2 + low if low < 0x80 else end + 3 + low - 0x80 + high * 0x80 if high < 0x80 else 0):
        return ""
    for at in range(2, end):
        byte = body[at]
        if not 0x20 <= byte <= 0x7E or byte in (_QUOTE, _BACKSLASH):
            return ""
    return body[2:end].decode()


def write_rate_limited(file: AuditFile, caller: Caller, method: str) -> None:
    """Write the line for a call that a rate limit has refused before its handler."""
    call = lines.text_field("call", method.partition(".")[2] or method)
    file.add(
        lines.caller_fields(caller)
        + call
        + _failure(RESOURCE_EXHAUSTED, ERR_REQUEST_TOO_MANY_REQUESTS.message)
    )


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


def _number_after_header(answer: list[bytes]) -> int:
    """Return the second field of a response: ``deleted``, or ``succeeded``. A long answer is not joined."""
    head = (
        answer[0] if len(answer) == 1 else b"".join([piece[:_HEAD_BYTES] for piece in answer[:_HEAD_BYTES]])
    )
    at = 2 + head[1]
    return read_varint(head, at + 1)[0] if at < len(head) and head[at] == _SECOND_FIELD_TAG else 0
