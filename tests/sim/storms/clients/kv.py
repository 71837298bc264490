"""Clients of the key-value API that log in."""

from typing import TYPE_CHECKING, Any, Final, final

from google.protobuf.message import Message as ProtobufMessage

from kvorum import errors
from kvorum.proto.rpc_pb2 import AuthenticateRequest, AuthenticateResponse
from kvorum.sim.clients.kv import Outcome, SimulatedClient
from tests.sim.storms.checkers.model_auth import OLD_REVISION, USER_EMPTY

if TYPE_CHECKING:
    from kvorum.sim.member import SimulatedMember

LOGGED_OUT: Final = frozenset((errors.ERR_INVALID_AUTH_TOKEN.message, OLD_REVISION, USER_EMPTY))
"""Errors after which a client logs in again."""
LOGIN_SECONDS: Final = 3.0


@final
class StormClient(SimulatedClient):
    """A client that logs in as ``user`` if members require that."""

    def __init__(self, *arguments: Any, user: str = "root", **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._user: Final = user

    async def do(self, kind: str, request: ProtobufMessage, member: SimulatedMember | None = None) -> Outcome:
        """Send a request, and log in if the member asks for that."""
        member = member or self._cluster.nth(self._member)
        outcome = await super().do(kind, request, member)
        if outcome.error in LOGGED_OUT:
            await self.log_in(member)
        return outcome

    async def log_in(self, member: SimulatedMember) -> None:
        """Log in to get a token. Without one the next operation fails, and the client logs in again."""
        request = AuthenticateRequest(name=self._user, password=self._user)
        outcome = await self.connection.call(
            member, "/etcdserverpb.Auth/Authenticate", request.SerializeToString(), LOGIN_SECONDS
        )
        done = outcome.decided and not outcome.refused and not outcome.error
        self.connection.token = AuthenticateResponse.FromString(outcome.body).token if done else ""
        self._cluster.trace.note(f"{self.name} {'logged in' if done else 'could not log in'}")
