"""A member's users and tokens: connects ``auth`` and ``apply`` to the member.

The member's own requests, such as the revocation of expired leases, run as root, as in etcd
(``auth.AuthStore.WithRoot``). A client may use a token from another member before this member has applied the
token's entry. Such a call waits here until the entry is applied.
"""

from collections.abc import Callable
from typing import Final, final

from kvorum.base import limits
from kvorum.cluster.membership import Cluster
from kvorum.runtime.callbacks import call_back
from kvorum.runtime.timers import Timers
from kvorum.server.options import NodeOptions
from kvorum.server.passwords import hash_in_steps
from kvorum.server.position import MemberPosition
from kvorum.state.apply.access import LeaseKeys
from kvorum.state.apply.auth import AuthApplier
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.store import ROOT, AuthStore
from kvorum.state.auth.tokens import PREFIX_LENGTH, PREFIX_LETTERS, SimpleTokens, TokenProvider
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger

TOKEN_WAIT_SECONDS: Final = 5.0
"""How long a call waits for this member to apply the log entry that created its token (etcd: the call's
deadline)."""

_POLL_SECONDS: Final = 0.005


@final
class Auth:
    """The users of one member, and the tokens that it knows.

    Invariant: while any call waits for a token, a check is scheduled.
    """

    def __init__(
        self,
        position: MemberPosition,
        cluster: Cluster,
        store: Store,
        leases: LeaseKeys,
        timers: Timers,
        log: Logger,
        options: NodeOptions,
    ) -> None:
        self.store: Final = AuthStore(store, lambda: cluster.version)
        self.has_old_peers: Callable[[], bool] = lambda: False
        """As for ``SimpleTokens``."""
        self.tokens: Final[TokenProvider] = options.tokens or SimpleTokens(
            timers.time, options.token_ttl_seconds, has_old_peers=lambda: self.has_old_peers()
        )
        self.applier: Final = AuthApplier(
            self.store,
            self.tokens,
            leases,
            revision=lambda: store.revision,
            index=lambda: store.consistent_index,
            hash_password=hash_in_steps,
            log=log,
        )
        self._random: Final = options.random
        self._position: Final = position
        self._timers: Final = timers
        self._log: Final = log
        self._waiting: Final[list[tuple[int, float, int, Callable[[], None]]]] = []
        self._waiting_bytes = 0
        """The memory of these calls."""

    def reload(self) -> None:
        """Reload the users after a snapshot has replaced the store.

        The snapshot may replace entries that changed a password, deleted a user or disabled authentication.
        Each of them would have invalidated tokens, and increased the revision of users and roles.
        """
        revision = self.store.revision
        self.store.reload()
        if self.store.revision != revision:
            self.tokens.invalidate_all()

    def root(self) -> bytes:
        """Return the member's own identity (root), encoded; empty while auth is disabled."""
        return Identity(ROOT, self.store.revision).encode() if self.store.enabled else b""

    def new_token_prefix(self) -> str:
        """Return a random prefix for the next token, or an empty string if tokens need none."""
        if not self.tokens.needs_prefix:
            return ""
        return "".join(PREFIX_LETTERS[self._random(len(PREFIX_LETTERS))] for _ in range(PREFIX_LENGTH))

    def when_applied(self, index: int, work: Callable[[], None], request_bytes: int = 0) -> None:
        """Call ``work``, which keeps a request, once the entry at ``index`` is applied, or after a timeout.

        If the waiting calls take too much memory, the one that has waited longest is called at once. Most
        real tokens are known after some milliseconds, so calls with invented ones cannot keep them out.
        """
        request_bytes += limits.WAITING_CALL_BYTES
        self._waiting_bytes += request_bytes
        while self._waiting and self._waiting_bytes > limits.MAX_UNFINISHED_BYTES:
            _, _, size, oldest = self._waiting.pop(0)
            self._waiting_bytes -= size
            call_back(self._log, oldest)
        if not self._waiting:
            self._timers.call_later(_POLL_SECONDS, self._run_due)
        self._waiting.append((index, self._timers.time() + TOKEN_WAIT_SECONDS, request_bytes, work))

    def _run_due(self) -> None:
        now, applied = self._timers.time(), self._position.applied_index
        ready = [each for each in self._waiting if each[0] <= applied or each[1] <= now]
        self._waiting[:] = [each for each in self._waiting if each[0] > applied and each[1] > now]
        if self._waiting:  # a long list is searched less often
            self._timers.call_later(_POLL_SECONDS * (1 + len(self._waiting) // 1000), self._run_due)
        for _, _, size, work in ready:
            self._waiting_bytes -= size
            call_back(self._log, work)
