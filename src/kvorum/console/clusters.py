"""The connection settings of a cluster in the console, and the context of one request from a browser."""

import time
from collections.abc import Sequence
from typing import Final, NamedTuple, final

from kvorum.client.address import parse_endpoints
from kvorum.client.environment import Arguments
from kvorum.console.calls import Answer, CallArguments
from kvorum.console.logins import Logins, UserClient
from kvorum.console.quorum import QuorumCheck
from kvorum.diagnosis.members import ask_endpoints, sort_endpoints
from kvorum.diagnosis.shell import Shell, tls_flags, with_variable

_VERIFIED_SECONDS: Final = 60.0
"""How long a check of the endpoints is used, because it waits for each one that is down."""


@final
class KeptResponse(NamedTuple):
    """An answer that may be used again. The times are those of the monotonic clock."""

    answer: Answer
    made: float
    until: float


@final
class MemberPort(NamedTuple):
    """How clients reach the member that serves this console. The console itself uses a private socket."""

    grpc_url: str
    """An advertised URL if the browser's port has no gRPC, otherwise ""."""
    asks_for_certificates: bool


@final
class ShownCluster:
    """The endpoints and TLS settings of a cluster, and the sessions of its users.

    Args:
        arguments: Endpoints with schemes, certificates and timeout.
        v2_guest: Whether a call without a user of the v2 API has the role guest. False needs Kvorum.
        port: Set if a member serves this console.

    Raises:
        ValueError: An endpoint is malformed.
        OSError: A certificate cannot be read.
    """

    def __init__(
        self,
        name: str,
        arguments: Arguments,
        *,
        read_only: bool,
        v2_guest: bool = True,
        port: MemberPort | None = None,
    ) -> None:
        self._port: Final = port
        self.name: Final = name
        self.read_only: Final = read_only
        self.v2_guest: Final = v2_guest
        self.endpoints: Final = parse_endpoints(arguments["endpoints"])
        self.tls: Final = arguments.get("tls")
        self.logins: Final = Logins(arguments)
        self.quorum: Final = QuorumCheck(self.endpoints, self.tls)
        self.surveys: Final[dict[object, KeptResponse]] = {}
        """The last results of ``pages/space.py``, by question and the ranges that their user may read."""
        self._verified: Sequence[str] = ()
        self._verified_until = 0.0

    async def verified_shell(self, user: UserClient, origin: str) -> Shell:
        """Return ``shell`` with endpoints that are known to be of one cluster, or else with the first."""
        shell = self.shell(user.name, origin)
        if len(self.endpoints) == 1:
            return shell
        if not self._verified or time.monotonic() >= self._verified_until:
            self._verified = sort_endpoints(await ask_endpoints(user.client, self.endpoints)).verified
            self._verified_until = time.monotonic() + _VERIFIED_SECONDS
        return shell.only(self._verified or [self.endpoints[0].endpoint])

    def shell(self, user: str, origin: str) -> Shell:
        """Return the flags for the commands on a page. ``origin`` is the address of that page.

        A member's console names that address, because an advertised URL such as localhost may lead to another
        cluster from the browser's machine. It does not know the user's files, so it has examples of names.
        """
        endpoints = ",".join(address.endpoint for address in self.endpoints)
        if self._port is None:
            flags = {"endpoints": endpoints, **tls_flags(self.tls), "user": user}
            return Shell(flags, with_variable(flags))
        public = self._port.grpc_url or origin
        flags = {"endpoints": endpoints, "cacert": "ca.crt"}
        if self._port.asks_for_certificates:
            flags |= {"cert": "client.crt", "key": "client.key"}
        return Shell(flags | {"user": user}, public={endpoints: public})


@final
class PageCall(CallArguments):
    """The fields of a call, its cluster, and the client that has the permissions of its user."""

    def __init__(
        self, fields: object, cluster: ShownCluster, user: UserClient, *, has_access_key: bool, origin: str
    ) -> None:
        super().__init__(fields)
        self.has_access_key: Final = has_access_key
        self.cluster: Final = cluster
        self.user: Final = user
        self.client: Final = user.client
        self._origin: Final = origin

    @property
    def shell(self) -> Shell:
        """The flags for commands that the answer contains."""
        return self.cluster.shell(self.user.name, self._origin)

    async def verified_shell(self) -> Shell:
        """Return the same flags without the endpoints that may be of another cluster."""
        return await self.cluster.verified_shell(self.user, self._origin)
