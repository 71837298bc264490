"""Access rules for every gRPC method, and the checks of the v3 API's users.

A method without a rule in ``RPC_RULES`` cannot be registered. HTTP routes check access in their handlers.
While authentication is off, the checks cost one look at ``users.enabled``.

As in etcd, the v2 and the v3 API have separate users. This module checks those of v3. A call identifies its
user by a token or by the certificate of its connection. Rules that need no key are checked before the handler
runs. Permissions for keys are checked when a read runs or a log entry is applied
(``state/apply/access.py``). The v2 API keeps its users in its own tree; its handlers check them
(``api/v2_auth/credentials.py``), and ``api/v2_auth/guard.py`` applies them to calls while v3 has no
authentication.

The rules are those of etcd 3.7.1. etcd 3.5.1 answered MemberList, Status, Alarm and the lease calls without a
login, and let every user compact, move the leader and raise alarms (CVE-2026-33413).
"""

from collections.abc import Awaitable, Callable
from hashlib import sha256
from typing import Final, final

from kvorum import errors
from kvorum.api.permits import Permits
from kvorum.cluster.membership import Cluster
from kvorum.errors import EtcdError
from kvorum.net.grpc.connection import GrpcCall
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.tls.identity import TransportInfo
from kvorum.runtime.timers import Timers
from kvorum.server.auth import Auth
from kvorum.server.position import MemberPosition
from kvorum.state.apply import access
from kvorum.state.apply.operations import KvOp
from kvorum.state.auth.identity import ANONYMOUS, Identity, decode, identity_of
from kvorum.state.auth.store import LENIENT_VERSIONS, AuthStore
from kvorum.state.lease.lessor import Lessor
from kvorum.state.request_numbers import LEASE_REVOKE
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import Logger

COMMON_NAME: Final = "common_name"
"""The connection's field with the name in the client's certificate (``net/tls/identity.py``)."""
OPEN: Final = "open"
"""No login needed: login itself, and calls that expose no data."""
USER: Final = "user"
"""Any user. The handler checks further permissions."""
KEYS: Final = "keys"
"""A user with permissions for the keys of the call."""
INNER_KEYS: Final = "inner keys"
"""As KEYS, for Lock and Election. Their errors have the code UNKNOWN, as in etcd."""
STREAM_KEYS: Final = "stream keys"
"""As KEYS, but the stream is accepted and the handler refuses single requests."""
ROOT: Final = "root"
"""A user with the role root."""

_CLUSTER: Final = "/etcdserverpb.Cluster/"
_LEASE: Final = "/etcdserverpb.Lease/"
_MAINTENANCE: Final = "/etcdserverpb.Maintenance/"
_AUTH: Final = "/etcdserverpb.Auth/"
_ELECTION: Final = "/v3electionpb.Election/"
OWN_SERVICES: Final = "/kvorumpb."
"""The services that only Kvorum has. Learners answer them too."""
INSPECT: Final = OWN_SERVICES + "Inspect/"
SIZES: Final = OWN_SERVICES + "Space/Sizes"
TIMING: Final = OWN_SERVICES + "Timing/"
LOAD: Final = OWN_SERVICES + "Load/"
SCRUB: Final = OWN_SERVICES + "Scrub/Run"

RPC_RULES: Final[dict[str, str]] = {
    "/etcdserverpb.KV/Range": KEYS,
    "/etcdserverpb.KV/RangeStream": STREAM_KEYS,
    SIZES: KEYS,
    "/etcdserverpb.KV/Put": KEYS,
    "/etcdserverpb.KV/DeleteRange": KEYS,
    "/etcdserverpb.KV/Txn": KEYS,
    "/etcdserverpb.KV/Compact": ROOT,
    "/etcdserverpb.Watch/Watch": STREAM_KEYS,
    _LEASE + "LeaseGrant": USER,
    _LEASE + "LeaseRevoke": KEYS,
    _LEASE + "LeaseKeepAlive": STREAM_KEYS,
    _LEASE + "LeaseTimeToLive": USER,
    _LEASE + "LeaseLeases": USER,
    _CLUSTER + "MemberAdd": ROOT,
    _CLUSTER + "MemberRemove": ROOT,
    _CLUSTER + "MemberUpdate": ROOT,
    _CLUSTER + "MemberPromote": ROOT,
    _CLUSTER + "MemberList": USER,
    _MAINTENANCE + "Alarm": USER,
    _MAINTENANCE + "Status": USER,
    _MAINTENANCE + "Defragment": ROOT,
    _MAINTENANCE + "Hash": ROOT,
    _MAINTENANCE + "HashKV": ROOT,
    _MAINTENANCE + "Snapshot": ROOT,
    _MAINTENANCE + "MoveLeader": ROOT,
    _MAINTENANCE + "Downgrade": ROOT,
    _AUTH + "AuthEnable": ROOT,
    _AUTH + "AuthDisable": ROOT,
    _AUTH + "AuthStatus": OPEN,
    _AUTH + "Authenticate": OPEN,
    _AUTH + "UserAdd": ROOT,
    _AUTH + "UserGet": USER,
    _AUTH + "UserList": ROOT,
    _AUTH + "UserDelete": ROOT,
    _AUTH + "UserChangePassword": ROOT,
    _AUTH + "UserGrantRole": ROOT,
    _AUTH + "UserRevokeRole": ROOT,
    _AUTH + "RoleAdd": ROOT,
    _AUTH + "RoleGet": USER,
    _AUTH + "RoleList": ROOT,
    _AUTH + "RoleDelete": ROOT,
    _AUTH + "RoleGrantPermission": ROOT,
    _AUTH + "RoleRevokePermission": ROOT,
    "/v3lockpb.Lock/Lock": INNER_KEYS,
    "/v3lockpb.Lock/Unlock": INNER_KEYS,
    _ELECTION + "Campaign": INNER_KEYS,
    _ELECTION + "Proclaim": INNER_KEYS,
    _ELECTION + "Leader": INNER_KEYS,
    _ELECTION + "Observe": STREAM_KEYS,
    _ELECTION + "Resign": INNER_KEYS,
    OWN_SERVICES + "Checkup/Vitals": USER,
    LOAD + "Top": ROOT,
    SCRUB: ROOT,
    OWN_SERVICES + "Versions/LastChange": KEYS,
    INSPECT + "Samples": USER,
    INSPECT + "RevisionAt": USER,
    INSPECT + "TraceRaft": USER,
    OWN_SERVICES + "Audit/Search": ROOT,
    TIMING + "Slow": ROOT,
    TIMING + "RevisionTimes": USER,
    "/grpc.health.v1.Health/Check": OPEN,
    "/grpc.health.v1.Health/List": OPEN,
    "/grpc.health.v1.Health/Watch": OPEN,
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo": OPEN,
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": OPEN,
}
"""By path, "/service/method"."""

DATA_METHODS: Final = (
    "/etcdserverpb.KV/",
    "/etcdserverpb.Watch/",
    _LEASE,
    "/v3lockpb.",
    _ELECTION,
    _MAINTENANCE + "Snapshot",
    SIZES,
    OWN_SERVICES + "Versions/",
)
"""How the paths of the methods begin that a member refuses while its data differs from that of the others."""
_LOGINS: Final = (_AUTH + "Authenticate", _AUTH + "AuthStatus")
_REPORTS: Final = (_CLUSTER + "MemberList", _MAINTENANCE + "Status", OWN_SERVICES + "Checkup/Vitals", SCRUB)
"""The methods that show the state of a member, and reveal no data."""

_WATCH_REASONS: Final = (errors.ERR_INVALID_AUTH_TOKEN, errors.ERR_AUTH_OLD_REVISION, errors.ERR_USER_EMPTY)


def needs_right_data(path: str, may_authenticate: bool) -> bool:
    """Return whether a member that may not serve reads refuses a method.

    With wrong users, it cannot tell who may call a method, and a token from it would be valid on all members.
    """
    if path in _REPORTS:
        return False
    return not may_authenticate or (path.startswith((*DATA_METHODS, _AUTH, _CLUSTER)) and path not in _LOGINS)


class TokenNotAppliedError(Exception):
    """The call's token comes from a log entry that this member has not applied yet."""

    def __init__(self, index: int) -> None:
        super().__init__(index)
        self.index: Final = index


@final
class Gate:
    """Identifies the user of a call and checks the user's permissions.

    The checks raise an EtcdError: ERR_USER_EMPTY, ERR_INVALID_AUTH_TOKEN, ERR_AUTH_OLD_REVISION,
    ERR_USER_NOT_FOUND or ERR_PERMISSION_DENIED. While ``users.enabled`` is false they allow everything, but
    still take time: test ``users.enabled`` first.
    """

    __slots__ = (
        "_auth",
        "_cluster",
        "_lessor",
        "_log",
        "_position",
        "_quiet_until",
        "_timers",
        "by_certificate",
        "permits",
        "refusals",
        "users",
        "v2_login",
        "v2_refusal",
    )

    def __init__(
        self,
        auth: Auth,
        position: MemberPosition,
        cluster: Cluster,
        lessor: Lessor,
        timers: Timers,
        log: Logger,
        *,
        by_certificate: bool = False,
        refusals: Refusals | None = None,
    ) -> None:
        """``by_certificate``: the name in a client's certificate is its user (``--client-cert-auth``)."""
        self.users: Final[AuthStore] = auth.store
        self.refusals: Final = refusals or Refusals(timers.time)
        self._auth: Final[Auth] = auth
        self._position: Final = position
        self._cluster: Final = cluster
        self._lessor: Final = lessor
        self._timers: Final = timers
        self._log: Final = log
        self.by_certificate: Final = by_certificate
        self._quiet_until = 0.0
        self.v2_login: Callable[[UnaryCall, str, str], Awaitable[str]] | None = None
        """While v2 has authentication enabled: returns a token for the name and password of its root."""
        self.v2_refusal: Callable[[UnaryCall | StreamCall], EtcdError | None] | None = None
        """While v2's authentication closes this API too: returns why a call is refused."""
        self.permits: Final = Permits(self.users, self.name_of)
        self.when_narrowed(self.permits.check)

    def when_narrowed(self, check: Callable[[], None]) -> None:
        """Call ``check`` while a change is applied by which a client may lose a permission."""
        self._auth.when_narrowed.append(check)

    # --- identity -----------------------------------------------------------------------------------------

    def when_applied(self, index: int, work: Callable[[], None], request_bytes: int = 0) -> None:
        """Call ``work``, which keeps a request, once the log is applied up to ``index``.

        It is called earlier if the cluster has no such entry, after a timeout, or if too many calls wait.
        """
        self._auth.when_applied(index, work, request_bytes)

    def user_of(self, call: GrpcCall, *, final: bool = True) -> Identity:
        """Return the user of a call, or ANONYMOUS if it has no credentials, and record the name in it.

        With ``final=False``, the token may come from a log entry that is not applied yet.

        Raises:
            TokenNotAppliedError: it does, and the call has to wait for that entry.
        """
        user = self.identify(call.request.fields, call.connection, call.peer, final=final, path=call.method)
        call.user = user.username or call.user  # an open call keeps its user while authentication is off
        return user

    def _take_user(self, call: GrpcCall) -> Identity:
        """Return the user that ``check`` has just found, once, or else identify it again.

        Everything that revokes a token also changes the revision of users and roles.
        """
        if isinstance(call, UnaryCall):
            user, call.identity = call.identity, None
            if isinstance(user, Identity) and user.revision == self.users.revision:
                return user
        return self.user_of(call)

    def identify(
        self,
        fields: list[tuple[str, str]],
        connection: TransportInfo,
        peer: str,
        *,
        final: bool = True,
        path: str = "",
    ) -> Identity:
        """Return the user of a request, from its token or certificate. Raises as ``user_of``."""
        if not self.users.enabled:
            return ANONYMOUS
        shown = token_of(fields)
        if shown is None:
            return self._certificate_user(fields, connection) if self.by_certificate else ANONYMOUS
        token = shown.removeprefix("Bearer ")
        tokens = self._auth.tokens
        found = tokens.identify(token, self.users.revision)
        if found is None and not self._position.integrity.may_acknowledge:
            found = self._auth.rescue_tokens.identify(token, self.users.revision)
        if found is not None:
            return found
        index = tokens.index_of(token)
        if not final and index > self._position.applied_index and self._position.integrity.may_acknowledge:
            raise TokenNotAppliedError(index)
        self._log_invalid_token(token, peer)
        if path not in _REPORTS:  # the doctor tries tokens with these
            self._count_invalid_token(token, peer)
        raise errors.ERR_INVALID_AUTH_TOKEN

    def name_of(self, call: UnaryCall | StreamCall) -> str:
        """Return the user that a call proves, or "", for reports. This does not prolong a token's life."""
        shown = token_of(call.request.fields)
        if shown is not None:
            return self._auth.tokens.owner_of(shown.removeprefix("Bearer "))
        if not self.by_certificate:
            return ""
        return self._certificate_user(call.request.fields, call.connection).username

    def _certificate_user(self, fields: list[tuple[str, str]], connection: TransportInfo) -> Identity:
        """Return the user that the connection's certificate names, unless a JSON gateway sent the request."""
        for field, _ in fields:
            if field == "grpcgateway-accept":
                return ANONYMOUS
        name = connection.extra_info(COMMON_NAME)
        return ANONYMOUS if name is None else identity_of(name, self.users.revision)

    def _count_invalid_token(self, token: str, peer: str) -> None:
        """Count a token. An outdated one has its own series, which ends if its client logs in again."""
        if self._auth.tokens.is_foreign(token):
            self.refusals.count("token_signature", peer)
        else:
            self.refusals.count("invalid_token", peer, subject=token)

    def _log_invalid_token(self, token: str, peer: str) -> None:
        """Log an invalid token at most once a second. The log shows a hash, not the token."""
        now = self._timers.time()
        if now >= self._quiet_until:
            self._quiet_until = now + 1
            fingerprint = sha256(token.encode("latin-1", "replace")).hexdigest()[:12]
            self._log.warn("invalid auth token", {"token-fingerprint": fingerprint, "remote-addr": peer})

    def log_identity(self, call: UnaryCall | StreamCall) -> bytes:
        """Return the user of a call as encoded in its log entry. A call without a user is refused."""
        if not self.users.enabled:
            return b""
        user = self._take_user(call)
        if not user.revision:
            raise errors.ERR_USER_EMPTY
        return user.encode()

    # --- permissions --------------------------------------------------------------------------------------

    def check(self, rule: str, call: UnaryCall | StreamCall, *, final: bool = False) -> None:
        """Apply the part of a rule that doesn't depend on the call's keys.

        Raises:
            EtcdError: the rule refuses the call.
            TokenNotAppliedError: the call's token is not known yet; try again after it is applied.
        """
        if rule == OPEN:
            return
        user = self.user_of(call, final=final)
        if rule == ROOT:
            _raise_if_refused(self.users.refuses_admin(user))
        elif not user.revision:
            raise errors.ERR_USER_EMPTY
        elif rule == KEYS and isinstance(call, UnaryCall):
            call.identity = user

    def check_by_v2(self, call: UnaryCall | StreamCall) -> None:
        """Refuse a call that v2's authentication keeps out."""
        if self.v2_refusal is not None:
            _raise_if_refused(self.v2_refusal(call))

    def refuses_user(self, call: StreamCall, user: Identity) -> EtcdError | None:
        """Return why a stream for any user must end. As for a new call, a certificate needs no account."""
        if token_of(call.request.fields) is None and self.by_certificate:
            user = self._certificate_user(call.request.fields, call.connection)
        elif user.revision and self.users.readable_by(user.username) is None:
            return errors.ERR_PERMISSION_DENIED()
        return None if user.revision else errors.ERR_USER_EMPTY()

    def check_root(self, call: UnaryCall | StreamCall) -> None:
        """Refuse a call whose user lacks the role root."""
        _raise_if_refused(self.users.refuses_admin(self.user_of(call)))

    def check_range(self, call: UnaryCall | StreamCall, key: bytes, range_end: bytes) -> None:
        """Refuse a read of keys that the user may not read. Call it in the same loop turn as the read."""
        user = self.user_of(call)
        _raise_if_refused(self.users.refuses_read(user, key, range_end))
        self.check_current(user)

    def must_check_entry(self, number: int, body: bytes, parsed: object, user: bytes) -> bool:
        """Return whether ``check_entry`` must allow an entry on the newest users before it is proposed.

        Members of ``LENIENT_VERSIONS`` may execute an entry that this member will refuse. A revocation in
        the log makes the renewals of its lease wait, even if it is refused later.
        """
        if number != LEASE_REVOKE and self._cluster.version not in LENIENT_VERSIONS:
            return False
        is_newer = decode(user).revision > self.users.revision
        return is_newer or self._auth.applier.refusal(number, body, parsed, user) is not None

    def check_entry(self, number: int, body: bytes, parsed: object, user: bytes) -> None:
        """Refuse a request whose entry would be refused when it is applied."""
        if self.users.enabled:
            _raise_if_refused(self._auth.applier.refusal(number, body, parsed, user))

    def check_request(self, call: UnaryCall, request: KvOp) -> None:
        """Refuse a KV request that the user may not make. Call it in the same loop turn as the reads."""
        user = self._take_user(call)
        _raise_if_refused(access.refusal(self.users, self._lessor, user, request))
        self.check_current(user)

    def check_current(self, user: Identity) -> None:
        """Refuse a user that was identified at another revision of users and roles than the current one."""
        if user.revision and user.revision != self.users.revision and self.users.enabled:
            raise errors.ERR_AUTH_OLD_REVISION

    def watch_refusal(self, call: StreamCall, key: bytes, range_end: bytes) -> EtcdError | None:
        """Return the reason for refusing a watch, as its response names it. Returns None if it is allowed.

        The range is checked as the client sent it. etcd converted an open-ended range before the check, so
        that it looked like a single key (GHSA-xg4h-6gfc-h4m8).
        """
        try:
            refused = self.users.refuses_read(self.user_of(call), key or b"\0", range_end)
        except EtcdError as invalid:
            refused = invalid.with_traceback(None)
        if refused is None:
            return None
        return refused if isinstance(refused, _WATCH_REASONS) else errors.ERR_PERMISSION_DENIED()

    def check_renewal(self, call: StreamCall, lease_ids: list[int]) -> EtcdError | None:
        """Refuse to renew a lease if the user may not write all of its keys.

        Returns:
            The reason. That lease and all after it are removed from ``lease_ids``.
        """
        user = self.user_of(call)
        if not user.revision:
            _raise_if_refused(self.users.refuses_admin(user))
        lessor = self._lessor
        for lease_id in lease_ids if len(lease_ids) == 1 else list(dict.fromkeys(lease_ids)):
            refused = self.users.refuses_keys(user, lessor.attached(lease_id), write=True)
            if refused is not None:
                if self.users.refuses_admin(user) is None:  # root, whose token may be of an old revision
                    return None
                del lease_ids[lease_ids.index(lease_id) :]
                return refused
        return None

    def check_lease_keys(self, call: UnaryCall, lease_ids: list[int]) -> None:
        """Refuse to describe a lease if the user may not read all of its keys."""
        user = self.user_of(call)
        refused = self.users.refuses_admin(user)
        if refused is None:
            return
        if not user.revision:  # the call began before authentication was enabled
            raise refused
        lessor = self._lessor
        for lease_id in lease_ids:
            _raise_if_refused(self.users.refuses_keys(user, lessor.attached(lease_id), write=False))


def _raise_if_refused(refused: EtcdError | None) -> None:
    if refused is not None:
        raise refused


def token_of(fields: list[tuple[str, str]]) -> str | None:
    """Return the token in a call's metadata (``rpctypes.TokenFieldNameGRPC``, ``TokenFieldNameSwagger``)."""
    authorization = None
    for name, value in fields:
        if name == "token":
            return value
        if name == "authorization" and authorization is None:
            authorization = value
    return authorization
