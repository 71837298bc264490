"""The record of a call, and the interceptors that read it. A member's are in ``member/serving/``.

A gRPC call, a call of the JSON gateway and an HTTP request each derive from :class:`CallRecord`, so the
record costs no object of its own.

Most calls are *ordinary*: small, fast, successful, and not in the sample for the load (``metering.py``).
Such a call passes only the interceptors that must see every call. Any other call passes all of them.
"""

from collections.abc import Iterable, Sequence
from typing import ClassVar, Final, final

from kvorum.base.subclasses import mypyc_attr
from kvorum.errors import EtcdError
from kvorum.net.metering import Meter

NO_RESPONSE: Final[list[bytes]] = []
"""Shared by all calls, so it must stay empty."""


@final
class Caller:
    """The identity of a client, as ``api/caller.py`` finds it. Calls may share one object.

    ``user`` is "" while authentication is off, and without valid credentials. ``certificate`` is the common
    name in the client's verified certificate, or "". ``address`` is ``host:port``, or ``@`` for a Unix
    socket; ``host`` lacks the port. With ``is_console``, the address is the browser's.
    """

    __slots__ = ("address", "audit_fields", "certificate", "host", "is_console", "user")

    def __init__(self, user: str, certificate: str, address: str, is_console: bool = False) -> None:
        self.user: Final = user
        self.certificate: Final = certificate
        self.address: Final = address
        self.host: Final = (address.rpartition(":")[0] or address).strip("[]")
        self.is_console: Final = is_console
        self.audit_fields = ""  # the audit log formats a caller once


@mypyc_attr(allow_interpreted_subclasses=True)
class CallRecord:
    """What is known of one call. The subclasses add the method and the request.

    Attributes:
        started: when the request arrived, in the seconds of the event loop.
        user: the user that the check of its credentials has found, or "".
        caller: who has sent it, once an interceptor has asked ``api/caller.py``.
        weight: the number of requests that this one stands for in the load, or 0 if it is not sampled.
        prefix: the prefix of the keys under which the load counts it.
        is_charged: whether its response is taken from the budgets of ``--rate-limits``.
        subject: what the request is about, as the audit log has noted it at the beginning, or None.
        revision: the revision in the header of the response, or 0 if the handler has not recorded it.

    The result is set only when interceptors see the end of the call:

    Attributes:
        code: the gRPC status code, or the HTTP status, which is 0 if the client has left.
        error: the text of a gRPC status.
        response_bytes: the size of the response.
        response: the pieces of a gRPC response that are in memory, and only while the interceptors run.
            A response that is too large to send has an error as well.
    """

    __slots__ = (
        "caller",
        "code",
        "error",
        "is_charged",
        "prefix",
        "response",
        "response_bytes",
        "revision",
        "started",
        "subject",
        "user",
        "weight",
    )

    code: int
    error: str
    response: list[bytes]
    response_bytes: int

    def __init__(self) -> None:
        self.started = 0.0
        self.user = ""
        self.caller: Caller | None = None
        self.weight = 0
        self.prefix = b""
        self.is_charged = False
        self.subject: str | None = None
        self.revision = 0

    def pass_end(
        self, interceptors: tuple[Interceptor, ...], code: int, error: str, response: list[bytes], size: int
    ) -> None:
        self.code, self.error, self.response, self.response_bytes = code, error, response, size
        for interceptor in interceptors:
            interceptor.end(self)
        self.response = NO_RESPONSE

    def pass_late_end(self, chain: Chain, code: int, error: str, response: list[bytes], size: int) -> None:
        """Record the result of a call that was cancelled before, and show it to the interceptors."""
        self.code, self.error, self.response, self.response_bytes = code, error, response, size
        for interceptor in chain.all:
            interceptor.end_late(self)
        self.response = NO_RESPONSE


@mypyc_attr(allow_interpreted_subclasses=True)
class Interceptor:
    """One concern of all calls. Only ``begin`` may raise. The default of each method does nothing."""

    sees_every_begin: ClassVar[bool] = False
    sees_every_end: ClassVar[bool] = False
    """Whether ``begin`` and ``end`` are also called for ordinary calls."""

    def for_method(self, path: str, is_stream: bool) -> Interceptor | None:
        """Return the interceptor for a gRPC method, or None if it has nothing to do. This is asked once."""
        return self

    def for_route(self, path: str) -> Interceptor | None:
        """Return the same for an HTTP route."""
        return None

    def begin(self, call: CallRecord, message: bytes) -> bool:
        """See a call before its handler. ``message`` is the request of a unary call, or else empty.

        Returns False if this interceptor has answered the call, or will run the handler later. Then the
        remaining interceptors do not see the beginning.

        Raises:
            EtcdError: the refusal of a unary call.
        """
        return True

    def received(self, call: CallRecord, message: bytes, weight: int) -> None:
        """See a sampled request on a stream, or its first one, whose weight may be 0."""

    def authorized(self, call: CallRecord, key: bytes, range_end: bytes, refusal: EtcdError | None) -> bool:
        """See a handler's decision about keys that the status of the call does not show.

        That is each new watch, an observer of an election that is refused, and a v2 request whose user is
        known now. Returns False to refuse it as one request too many.
        """
        return True

    def refused(self, call: CallRecord, code: int, error: str) -> None:
        """See a unary call that is refused while it arrives. Neither ``begin`` nor ``end`` is called."""

    def sent(self, call: CallRecord, size: int, weight: int) -> None:
        """See sampled responses on a stream, or the events of a long poll."""

    def end(self, call: CallRecord) -> None:
        """See a call that is answered or cancelled. This happens once, also after a refusal."""

    def end_late(self, call: CallRecord) -> None:
        """See the handler's answer to a call that was cancelled before. The client does not get it."""


@final
class Chain:
    """The interceptors of one method or route, in order. Ordinary calls pass ``at_begin`` and ``at_end``."""

    __slots__ = ("all", "at_begin", "at_end", "meter")

    def __init__(self, meter: Meter, chosen: Iterable[Interceptor | None]) -> None:
        self.meter: Final = meter
        self.all: Final = tuple([one for one in chosen if one is not None])
        self.at_begin: Final = tuple([one for one in self.all if one.sees_every_begin])
        self.at_end: Final = tuple([one for one in self.all if one.sees_every_end])

    def authorized(self, call: CallRecord, key: bytes, range_end: bytes, refusal: EtcdError | None) -> bool:
        """Ask each interceptor, as ``Interceptor.authorized`` says."""
        return all(one.authorized(call, key, range_end, refusal) for one in self.all)


@final
class Interceptors:
    """The ordered interceptors of a server, and the meter that tells which of its calls are ordinary."""

    def __init__(self, meter: Meter, ordered: Sequence[Interceptor | None]) -> None:
        self._meter: Final = meter
        self._ordered: Final = [one for one in ordered if one is not None]

    def of_method(self, path: str, is_stream: bool) -> Chain:
        return Chain(self._meter, [one.for_method(path, is_stream) for one in self._ordered])

    def of_route(self, path: str) -> Chain | None:
        chain = Chain(self._meter, [one.for_route(path) for one in self._ordered])
        return chain if chain.all else None
