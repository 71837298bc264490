"""Tells who a call comes from: its user, the name in its certificate, and its address.

The answers are for reports and limits. ``api/gate.py`` decides what a call may do. A name that the client
has not proved is never part of an answer.
"""

from typing import Final, final

from kvorum.api.gate import Gate
from kvorum.api.http.access_control import AccessController
from kvorum.net.calls import Caller, CallRecord
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.net.tls.identity import CERTIFICATE_NAME, TransportInfo

FORWARDED_FOR: Final = "x-forwarded-for"
"""The browser's address, in the calls of the member's console. It counts only on the console's socket."""


@final
class Callers:
    """Finds the callers of one member. It raises nothing."""

    __slots__ = ("_access", "_gate", "_users")

    def __init__(self, gate: Gate, access: AccessController) -> None:
        self._gate: Final = gate
        self._users: Final = gate.users
        self._access: Final = access

    def of(self, call: CallRecord) -> Caller:
        """Return the caller, and record it in the call.

        Update its user if authentication has finished since it was recorded.
        """
        caller = call.caller
        if caller is not None:
            caller = _as_user(caller, call.user or caller.user)
        elif isinstance(call, HttpRequest):
            caller = self._of_request(call)
        else:
            assert isinstance(call, (UnaryCall, StreamCall)), "the kinds of gRPC calls"
            caller = self._of_call(call)
        call.caller = caller
        return caller

    def _of_call(self, call: UnaryCall | StreamCall) -> Caller:
        connection = call.connection
        caller = connection.caller
        if caller is None:
            certificate = connection.extra_info(CERTIFICATE_NAME) or ""
            caller = Caller("", certificate, connection.peer, self._is_console(connection))
        user = call.user or (self._gate.name_of(call) if self._users.enabled else "")
        connection.caller = caller = _as_user(caller, user)
        if caller.is_console:
            for name, value in call.request.fields:
                if name == FORWARDED_FOR:
                    return Caller(user, "", value, True)
        return caller

    def _of_request(self, request: HttpRequest) -> Caller:
        """Return the caller of an HTTP request. It has a user once ``V2Access`` has checked it."""
        is_console = self._is_console(request)
        address = (request.header(FORWARDED_FOR) if is_console else None) or request.peer
        return Caller(request.user, request.extra_info(CERTIFICATE_NAME) or "", address, is_console)

    def _is_console(self, connection: TransportInfo) -> bool:
        private = self._access.private_socket
        return bool(private) and connection.extra_info("sockname") == private


def _as_user(caller: Caller, user: str) -> Caller:
    if user == caller.user:
        return caller
    return Caller(user, caller.certificate, caller.address, caller.is_console)
