"""Logins: one client for each user, so that the members check each call with that user's permissions."""

import asyncio
import secrets
from contextlib import suppress
from typing import Final, NamedTuple, final

from kvorum.client import AsyncClient, EtcdError, PermissionDeniedError, prefix
from kvorum.client.address import parse_endpoints
from kvorum.client.environment import Arguments
from kvorum.client.limits import CALL_SECONDS
from kvorum.client.transport.connection import options_for
from kvorum.client.transport.session import ClientSession, ClientSettings
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.diagnosis.readable import certificate_user, permitted_ranges
from kvorum.errors import ERR_USER_NOT_FOUND


@final
class UserClient(NamedTuple):
    """A client, and the name of its user. The name is empty before a login."""

    name: str
    client: AsyncClient
    certificate: str = ""
    """The file of the certificate that may name the user before a login."""

    @property
    def account(self) -> str:
        """The user whose permissions the members check, or "" if there is none."""
        return self.name or certificate_user(self.certificate)


@final
class Logins:
    """The clients of the console. A page names its login by a random ID.

    A user or token in ``cluster`` is not used. The constructor raises the errors of ``ShownCluster``.
    """

    def __init__(self, cluster: Arguments) -> None:
        # As in etcdctl, certificates may go with plain endpoints, which the constructor of a client refuses.
        addresses, tls = parse_endpoints(cluster["endpoints"]), cluster.get("tls")
        self._settings: Final = ClientSettings(
            addresses, options_for(tls, addresses), max_message_bytes=limits.RESPONSE_BYTES
        )
        self._timeout: Final = cluster.get("timeout", CALL_SECONDS)
        self._anonymous: Final = UserClient("", self._new_client(), str(tls.cert) if tls else "")
        self._users: Final[dict[str, UserClient]] = {}
        """By the ID of the login, oldest first."""
        self._expiries: Final[dict[str, asyncio.Task[None]]] = {}

    def _new_client(self, user: str = "", password: str = "") -> AsyncClient:
        session = ClientSession(self._settings._replace(user=user, password=password))
        session.allow_mixed_clusters()  # the console reports endpoints of other clusters by itself
        return AsyncClient._of(session, self._timeout)

    def find(self, login_id: str | None) -> UserClient:
        """Return the client of a login, or the one without a user. Raises ConsoleError if it has ended."""
        if login_id is None:
            return self._anonymous
        if login_id not in self._users:
            raise ConsoleError("login", "the login has ended")
        return self._users[login_id]

    async def start(self, name: str, password: str) -> str:
        """Log a user in, and return the ID of the login. Raises EtcdError if the members refuse it."""
        client = self._new_client(user=name, password=password)
        try:
            await client.members.list(serializable=True)  # a client logs in with its first call
        except BaseException:
            await client.close()
            raise
        login_id = secrets.token_urlsafe()
        self._users[login_id] = UserClient(name, client)
        self._expiries[login_id] = asyncio.create_task(self._expire(login_id))
        if len(self._users) > limits.LOGINS:
            await self.stop(next(iter(self._users)))
        return login_id

    async def stop(self, login_id: str) -> None:
        """End a login and its calls. Does nothing if it has ended."""
        if expiry := self._expiries.pop(login_id, None):
            expiry.cancel()
        if user := self._users.pop(login_id, None):
            await user.client.close()

    async def close(self) -> None:
        for login_id in list(self._users):
            await self.stop(login_id)
        await self._anonymous.client.close()

    async def _expire(self, login_id: str) -> None:
        await asyncio.sleep(limits.LOGIN_SECONDS)
        del self._expiries[login_id]
        await self.stop(login_id)


async def readable_ranges(user: UserClient) -> list[dict[str, bytes | bool]]:
    """Return the first of the permitted ranges, for a page."""
    return [
        {"start": keys.start, "end": keys.end, "is_prefix": keys == prefix(keys.start)}
        for keys in (await permitted_ranges(user.client, user.account))[: limits.ROWS]
    ]


async def permissions_of(user: UserClient) -> Answer:
    """Return whether a user ``lacks_root``, and the ranges that are ``writable``, or null for all keys.

    Only known limits are reported, so that in doubt the pages offer an action and the cluster decides.
    Reads of users and roles need a quorum, but the pages must also open without one.
    """
    found: Answer = {"lacks_root": False, "writable": None}
    if not (account := user.account):
        return found
    with suppress(EtcdError, TimeoutError):
        async with asyncio.timeout(limits.PERMISSIONS_SECONDS):
            if await _lacks_root(user.client):
                found["lacks_root"] = True
                if len(ranges := await permitted_ranges(user.client, account, "write")) <= limits.ROWS:
                    found["writable"] = [{"start": keys.start, "end": keys.end} for keys in ranges]
    return found


async def _lacks_root(client: AsyncClient) -> bool:
    """Return whether the members refuse a call for root. They do not while authentication is off."""
    try:
        await client.roles.list()
    except EtcdError as error:
        return isinstance(error, PermissionDeniedError) or error.message == ERR_USER_NOT_FOUND.message
    return False
