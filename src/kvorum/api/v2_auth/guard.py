"""Closes the v3 API while only the v2 API has authentication enabled.

Otherwise any client could read the v2 keys in a snapshot, or become v3's root and add a member. The v3 API
has no users in this state, so it admits a client with a certificate, or with the password of a v2 user that
has the role root. It stays open if the operator has granted all keys to v2's role guest.

Clients of v3 exchange their password for a token. Such a token is a keyed hash of the user's name, and its
key is the stored hash of the password. So every member accepts it without a log entry, which members of etcd
would refuse, until the password changes or the user loses the role.
"""

import hmac
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import OPEN, RPC_RULES, Gate, token_of
from kvorum.api.v2_auth.credentials import Credentials, V2Access
from kvorum.api.v2_auth.users import ROOT, User
from kvorum.errors import EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.tls.identity import CERTIFICATE_NAME
from kvorum.telemetry.logging import Logger

_UNGUARDED: Final = ("/etcdserverpb.Maintenance/Status", "/etcdserverpb.Cluster/")
"""v2 shows its members and statistics to all, too. ``MembershipAccess`` checks changes of members."""
_EXPLANATION: Final = (
    "refusing calls of the v3 API without credentials, because the v2 API has authentication enabled; give"
    " clients the password of v2's root, or enable the authentication of v3 and give them users"
)


@final
class V2Guard:
    """Applies the users of v2 to gRPC calls. Call ``update`` whenever those users change."""

    def __init__(self, gate: Gate, credentials: Credentials, access: V2Access, log: Logger) -> None:
        self._log: Final = log
        self._has_explained = False
        self._gate: Final = gate
        self._credentials: Final = credentials
        self._access: Final = access
        self.update()

    def update(self) -> None:
        """Tell the gate whether v2 closes the v3 API, and end the open calls that are no longer permitted."""
        gate, is_enabled = self._gate, self._credentials.enabled
        gate.v2_login = self._log_in if is_enabled else None
        gate.v2_refusal = self._refusal if is_enabled and not self._access.guest_has_all_keys() else None
        gate.users.on_narrowed()

    def has_token_of_root(self, call: UnaryCall | StreamCall) -> bool:
        """Return whether a call has the token of a user with the role root, and record the name in it."""
        shown = (token_of(call.request.fields) or "").removeprefix("Bearer ")
        try:
            user = self._credentials.find_user(bytes.fromhex(shown.partition("-")[0]).decode())
        except ValueError:
            return False
        if user is None or ROOT not in (user.roles or ()):
            return False
        if not hmac.compare_digest(shown.encode(), _token_for(user).encode()):
            return False
        call.user = user.name
        return True

    def _refusal(self, call: UnaryCall | StreamCall) -> EtcdError | None:
        """Return why a call is refused. After either error, a client that has a password logs in."""
        if self._gate.users.enabled or RPC_RULES[call.method] == OPEN or call.method.startswith(_UNGUARDED):
            return None
        if call.connection.extra_info(CERTIFICATE_NAME) or self.has_token_of_root(call):
            return None
        if not self._has_explained:  # clients recognize the errors by their text, so that cannot say it
            self._has_explained = True
            self._log.warn(_EXPLANATION, {"method": call.method, "remote-addr": call.peer})
        has_token = token_of(call.request.fields) is not None
        return errors.ERR_INVALID_AUTH_TOKEN() if has_token else errors.ERR_USER_EMPTY()

    async def _log_in(self, call: UnaryCall, name: str, password: str) -> str:
        """Return the token of a user with the role root. Raises EtcdError for any other."""
        user = await self._access.log_in(name, password, call.peer)
        if user is not None and ROOT in (user.roles or ()):
            return _token_for(user)
        if self._gate.v2_refusal is None or call.connection.extra_info(CERTIFICATE_NAME):
            raise errors.ERR_AUTH_NOT_ENABLED  # the client continues without a token, which it does not need
        raise errors.ERR_AUTH_FAILED


def _token_for(user: User) -> str:
    name = user.name.encode()
    return f"{name.hex()}-{hmac.digest(user.password.encode(), name, 'sha256').hex()}"
