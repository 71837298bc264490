"""What the v3 services share: parsing requests, proposing them, and answering."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final, Protocol, final

from google.protobuf.message import DecodeError, Message

from kvorum import errors
from kvorum.api.gate import Gate
from kvorum.base import limits
from kvorum.base.pieces import Piece
from kvorum.errors import EtcdError, KnownError
from kvorum.net.grpc.call_counters import BIDI_STREAM
from kvorum.net.grpc.connection import StreamHandler, UnaryHandler
from kvorum.net.grpc.messages import unreadable_message
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.elements import takes_long_to_parse
from kvorum.proto.rpc_pb2 import TxnRequest
from kvorum.runtime.callbacks import settle
from kvorum.server.header import Header
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import Done, ProposeWrite
from kvorum.server.proposer import Proposer, Quota
from kvorum.server.reads.linearizable import LinearizableReads, Read
from kvorum.server.reads.reader import Reader
from kvorum.state.apply.applier import Result


class Methods(Protocol):
    """Where services register their methods: a ``GrpcServer``, or the simulator's table."""

    def unary(self, path: str, handler: UnaryHandler) -> None:
        """Register a synchronous handler for "/service/method"."""

    def stream(self, path: str, handler: StreamHandler, kind: str = BIDI_STREAM) -> None:
        """Register a stream handler for "/service/method". ``kind`` is its ``grpc_type`` in metrics."""


@final
class Responder:
    """Answers calls, with the header that begins each response."""

    def __init__(self, header: Header, position: MemberPosition, reader: Reader) -> None:
        self._header: Final = header
        self._position: Final = position
        self._reader: Final = reader

    @property
    def revision(self) -> int:
        """The revision of a response that has none of its own."""
        return self._reader.revision

    def header(self, revision: int) -> bytes:
        return self._header.encode(revision, self._position.term)

    def reply(self, call: UnaryCall, revision: int, body: bytes) -> None:
        """Answer with a header at ``revision`` and the response's other fields."""
        call.reply(self.header(revision) + body)

    def reply_in_pieces(self, call: UnaryCall, revision: int, pieces: Sequence[Piece]) -> None:
        call.reply_in_pieces([self.header(revision), *pieces])


@final
class Writes:
    """Proposes the requests of calls, each with the identity of its user."""

    def __init__(
        self, *, gate: Gate, responder: Responder, proposer: Proposer, quota: Quota, reads: LinearizableReads
    ) -> None:
        self.proposer: Final = proposer
        self.quota: Final = quota
        self._gate: Final = gate
        self._users: Final = gate.users
        self._responder: Final = responder
        self._reads: Final = reads

    def propose(
        self, call: UnaryCall, number: int, request: Message, done: Done | None = None, parsed: object = None
    ) -> None:
        """Propose a client's request together with its user. Answer with the result, or pass it to ``done``.

        Raises:
            EtcdError: as ``Proposer.propose`` and ``Gate.log_identity``.
        """
        self.propose_body(call, number, known_fields(request), done or Reply(self._responder, call), parsed)

    def propose_body(
        self,
        call: UnaryCall,
        number: int,
        body: bytes,
        done: Done,
        parsed: object,
        through: ProposeWrite | None = None,
    ) -> None:
        """Propose a request as ``propose`` does, in the form that enters the log.

        ``through`` is called instead of ``Proposer.propose``.
        """
        user = self._gate.log_identity(call) if self._users.enabled else b""
        if user and self._gate.must_check_entry(number, body, parsed, user):
            through = through or self.proposer.propose
            propose = partial(self._propose_allowed, through, call, number, body, done, parsed)
            self._reads.wait(partial(_run_deferred, call, propose), len(body))
        elif through is None:
            self.proposer.propose(number, body, done, parsed, user)
        else:
            through(number, body, done, parsed, user)

    def _propose_allowed(
        self,
        through: ProposeWrite,
        call: UnaryCall,
        number: int,
        body: bytes,
        done: Done,
        parsed: object,
        error: EtcdError | None,
    ) -> None:
        """Propose a request only if its user has the permission now. This member knows the newest users."""
        if error is not None:
            raise error
        user = self._gate.log_identity(call)
        self._gate.check_entry(number, body, parsed, user)
        through(number, body, done, parsed, user)


@final
class Reply:
    """Answers a call with the result of its request. Compiled, it is faster than ``partial``."""

    __slots__ = ("_call", "_responder")

    def __init__(self, responder: Responder, call: UnaryCall) -> None:
        self._responder: Final = responder
        self._call: Final = call

    def __call__(self, result: Result) -> None:
        responder, call = self._responder, self._call
        if result.error is not None:
            call.fail(result.error.code, result.error.message)
        elif result.rest:
            responder.reply_in_pieces(call, result.revision, [result.body, *result.rest])
        else:
            call.revision = revision = result.revision or responder.revision
            call.reply(responder.header(revision) + result.body)


def _run_deferred(call: UnaryCall, read: Read, error: EtcdError | None) -> None:
    call.run_deferred(partial(read, error))


async def apply_request(proposer: Proposer, number: int, body: bytes, user: bytes) -> Result:
    """Propose a request and wait until it is applied.

    Raises:
        EtcdError: the error of the applied request, or as ``Proposer.propose``.
    """
    applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
    proposer.propose(number, body, partial(settle, applied), None, user)
    result = await applied
    if result.error is not None:
        raise result.error
    return result


def known_fields(request: Message) -> bytes:
    """Return a client's request as it enters the log: encoded anew, and without unknown fields.

    A field with the wrong wire type counts as unknown. If the client's own bytes entered the log, members of
    other implementations and versions could read them differently, and their data would diverge.
    """
    request.DiscardUnknownFields()
    return request.SerializeToString()


async def only_request(call: StreamCall) -> bytes:
    """Return the request of a method that streams only its responses. Raises EtcdError if there is none."""
    body = await call.read()
    if body is None:
        raise EtcdError(
            errors.INTERNAL,
            "cardinality violation: received no request message from non-client-streaming RPC",
        )
    return body


def parse_streamed[M: Message](kind: type[M], body: bytes) -> M:
    """Parse a request like ``parse``, but with the error that grpc-go has for streaming methods."""
    try:
        return parse(kind, body)
    except EtcdError as error:
        if error.code != errors.INTERNAL:
            raise
    raise EtcdError(
        errors.INTERNAL,
        "grpc: failed to unmarshal the received message: proto: cannot parse invalid wire-format data",
    )


def parse[M: Message](
    kind: type[M],
    body: bytes,
    max_elements: int = limits.MAX_REQUEST_ELEMENTS,
    too_many: type[KnownError] = errors.ERR_REQUEST_TOO_LARGE,
) -> M:
    """Parse a request. A long one keeps no memory for unknown fields, because its call may wait.

    A transaction of any size keeps none for operations that later fields have replaced. Each of them has two
    bytes in the request, and eighty in memory.

    Raises:
        EtcdError: INTERNAL, with grpc-go's text, if the body can't be parsed; ``too_many`` if it is large and
            has more than ``max_elements`` fields.
    """
    try:
        if len(body) <= limits.SHORT_REQUEST_BYTES and kind is not TxnRequest:
            return kind.FromString(body)
        if takes_long_to_parse(body, kind, max_elements):
            raise too_many
        request = kind.FromString(body)
        known = known_fields(request)
        return request if len(known) == len(body) else kind.FromString(known)
    except DecodeError:
        unreadable = unreadable_message()
        raise EtcdError(unreadable.code, unreadable.message) from None
