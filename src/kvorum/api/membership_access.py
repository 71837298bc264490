"""Permission to change the cluster's members, for all APIs.

A new member receives all data of both APIs. So a change requires the role root. The two APIs have separate
users. If authentication is enabled for v3, the client must be root there. Otherwise, if it is enabled for v2,
the client must be root there. v2's root is never enough while authentication is enabled for v3. The reason:
a member of etcd lets any client enable authentication for v2, and so become root there.
"""

from dataclasses import dataclass
from typing import NamedTuple, final

from kvorum.api.http.v3_users import V3Users
from kvorum.api.v2_auth.credentials import CallCredentials, Credentials, UpToDate, V2Access
from kvorum.api.v2_auth.errors import MessageError
from kvorum.api.v2_auth.guard import V2Guard
from kvorum.errors import ERR_PERMISSION_DENIED, EtcdError
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http1.types import HttpRequest
from kvorum.server.position import MemberPosition
from kvorum.telemetry.logging import Logger


@final
@dataclass(eq=False)
class MembershipAccess:
    """Checks calls and requests that change the cluster's members."""

    v3: V3Users
    v2: V2Access
    guard: V2Guard
    catch_up: UpToDate
    position: MemberPosition
    log: Logger

    async def allows(self, request: HttpRequest) -> bool:
        """Return whether an HTTP request may change members.

        While users of v3 are enabled, the request must carry a v3 token, a name and password (Basic auth), or
        a certificate.

        Raises:
            MessageError: the member's data is wrong, and its users may be wrong too.
        """
        if not self.position.integrity.may_read:
            raise MessageError(500, self.position.integrity.refusal().message)
        if not self._has_users_of_v3():
            is_root_of_v2 = await self.v2.is_root_of_v2(request)
            if not self._has_users_of_v3():  # they may have been enabled while the password was checked
                return is_root_of_v2
        try:
            await self.catch_up()  # a follower may have outdated users
            user = await self.v3.identify(request)
            refused = self.v3.store.refuses_admin(user)
        except EtcdError as error:
            refused = error.with_traceback(None)
        if refused is None:
            return True
        self.log.warn("refused to change members", {"error": refused.message, "remote-addr": request.peer})
        return False

    def _has_users_of_v3(self) -> bool:
        return self.v3.store.enabled

    async def check_call(self, call: UnaryCall) -> None:
        """Refuse a gRPC call that changes members if v2's users decide, and the client is not root there.

        ``Gate`` has already checked the users of v3.

        Raises:
            EtcdError: ERR_PERMISSION_DENIED.
        """
        if self.v3.store.enabled or not self.v2.enabled or self.guard.has_token_of_root(call):
            return
        if not await self.v2.is_root_of_v2(CallCredentials(call)):
            self.log.warn(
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
