"""The users of a program on one server: their connections, their tokens, and whose turn it is.

The connections last as long as the server, and a user sends the same headers until the next login. Users
with tokens share one connection. So whatever a server remembers about a connection, a header block or a token
is put to the test by each change of users and roles.
"""

import math
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, final

import grpc
import jwt
from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.system.api.differential.transcript import MARKER

SIMPLE, JWT, CERTIFICATE = KINDS = ("simple", "jwt", "certificate")
"""How users prove who they are. A user with a certificate may also log in; the token then has precedence."""

ROOT: Final = "root"
NOBODY: Final = ""
USERS: Final = ("alice", "bob")
MARKER_ROLE: Final = "marker"
REVOKED: Final = "revoked"
"""Replaces the JWT of a user who was deleted or has a new password, because only Kvorum refuses that."""
"""The role that may watch the harness's marker, without which a user cannot open a watch stream."""

_SIGNING_KEY: Final = b"the key that both servers sign their tokens with"


@final
class Credentials:
    """One kind of credentials: its files, the flags of the servers, and the connections of the users."""

    def __init__(self, kind: str, folder: Path) -> None:
        self.kind: Final = kind
        self.flags = ["--bcrypt-cost=4", "--auth-token-ttl=86400"]
        self.scheme: Final = "https" if kind == CERTIFICATE else "http"
        self._certificates: dict[str, grpc.ChannelCredentials] = {}
        if kind == JWT:
            (folder / "jwt.key").write_bytes(_SIGNING_KEY)
            self.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={folder}/jwt.key,ttl=24h")
        if kind == CERTIFICATE:
            authority = Authority(folder)
            server = authority.issue("server")
            self.flags += [f"--cert-file={server.cert}", f"--key-file={server.key}"]
            self.flags += ["--client-cert-auth", f"--trusted-ca-file={authority.path}"]
            for name in (ROOT, NOBODY, *USERS):
                self._certificates[name] = authority.credentials(authority.issue(name or "stranger"))

    def connect(self, endpoint: str, name: str) -> Client:
        """Open a connection, with the user's certificate if users have certificates."""
        return Client(endpoint, credentials=self._certificates.get(name))


@final
class _WithToken:
    """A channel that adds the current token to each call."""

    def __init__(self, client: Client, token: Callable[[], str | None]) -> None:
        self._channel: Final = client.channel
        self._token: Final = token
        self.close: Final = client.channel.close

    def __getattr__(self, kind_of_call: str) -> Callable[..., Callable[..., Any]]:
        def stub(*method: Any, **codecs: Any) -> Callable[..., Any]:
            call = getattr(self._channel, kind_of_call)(*method, **codecs)
            token = self._token()
            metadata = (("token", token),) if token else ()
            return lambda request, **options: call(request, **{**options, "metadata": metadata})

        return stub


@final
class Sessions:
    """``root`` is the harness's own connection, and ``client`` that of the user ``actor``."""

    def __init__(self, credentials: Credentials, endpoint: str) -> None:
        self.actor = USERS[0]
        self._kind: Final = credentials.kind
        self._tokens: Final[dict[str, list[str]]] = {name: [] for name in (ROOT, NOBODY, *USERS)}
        self._root_token: str | None = None
        self.root: Final = credentials.connect(endpoint, ROOT)
        self.root.channel = _WithToken(self.root, lambda: self._root_token)
        self._clients: Final[dict[str, Client]] = {}
        for name in self._tokens if self._kind == CERTIFICATE else [NOBODY]:
            client = self._clients[name] = credentials.connect(endpoint, name)
            client.channel = _WithToken(client, self._token)
        self.administer(pb.AuthUserAddRequest(name=ROOT, password=ROOT))
        self.administer(pb.AuthUserGrantRoleRequest(user=ROOT, role=ROOT))
        self.administer(pb.AuthRoleAddRequest(name=MARKER_ROLE))
        self.administer(pb.AuthRoleGrantPermissionRequest(name=MARKER_ROLE, perm=Permission(key=MARKER)))

    @property
    def client(self) -> Client:
        """The connection of the user whose turn it is."""
        return self._clients[self.actor if self._kind == CERTIFICATE else NOBODY]

    def _token(self) -> str | None:
        return next(reversed(self._tokens[self.actor]), None)

    def administer(self, request: Message) -> Any:
        """Make a call of the Auth service as root, who then logs in again. Returns the response or error."""
        outcome = _auth_call(self.root, request)
        if self._kind == JWT and isinstance(
            outcome, pb.AuthUserDeleteResponse | pb.AuthUserChangePasswordResponse
        ):
            tokens = self._tokens.get(request.name, [])
            tokens[:] = [REVOKED] * len(tokens)
        if self._kind != CERTIFICATE:
            self._root_token = None
            login = _auth_call(self.root, pb.AuthenticateRequest(name=ROOT, password=ROOT))
            self._root_token = getattr(login, "token", None)
        return outcome

    def log_in(self, password: str) -> Any:
        """Log the actor in. Returns the response or the error."""
        outcome = _auth_call(self.client, pb.AuthenticateRequest(name=self.actor, password=password))
        if isinstance(outcome, pb.AuthenticateResponse):
            self._tokens[self.actor].append(outcome.token)
            outcome.ClearField("token")
        return outcome

    def renew(self, password: str) -> Any:
        """Give the actor current credentials: its certificate alone, or else a new token."""
        if self._kind == CERTIFICATE:
            self._tokens[self.actor].clear()
            return pb.AuthenticateResponse()
        return self.log_in(password)

    def drop_token(self) -> None:
        """Return to the actor's previous token, or to none."""
        del self._tokens[self.actor][-1:]

    def expire_token(self, use: Callable[[], object]) -> None:
        """Replace the actor's JWT by one that expires in a second or two, and use it until then."""
        token = self._token()
        if self._kind == JWT and token not in (None, REVOKED):
            claims = jwt.decode(token, options={"verify_signature": False})
            claims["exp"] = math.ceil(time.time()) + 1
            self._tokens[self.actor].append(jwt.encode(claims, jwt.Key.load(_SIGNING_KEY, "HS256")))
            while time.time() < claims["exp"]:
                use()
                time.sleep(min(0.2, max(0, claims["exp"] - time.time())))

    def clean(self) -> None:
        """Enable authentication, and remove the users, roles and tokens of the last program."""
        self.administer(pb.AuthEnableRequest())
        for name in _others(self.administer(pb.AuthUserListRequest()).users):
            self.administer(pb.AuthUserDeleteRequest(name=name))
        for role in _others(self.administer(pb.AuthRoleListRequest()).roles):
            self.administer(pb.AuthRoleDeleteRequest(role=role))
        for tokens in self._tokens.values():
            tokens.clear()
        self.actor = USERS[0]

    def close(self) -> None:
        """Close the users' connections."""
        for client in self._clients.values():
            client.close()


def _others(names: Sequence[str]) -> list[str]:
    return [name for name in names if name not in (ROOT, MARKER_ROLE)]


def _auth_call(client: Client, request: Message) -> Any:
    name = type(request).__name__.removesuffix("Request")
    method = name[4:] if name.startswith(("AuthUser", "AuthRole")) else name
    try:
        return client.call(f"etcdserverpb.Auth/{method}", request, getattr(pb, f"{name}Response"))
    except grpc.RpcError as refusal:
        return refusal
