"""Permission to change the cluster's members, for all APIs.

A new member receives all data of both APIs. So a change requires the role root. The two APIs have separate
users. If authentication is enabled for v3, the client must be root there. Otherwise, if it is enabled for v2,
the client must be root there. v2's root is never enough while authentication is enabled for v3. The reason:
a member of etcd lets any client enable authentication for v2, and so become root there.
"""

from typing import Any, Final, NamedTuple, final

from kvorum.api.http.v3_users import V3Users
from kvorum.api.v2_auth.credentials import Credentials, UpToDate, V2Access
from kvorum.api.v2_auth.errors import MessageError
from kvorum.api.v2_auth.guard import V2Guard
from kvorum.errors import ERR_PERMISSION_DENIED, EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.server.position import MemberPosition
from kvorum.telemetry.logging import Logger


@final
class MembershipAccess:
    """Checks calls and requests that change the cluster's members."""

    def __init__(
        self,
        v3: V3Users,
        v2: V2Access,
        guard: V2Guard,
        up_to_date: UpToDate,
        position: MemberPosition,
        log: Logger,
    ) -> None:
        self._position: Final = position
        self._v3: Final = v3
        self._v2: Final = v2
        self._guard: Final = guard
        self.catch_up: Final = up_to_date
        self._log: Final = log

    async def allows(self, request: HttpRequest) -> bool:
        """Return whether an HTTP request may change members.

        While users of v3 are enabled, the request must carry a v3 token, a name and password (Basic auth), or
        a certificate.

        Raises:
            MessageError: the member's data is wrong, and its users may be wrong too.
        """
        if not self._position.integrity.may_read:
            raise MessageError(500, self._position.integrity.refusal().message)
        if not self._has_users_of_v3():
            is_root_of_v2 = await self._v2.is_root_of_v2(request)
            if not self._has_users_of_v3():  # they may have been enabled while the password was checked
                return is_root_of_v2
        try:
            await self.catch_up()  # a follower may have outdated users
            user = await self._v3.identify(request)
            refused = self._v3.store.refuses_admin(user)
        except EtcdError as error:
            refused = error.with_traceback(None)
        if refused is None:
            return True
        self._log.warn("refused to change members", {"error": refused.message, "remote-addr": request.peer})
        return False

    def _has_users_of_v3(self) -> bool:
        return self._v3.store.enabled

    async def check_call(self, call: UnaryCall) -> None:
        """Refuse a gRPC call that changes members if v2's users decide, and the client is not root there.

        ``Gate`` has already checked the users of v3.

        Raises:
            EtcdError: ERR_PERMISSION_DENIED.
        """
        if self._v3.store.enabled or not self._v2.enabled or self._guard.has_token_of_root(call):
            return
        if not await self._v2.is_root_of_v2(CallCredentials(call)):
            self._log.warn(
                "refused to change members: users of the v2 API are enabled, and the call shows none with the"
                " role root",
                {"method": call.method, "remote-addr": call.peer},
            )
            raise ERR_PERMISSION_DENIED


class V2Auth(NamedTuple):
    """The users of v2, and the checks that use them."""

    credentials: Credentials
    access: V2Access
    membership: MembershipAccess


@final
class CallCredentials:
    """The credentials of a gRPC call in the form of an HTTP request."""

    def __init__(self, call: UnaryCall) -> None:
        self._call: Final = call
        self.method: Final = "POST"
        self.path: Final = call.method
        self.peer: Final = call.peer

    def header(self, name: str) -> str | None:
        return next((value for key, value in self._call.request.fields if key == name), None)

    def extra_info(self, name: str) -> Any:
        return self._call.connection.extra_info(name)
