"""Tokens, which clients send instead of passwords; and simple tokens, the default kind.

A simple token is ``<16 letters>.<number>``. The member that checked the password chooses the letters and
proposes a log entry with them. Every member that has applied the entry accepts the token. A member that has
not applied it yet calculates the index of the entry from the number, and waits for it. A token expires when
it has not been used for its lifetime. Tokens are kept only in memory. After a restart, a member accepts only
the tokens of entries that it applies again.

In etcd, the number is the index of the entry before, or up to 3.5.2 that of the entry itself. A member of
etcd accepts only the number that it would choose. So Kvorum chooses the same, and accepts any number. Source
of behaviour: etcd ``server/auth/simple_token.go``.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final, Protocol, final

from kvorum import errors
from kvorum.base.limits import MAX_SIMPLE_TOKENS
from kvorum.state.auth.identity import Identity

PREFIX_LETTERS: Final = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
PREFIX_LENGTH: Final = 16
_MAX_INDEX: Final = (1 << 64) - 1
_SWEPT_AT_ONCE: Final = 100
"""Expired tokens that are removed when one is assigned. To remove 200,000 takes 50 ms."""


class TokenProvider(Protocol):
    """A kind of tokens (etcd ``auth.TokenProvider``)."""

    is_logged: bool
    """Whether a login needs a log entry, with random letters for the token."""

    def identify(self, token: str, revision: int) -> Identity | None:
        """Return the token's user, None if it is invalid; ``revision`` is the auth store's current one."""

    def owner_of(self, token: str) -> str:
        """Return the name of the token's user, or "" if it is invalid. This does not prolong its life."""

    def is_foreign(self, token: str) -> bool:
        """Return whether an invalid token was signed with another key while the present one was in use."""

    def index_of(self, token: str) -> int:
        """Return the log index at which the token was assigned, 0 if the token has none."""

    def assign(self, username: str, revision: int, prefix: str, index: int) -> str:
        """Assign a token to a user at an auth revision. ``prefix`` and ``index`` are those of its entry.

        Raises:
            EtcdError: this member cannot create tokens.
        """

    def invalidate_user(self, username: str, revision: int = 0) -> None:
        """Remove a user's tokens, after the change with this auth revision has deleted it or its password."""

    def invalidate_all(self, revision: int = 0) -> None:
        """Remove all stored tokens, and refuse the signed ones from before an auth revision."""


@final
class _SimpleToken:
    """A token's user, at the revision of the auth store at its last use, and the time at which it expires."""

    __slots__ = ("expires_at", "user")

    def __init__(self, user: Identity, expires_at: float) -> None:
        self.user = user
        self.expires_at = expires_at


@final
class SimpleTokens:
    """Simple tokens by their letters.

    Args:
        clock: returns monotonic seconds.
        has_old_peers: returns whether another member runs etcd up to 3.5.2.

    Invariant: ``_tokens`` is sorted by expiry, because all tokens have the same lifetime and each use moves a
    token to the end.
    """

    is_logged = True

    def __init__(
        self,
        clock: Callable[[], float],
        ttl_seconds: float,
        max_tokens: int = MAX_SIMPLE_TOKENS,
        has_old_peers: Callable[[], bool] = lambda: False,
    ) -> None:
        self._clock: Final = clock
        self._ttl_seconds: Final = ttl_seconds
        self._max_tokens: Final = max_tokens
        self._has_old_peers: Final = has_old_peers
        self._tokens: Final[dict[str, _SimpleToken]] = {}

    def __len__(self) -> int:
        return len(self._tokens)

    def __bool__(self) -> bool:
        return len(self._tokens) > 0

    def identify(self, token: str, revision: int) -> Identity | None:
        """Return the token's user and restart the token's lifetime; None if it is invalid."""
        dot = token.find(".")
        letters = token if dot < 0 else token[:dot]
        found = self._tokens.pop(letters, None)
        if found is None:
            return None
        now = self._clock()
        if found.expires_at < now:
            return None
        found.expires_at = now + self._ttl_seconds
        self._tokens[letters] = found
        if found.user.revision != revision:
            found.user = Identity(found.user.username, revision)
        return found.user

    def owner_of(self, token: str) -> str:
        found = self._tokens.get(token.partition(".")[0])
        return "" if found is None or found.expires_at < self._clock() else found.user.username

    def is_foreign(self, token: str) -> bool:
        """Return False: simple tokens have no signature."""
        return False

    def index_of(self, token: str) -> int:
        """Return the index of a token's entry, 0 if it does not have the form of a simple token."""
        _, dot, index = token.partition(".")
        if not dot or not index.isascii() or not index.isdigit() or len(index) > 20:
            return 0
        number = int(index) + self._offset
        return number if number <= _MAX_INDEX else 0

    @property
    def _offset(self) -> int:
        """The difference between the index of a token's entry and the number in the token."""
        return 0 if self._has_old_peers() else 1

    def assign(self, username: str, revision: int, prefix: str, index: int) -> str:
        """Assign the token of an entry to a user.

        A member with another kind of tokens chooses no letters. Such a token would be easy to guess.
        """
        token = f"{prefix}.{index - self._offset}"
        if not prefix:
            return token
        self._sweep()
        self._tokens.pop(prefix, None)
        if len(self._tokens) >= self._max_tokens:
            del self._tokens[next(iter(self._tokens))]
        self._tokens[prefix] = _SimpleToken(Identity(username, revision), self._clock() + self._ttl_seconds)
        return token

    def invalidate_user(self, username: str, revision: int = 0) -> None:
        for letters in [letters for letters, one in self._tokens.items() if one.user.username == username]:
            del self._tokens[letters]

    def invalidate_all(self, revision: int = 0) -> None:
        self._tokens.clear()

    def _sweep(self) -> None:
        """Remove some expired tokens: more than are assigned, but not all at once."""
        now = self._clock()
        for letters, token in [*islice(self._tokens.items(), _SWEPT_AT_ONCE)]:
            if token.expires_at >= now:
                break
            del self._tokens[letters]


@final
class NoTokens:
    """No tokens (``--auth-token=''``): clients can authenticate only by certificate (etcd ``nop.go``)."""

    is_logged = False

    def identify(self, token: str, revision: int) -> Identity | None:
        return None

    def owner_of(self, token: str) -> str:
        return ""

    def is_foreign(self, token: str) -> bool:
        return False

    def index_of(self, token: str) -> int:
        return 0

    def assign(self, username: str, revision: int, prefix: str, index: int) -> str:
        """Reject the login: tokens are disabled.

        Raises:
            EtcdError: ERR_AUTH_FAILED.
        """
        raise errors.ERR_AUTH_FAILED

    def invalidate_user(self, username: str, revision: int = 0) -> None:
        """Do nothing: tokens are disabled."""

    def invalidate_all(self, revision: int = 0) -> None:
        """Do nothing: tokens are disabled."""


class TokenOptionsError(ValueError):
    """``--auth-token`` is invalid (etcd ``ErrInvalidAuthOpts``). The text contains no key."""


SIMPLE: Final = "simple"
JWT: Final = "jwt"


def parse_token_options(text: str) -> tuple[str, dict[str, str]]:
    """Return the kind of tokens and its options from ``kind,name=value,…``.

    Raises:
        TokenOptionsError: an option has no value or occurs twice, or the kind is unknown.
    """
    kind, *pairs = text.split(",")
    options: dict[str, str] = {}
    for pair in pairs:
        name, *values = pair.split("=")
        if len(values) != 1 or name in options:
            raise TokenOptionsError("auth: invalid auth options")
        options[name] = values[0]
    if kind not in (SIMPLE, JWT, ""):
        raise TokenOptionsError("auth: invalid auth options")
    return kind, options
