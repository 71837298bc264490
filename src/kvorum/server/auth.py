"""A member's users and tokens: connects ``auth`` and ``apply`` to the member.

The member's own requests, such as the revocation of expired leases, run as root, as in etcd
(``auth.AuthStore.WithRoot``). A client may use a token from another member before this member has applied the
token's entry. Such a call waits here until the entry is applied.

A token from before a restore can name an entry that does not exist. A client gets its token only after the
entry is committed, so a linearizable read that began after the call arrived includes the entry of any valid
token. Such a read therefore ends the wait too, so that the client logs in again before it gives up.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.cluster.membership import Cluster
from kvorum.errors import EtcdError
from kvorum.runtime.callbacks import call_back
from kvorum.runtime.timers import Timers
from kvorum.server.options import NodeOptions
from kvorum.server.passwords import hash_in_steps
from kvorum.server.position import MemberPosition
from kvorum.server.reads.linearizable import Read
from kvorum.state.apply.access import LeaseKeys
from kvorum.state.apply.auth import AuthApplier
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.store import ROOT, AuthStore
from kvorum.state.auth.tokens import PREFIX_LENGTH, PREFIX_LETTERS, SimpleTokens, TokenProvider
from kvorum.storage.mvcc.store import Store
from kvorum.telemetry.logging import Logger

TOKEN_WAIT_SECONDS: Final = 5.0
"""How long a call waits for the log entry that created its token, if this member cannot confirm that it is
up to date (etcd: the call's deadline)."""

_POLL_SECONDS: Final = 0.005


class _WaitingCall(NamedTuple):
    token_index: int
    next_read: int
    """The number of the first linearizable read that begins after the call arrived."""
    deadline: float
    size_bytes: int
    work: Callable[[], None]


@final
class Auth:
    """The users of one member, and the tokens that it knows.

    Invariant: while any call waits for a token, a check is scheduled. All calls share one read at a time.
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
        when_up_to_date: Callable[[Read], None],
    ) -> None:
        self.store: Final = AuthStore(store, lambda: cluster.version)
        self.store.on_narrowed = self._narrowed
        self.when_narrowed: Final[list[Callable[[], None]]] = []
        """The checks of open calls. They run as soon as a client may have lost a permission."""
        self.has_old_peers: Callable[[], bool] = lambda: False
        self.tokens: Final[TokenProvider] = options.tokens or SimpleTokens(
            timers.time, options.token_ttl_seconds, has_old_peers=lambda: self.has_old_peers()
        )
        self.tokens.invalidate_all(self.store.revision)  # a restart forgets whose passwords have changed
        self.rescue_tokens: Final = SimpleTokens(timers.time, options.token_ttl_seconds)
        """They count only here, and only while the member's files are deleted."""
        self.applier: Final = AuthApplier(
            self.store,
            self.tokens,
            leases,
            revision=lambda: store.revision,
            index=lambda: store.applied.index,
            hash_password=hash_in_steps,
            log=log,
        )
        self.assigned_early: Final[OrderedDict[int, None]] = OrderedDict()
        """The indexes of the entries whose tokens are known before their turn (``logins.py``)."""
        self._random: Final = options.random
        self._position: Final = position
        self._timers: Final = timers
        self._log: Final = log
        self._when_up_to_date: Final = when_up_to_date
        self._is_reading = False
        self._last_read = 0
        self._confirmed_read = 0
        self._waiting: Final[list[_WaitingCall]] = []
        self._waiting_bytes = 0

    def reload(self) -> None:
        """Reload the users after a snapshot has replaced the store.

        The snapshot may replace entries that changed a password, deleted a user or disabled authentication.
        Each of them would have invalidated tokens, and increased the revision of users and roles.
        """
        revision = self.store.revision
        self.store.reload()
        if self.store.revision != revision:
            self.tokens.invalidate_all(self.store.revision)

    def _narrowed(self) -> None:
        for check in self.when_narrowed:
            call_back(self._log, check)

    def root(self) -> bytes:
        """Return the member's own identity (root), encoded; empty while auth is disabled."""
        return Identity(ROOT, self.store.revision).encode() if self.store.enabled else b""

    def new_token_prefix(self) -> str:
        return "".join(PREFIX_LETTERS[self._random(len(PREFIX_LETTERS))] for _ in range(PREFIX_LENGTH))

    def rescue_token(self, name: str) -> str:
        """Return a token that no other member accepts, as they would a signed one."""
        return self.rescue_tokens.assign(name, self.store.revision, self.new_token_prefix(), 1)

    def when_applied(self, index: int, work: Callable[[], None], request_bytes: int = 0) -> None:
        """Call ``work``, which keeps a request, once the token of the entry at ``index`` is known.

        It is also called once this member has confirmed that it is up to date, or after a timeout.

        If the waiting calls take too much memory, the one that has waited longest is called at once. Most
        real tokens are known after some milliseconds, so calls with invented ones cannot keep them out.
        """
        request_bytes += limits.WAITING_CALL_BYTES
        self._waiting_bytes += request_bytes
        while self._waiting and self._waiting_bytes > limits.MAX_UNFINISHED_BYTES:
            self._resume(self._waiting.pop(0))
        if not self._waiting:
            self._timers.call_later(_POLL_SECONDS, self._run_due)
        deadline = self._timers.time() + TOKEN_WAIT_SECONDS
        self._waiting.append(_WaitingCall(index, self._last_read + 1, deadline, request_bytes, work))

    def _run_due(self) -> None:
        now, applied, confirmed = self._timers.time(), self._position.applied_index, self._confirmed_read
        due, waiting = [], []
        for call in self._waiting:
            is_known = call.token_index <= applied or call.token_index in self.assigned_early
            if is_known or call.next_read <= confirmed or call.deadline <= now:
                due.append(call)
            else:
                waiting.append(call)
        self._waiting[:] = waiting
        if waiting:  # a long list is searched less often
            self._timers.call_later(_POLL_SECONDS * (1 + len(waiting) // 1000), self._run_due)
            self._begin_read()
        for call in due:
            self._resume(call)

    def _resume(self, call: _WaitingCall) -> None:
        self._waiting_bytes -= call.size_bytes
        call_back(self._log, call.work)

    def _begin_read(self) -> None:
        if self._position.leader and not self._is_reading:
            self._is_reading = True
            self._last_read += 1
            self._when_up_to_date(self._read_ended)

    def _read_ended(self, error: EtcdError | None) -> None:
        """Record the result. A failed read proves nothing, so the next check begins another one."""
        self._is_reading = False
        if error is None:
            self._confirmed_read = self._last_read
