"""Identifies the v3 user of an HTTP request, for routes of the v2 API that need v3's root."""

from base64 import b64decode
from collections.abc import Awaitable, Callable
from typing import Final, final

from kvorum.api.gate import Gate, TokenNotAppliedError
from kvorum.errors import ERR_AUTH_FAILED
from kvorum.net.http1.types import HttpRequest
from kvorum.server.passwords import PasswordHasher
from kvorum.state.auth.identity import Identity


@final
class V3Users:
    """Accepts a token, a name and password (Basic auth), or a certificate."""

    def __init__(
        self, gate: Gate, passwords: PasswordHasher, catch_up: Callable[[], Awaitable[None]]
    ) -> None:
        self.store: Final = gate.users
        self.when_narrowed: Final = gate.when_narrowed
        self._gate: Final = gate
        self._passwords: Final = passwords
        self._catch_up: Final = catch_up

    async def identify(self, request: HttpRequest) -> Identity:
        """Return the user of a request, or ANONYMOUS. Raises EtcdError."""
        user = await self._identify(request)
        request.user = user.username or request.user
        return user

    async def _identify(self, request: HttpRequest) -> Identity:
        shown = basic_auth(request.header("authorization") or "")
        if shown is not None:
            return await self._log_in(*shown, request.peer)
        fields = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in request.headers]
        try:
            return self._gate.identify(fields, request, request.peer, final=False)
        except TokenNotAppliedError:
            await self._catch_up()
            return self._gate.identify(fields, request, request.peer)

    async def _log_in(self, name: str, password: str, peer: str) -> Identity:
        """Return the v3 user with this name and password. Raises EtcdError."""
        users = self.store
        try:
            stored = users.user(name)
        except UnicodeEncodeError:
            raise ERR_AUTH_FAILED from None
        if stored is None or stored.options.no_password:
            self._gate.refusals.count_login(name, peer, is_user=stored is not None)
            raise ERR_AUTH_FAILED
        user = Identity(name, users.revision)
        raw = password.encode("utf-8", "surrogateescape")
        if not await self._passwords.match(raw, stored.password, peer):
            self._gate.refusals.count_login(name, peer, is_user=True)
            raise ERR_AUTH_FAILED
        self._gate.check_current(user)  # the password may have changed while it was checked
        return user


def basic_auth(header: str) -> tuple[str, str] | None:
    """Return name and password of an Authorization header (Go's ``Request.BasicAuth``), or None."""
    if header[:6].lower() != "basic ":
        return None
    try:
        decoded = b64decode(
            header[6:].encode("latin-1").replace(b"\r", b"").replace(b"\n", b""), validate=True
        )
    except ValueError:
        return None
    name, colon, password = decoded.decode("utf-8", "surrogateescape").partition(":")
    return (name, password) if colon else None
