"""Permission to change the cluster's members, for all APIs.

A new member receives all data of both APIs. So a change requires the role root. The two APIs have separate
users. If authentication is enabled for v3, the client must be root there. Otherwise, if it is enabled for v2,
the client must be root there. v2's root is never enough while authentication is enabled for v3. The reason:
until authentication is enabled for v2, any client may enable it, and so become root there.
"""

from typing import Any, Final, final

from kvorum.api.gate import Gate
from kvorum.auth.identity import Identity
from kvorum.errors import ERR_AUTH_FAILED, ERR_PERMISSION_DENIED, EtcdError
from kvorum.logging import Logger
from kvorum.rpc.grpc import UnaryCall
from kvorum.rpc.http1_types import HttpRequest
from kvorum.server.passwords import PasswordHasher
from kvorum.v2.api.credentials import UpToDate, V2Access, basic_auth


@final
class MembershipAccess:
    """Checks calls and requests that change the cluster's members."""

    def __init__(
        self, gate: Gate, v2: V2Access, passwords: PasswordHasher, up_to_date: UpToDate, log: Logger
    ) -> None:
        self._gate: Final = gate
        self._v2: Final = v2
        self._passwords: Final = passwords
        self.catch_up: Final = up_to_date
        self._log: Final = log

    async def allows(self, request: HttpRequest) -> bool:
        """Return whether an HTTP request may change members.

        While users of v3 are enabled, the request must carry a v3 token, a name and password (Basic auth), or
        a certificate.
        """
        if not self._has_users_of_v3():
            is_root_of_v2 = await self._v2.is_root(request)
            if not self._has_users_of_v3():  # they may have been enabled while the password was checked
                return is_root_of_v2
        try:
            await self.catch_up()  # a token may be from an entry that this member has not applied
            user = await self._identify(request)
            refused = self._gate.users.refuses_admin(user)
        except EtcdError as error:
            refused = error.with_traceback(None)
        if refused is None:
            return True
        self._log.warn("refused to change members", {"error": refused.message, "remote-addr": request.peer})
        return False

    def _has_users_of_v3(self) -> bool:
        return self._gate.users.enabled

    async def check_call(self, call: UnaryCall) -> None:
        """Refuse a gRPC call that changes members if v2's users decide, and the client is not root there.

        ``Gate`` has already checked the users of v3.

        Raises:
            EtcdError: ERR_PERMISSION_DENIED.
        """
        if self._gate.users.enabled or not self._v2.enabled:
            return
        if not await self._v2.is_root(CallCredentials(call)):
            self._log.warn(
                "refused to change members: users of the v2 API are enabled, and the call shows none with the"
                " role root by Basic auth; /v2/members takes it as well",
                {"method": call.method, "remote-addr": call.peer},
            )
            raise ERR_PERMISSION_DENIED

    async def _identify(self, request: HttpRequest) -> Identity:
        """Return the v3 user of a request. Raises EtcdError."""
        shown = basic_auth(request.header("authorization") or "")
        if shown is None:
            fields = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in request.headers]
            return self._gate.identify(fields, request, request.peer)
        return await self._log_in(*shown, request.peer)

    async def _log_in(self, name: str, password: str, peer: str) -> Identity:
        """Return the v3 user with this name and password. Raises EtcdError."""
        users = self._gate.users
        try:
            stored = users.user(name)
        except UnicodeEncodeError:
            raise ERR_AUTH_FAILED from None
        if stored is None or stored.options.no_password:
            raise ERR_AUTH_FAILED
        user = Identity(name, users.revision)
        raw = password.encode("utf-8", "surrogateescape")
        if not await self._passwords.match(raw, stored.password, name, peer):
            raise ERR_AUTH_FAILED
        self._gate.check_current(user)  # the password may have changed while it was checked
        return user


@final
class CallCredentials:
    """The credentials of a gRPC call in the form of an HTTP request."""

    def __init__(self, call: UnaryCall) -> None:
        self._call: Final = call
        self.method: Final = "POST"
        self.path: Final = call.method
        self.peer: Final = call.peer

    def header(self, name: str) -> str | None:
        """Return the first value of a field."""
        return next((value for key, value in self._call.request.fields if key == name), None)

    def extra_info(self, name: str) -> Any:
        """Return a property of the transport."""
        return self._call.connection.extra_info(name)
