"""The channel: it has the methods of ``grpc.Channel`` that stubs use, and calls through ``kvorum.client``."""

import asyncio
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, Self, final

import hpack
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from kvorum.client import limits
from kvorum.client.address import Address
from kvorum.client.errors import EtcdError, error_of
from kvorum.client.hidden import hidden, safe_repr
from kvorum.client.threads.portal import Portal
from kvorum.client.transport.calls import ClientStream, only_reads
from kvorum.client.transport.deadlines import retry_seconds
from kvorum.client.transport.ends import may_resume
from kvorum.client.transport.session import MORE_FIELDS, ClientSession, ClientSettings, decode
from kvorum.errors import CANCELLED, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNAVAILABLE
from kvorum.etcd3.exceptions import RpcError, rpc_error
from kvorum.etcd3.options import ChannelOptions
from kvorum.net.http2.frames import encode_fields
from kvorum.proto import rpc_pb2 as pb

type Metadata = Sequence[tuple[str, str]]

_READS: Final = frozenset((
    "Range", "LeaseTimeToLive", "LeaseLeases", "MemberList", "Status", "Hash", "HashKV", "Authenticate",
    "AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList",
))  # fmt: skip
"""The methods that another member may execute again after a failure."""
_RENEW: Final = "Lease/LeaseKeepAlive"
_EXCEEDED: Final = "Deadline Exceeded"
_UNREADABLE: Final = "the credentials of grpcio cannot be read; pass metadata=[('token', TOKEN)] instead"


class EtcdTokenCallCredentials:
    """A token, as the ``credentials`` of a call."""

    def __init__(self, access_token: str) -> None:
        self._access_token = hidden(access_token)

    def __call__(self, context: object, callback: Callable[[Metadata, None], object]) -> None:
        """Pass the token to ``callback``, as grpcio expects of a plugin for authentication."""
        callback((("token", self._access_token),), None)

    def __repr__(self) -> str:
        return "<EtcdTokenCallCredentials>"


@final
class Channel:
    """The connections of a client. Any thread may use them, also in a child process."""

    def __init__(
        self, addresses: Sequence[Address], options: ChannelOptions, user: str = "", password: str = ""
    ) -> None:
        self._addresses: Final = [*addresses]
        """The sessions read this list when they connect, also after a fork."""
        self._send_bytes: Final = options.send_bytes
        settings = ClientSettings(
            self._addresses, options.connection, max_message_bytes=options.receive_bytes, like_grpcio=True
        )
        self._session: Final = ClientSession(settings._replace(user=user, password=password))
        self._anonymous: Final = ClientSession(settings) if user else self._session
        """For calls with a token that the program has got by itself."""
        self.metadata: Metadata | None = None
        """The first token of the user. It stands for the user's present token."""
        self.credentials: EtcdTokenCallCredentials | None = None
        self.closed = False
        self.portal: Final = Portal()
        self.portal.close_unused = partial(_close, self._session, self._anonymous)

    @safe_repr
    def __repr__(self) -> str:
        return f"<Channel {','.join(map(str, self._addresses))}{' closed' * self.closed}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Calls and watches end with the status CANCELLED."""
        self.closed = True
        self.portal.close(_close(self._session, self._anonymous))

    # -- for stubs that protoc has generated ---------------------------------------------------------------

    def unary_unary(
        self, method: str, request_serializer: Any = None, response_deserializer: Any = None, **_: object
    ) -> Callable[..., Any]:
        """Return the function for a method with one request and one response."""
        call, read = Unary(self, method, Empty), response_deserializer or bytes

        def invoke(
            request: Any,
            timeout: float | None = None,
            metadata: Metadata | None = None,
            credentials: object = None,
        ) -> Any:
            request, metadata = _wrap(request_serializer, request), self.hide(metadata)
            return read(call(request, timeout, metadata, credentials).SerializeToString())

        return invoke

    def stream_stream(
        self, method: str, request_serializer: Any = None, response_deserializer: Any = None, **_: object
    ) -> Callable[..., Responses[Any]]:
        """Return the function for a method with streams of requests and of responses."""
        return self._streaming(method, request_serializer or bytes, response_deserializer or bytes, True)

    def unary_stream(
        self, method: str, request_serializer: Any = None, response_deserializer: Any = None, **_: object
    ) -> Callable[..., Responses[Any]]:
        """Return the function for a method with one request and a stream of responses."""
        return self._streaming(method, request_serializer or bytes, response_deserializer or bytes, False)

    def _streaming(
        self, path: str, serialize: Any, deserialize: Any, has_many_requests: bool
    ) -> Callable[..., Responses[Any]]:
        method = path.removeprefix("/")

        def invoke(
            request: Any,
            timeout: float | None = None,
            metadata: Metadata | None = None,
            credentials: object = None,
        ) -> Responses[Any]:
            """Begin the call, and return its responses. ``timeout`` is for the whole call."""
            metadata = self.hide(metadata)
            session, fields = self.identify(metadata, credentials)
            responses = Responses(self, deserialize, timeout)
            if has_many_requests:
                opening = _with_fields(fields, partial(session.stream, method, timeout))
                responses.send(opening, map(serialize, request))
            else:
                responses.ask(partial(_first_response, session, fields, method, serialize(request), timeout))
            return responses

        return invoke

    # -- for this package ----------------------------------------------------------------------------------

    def run[T](self, coroutine: Coroutine[Any, Any, T], timeout: float | None = None) -> T:
        """Return the result of a coroutine whose own limit is ``timeout``. Raises RpcError."""
        if self.closed:
            coroutine.close()
            raise ValueError("Cannot invoke RPC on closed channel!")  # programs look for grpcio's text
        started = time.monotonic()
        try:
            return self.portal.run(coroutine)
        except EtcdError as error:
            # If the connection or the login takes the whole time, grpcio reports a timeout.
            is_late = timeout is not None and (
                " in time" in error.message or time.monotonic() - started >= timeout
            )
            code = DEADLINE_EXCEEDED if is_late and error.code == UNAVAILABLE else error.code
            raise rpc_error(code, error.message) from None

    def login(self, timeout: float | None) -> None:
        """Log in now, and set ``metadata`` and ``credentials``."""

        async def first_token() -> bytes:
            return await self._session.login(self._session.channel, timeout)

        # The session has the token as a header field, or no field if authentication is disabled.
        for _, value in hpack.Decoder().decode(self.run(first_token(), timeout), raw=True):
            token = hidden(value.decode())
            self.metadata, self.credentials = (("token", token),), EtcdTokenCallCredentials(token)

    def hide(self, metadata: Metadata | None) -> Metadata | None:
        """Return a program's metadata in a form whose ``repr`` shows no token."""
        if metadata is self.metadata or not metadata:
            return metadata
        return [(name, hidden(value)) for name, value in metadata]

    def identify(self, metadata: Metadata | None, credentials: object) -> tuple[ClientSession, bytes]:
        """Return the session and the further header fields for a call."""
        if metadata is self.metadata and credentials is self.credentials:
            return self._session, b""
        metadata = self.hide(metadata)
        fields = [*(metadata or ())]
        if not any(name == "token" for name, _ in fields) and credentials is not None:
            if not isinstance(credentials, EtcdTokenCallCredentials):
                raise TypeError(_UNREADABLE)
            fields.append(("token", credentials._access_token))
        fields = [(name, value) for name, value in fields if (name, value) not in (self.metadata or ())]
        if not all(text.isascii() and text.isprintable() for field in fields for text in field):
            raise ValueError("metadata must be printable ASCII")
        has_token = any(name == "token" for name, _ in fields)
        return self._anonymous if has_token else self._session, hidden(encode_fields(fields))

    def check_size(self, request: Message) -> None:
        """Raise RpcError if a request is larger than ``grpc.max_send_message_length``."""
        if self._send_bytes >= 0 and (size := request.ByteSize()) > self._send_bytes:
            raise rpc_error(
                RESOURCE_EXHAUSTED, f"Sent message larger than max ({size} vs. {self._send_bytes})"
            )

    @property
    def address_in_use(self) -> Address:
        """The member that got the last call, or gets the first."""
        pool = self._session._channel
        return self._addresses[0] if pool is None else pool.last_address

    def route(self, addresses: Sequence[Address]) -> None:
        """Send calls to the first of these members, and to the others if it fails."""

        async def change() -> None:
            self._addresses[:] = addresses
            for session in (self._session, self._anonymous):
                session.channel.replace(addresses)
                session.channel.prefer(addresses[0])

        self.run(change())

    def renew(
        self, lease_id: int, timeout: float | None, metadata: Metadata | None, credentials: object
    ) -> pb.LeaseKeepAliveResponse:
        """Renew a lease once, at another member if one fails."""
        metadata = self.hide(metadata)
        return self.run(_renew(*self.identify(metadata, credentials), lease_id, timeout), timeout)


async def _close(*sessions: ClientSession) -> None:
    for session in dict.fromkeys(sessions):
        await session.close()


def _wrap(serialize: Callable[[Any], bytes] | None, request: Any) -> Message:
    """Return a message with the bytes of a request of any class. ``Empty`` keeps fields that it lacks."""
    return Empty.FromString(serialize(request) if serialize else request)


async def _with_fields[T](fields: bytes, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
    MORE_FIELDS.set(fields)
    return await call()


async def _renew(
    session: ClientSession, fields: bytes, lease_id: int, timeout_seconds: float | None
) -> pb.LeaseKeepAliveResponse:
    request = pb.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()
    call, answer = await _first_response(session, fields, _RENEW, request, timeout_seconds)
    try:
        call.finish()
        with suppress(EtcdError, TimeoutError):  # a member limits how many calls a client may cancel
            await asyncio.wait_for(call.read(), limits.CLOSE_SECONDS)
    finally:
        call.cancel()
    if answer is None:
        raise error_of(UNAVAILABLE, "the member has ended the call without a response")
    return decode(pb.LeaseKeepAliveResponse, answer)


async def _first_response(
    session: ClientSession, fields: bytes, method: str, request: bytes, timeout_seconds: float | None
) -> tuple[ClientStream, bytes | None]:
    """Begin a stream with one request. Repeat it if a new token or another member may help."""
    MORE_FIELDS.set(fields)
    call, retries = None, 0
    try:
        async with asyncio.timeout(timeout_seconds):
            while True:
                call = await session.stream(method, timeout_seconds)
                call.write(request)
                if method != _RENEW:  # etcd's gRPC proxy would cancel the renewal instead of answering
                    call.finish()
                try:
                    return call, await call.read()
                except EtcdError as error:
                    if may_resume(error.code, error.message) and retries < len(session.channel.addresses):
                        session.channel.avoid(call.connection)
                    elif not session.is_stale_token(error) or retries == limits.RETRIES:
                        raise
                await asyncio.sleep(retry_seconds(retries))
                retries += 1
    except BaseException as error:
        if call is not None:
            call.cancel()
        if isinstance(error, TimeoutError):
            if call is not None:
                session.channel.avoid(call.connection)
            raise error_of(DEADLINE_EXCEEDED, _EXCEEDED) from None
        raise


@final
class Unary[R: Message]:
    """A method with one request and one response."""

    def __init__(self, channel: Channel, path: str, response: type[R]) -> None:
        self._channel: Final = channel
        self._method: Final = path.removeprefix("/")
        self._response: Final = response
        self._reads: Final = path.startswith("/etcdserverpb.") and path.rpartition("/")[2] in _READS

    def __call__(
        self,
        request: Message,
        timeout: float | None = None,
        metadata: Metadata | None = None,
        credentials: object = None,
    ) -> R:
        """Return the response. Raises RpcError."""
        channel = self._channel
        if metadata is not channel.metadata:
            metadata = channel.hide(metadata)
        channel.check_size(request)
        session, fields = channel.identify(metadata, credentials)
        repeatable = self._reads or (isinstance(request, pb.TxnRequest) and only_reads(request))
        if fields:
            call = partial(
                session.call, self._method, request, self._response, timeout, repeatable=repeatable
            )
            return channel.run(_with_fields(fields, call), timeout)
        return channel.run(
            session.call(self._method, request, self._response, timeout, repeatable=repeatable), timeout
        )


@final
class Responses[T]:
    """The responses of a stream, as an iterator that raises RpcError."""

    def __init__(self, channel: Channel, deserialize: Callable[[bytes], T], timeout: float | None) -> None:
        self._call: ClientStream | None = None
        self._channel: Final = channel
        self._deserialize: Final = deserialize
        self._deadline: Final = None if timeout is None else time.monotonic() + timeout
        self._first: Callable[[], Coroutine[Any, Any, tuple[ClientStream, bytes | None]]] | None = None
        self._error: Exception | None = None

    def __del__(self) -> None:
        if self._call is not None and not self._call.closed:
            self._call.abandon()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        message = None if self._error else self._channel.run(self._read())
        if self._error is not None:
            raise self._error
        if message is None:
            raise StopIteration
        return self._deserialize(message)

    def cancel(self) -> bool:
        """End the call. Its reader gets the status CANCELLED."""
        self._end(rpc_error(CANCELLED, "Locally cancelled by application!"))
        return True

    def ask(self, first: Callable[[], Coroutine[Any, Any, tuple[ClientStream, bytes | None]]]) -> None:
        """Let the first read begin the call."""
        self._first = first

    def send(self, opening: Coroutine[Any, Any, ClientStream], requests: Iterable[bytes]) -> None:
        """Begin the call. A thread sends the requests, because their iterator may block."""
        try:
            self._call = self._channel.run(opening)
        except RpcError as error:
            self._error = error
        else:
            threading.Thread(target=self._send, args=(self._call, requests), daemon=True).start()

    def _send(self, call: ClientStream, requests: Iterable[bytes]) -> None:
        async def write(request: bytes) -> None:
            call.write(request)
            await call.drained()

        try:
            for request in requests:
                self._channel.run(write(request))
                if call.closed:
                    return
            self._channel.portal.call(call.finish)
        except Exception as error:
            self._end(error)

    def _end(self, error: Exception) -> None:
        self._error = self._error or error
        if self._call is not None:
            with suppress(EtcdError):  # the channel is closed
                self._channel.portal.call(self._call.cancel)

    async def _read(self) -> bytes | None:
        if self._call is None:
            assert self._first is not None
            self._call, message = await self._first()
            return message
        try:
            async with asyncio.timeout(self._deadline and self._deadline - time.monotonic()):
                return await self._call.read()
        except TimeoutError:
            self._call.cancel()
            self._error = rpc_error(DEADLINE_EXCEEDED, _EXCEEDED)
            return None
