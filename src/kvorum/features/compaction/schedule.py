"""Automatic compaction: the leader removes old revisions, by their age or by their number.

``--auto-compaction-mode`` selects the meaning of ``--auto-compaction-retention``:

- ``periodic``: how long history is kept. The first compaction happens after that time. Further ones follow at
  the same interval, but at least once an hour.
- ``revision``: how many revisions are kept. Compactions happen every five minutes.

Source: etcd ``server/etcdserver/api/v3compactor``.
"""

from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.base.duration import HOUR, Duration
from kvorum.features.compaction.problems import KINDS
from kvorum.proto.rpc_pb2 import CompactionRequest
from kvorum.runtime.timers import Timers
from kvorum.server.position import MemberPosition
from kvorum.server.proposals import ProposeAsLeader
from kvorum.state import request_numbers
from kvorum.state.apply.applier import Result
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems

_CHECKS_IN_INTERVAL: Final = 10
"""How often revisions are recorded between two periodic compactions."""


@final
class Periodic:
    """Keeps the history of the last ``period``."""

    name = "periodic"

    def __init__(self, period: Duration, current: int, now: float) -> None:
        self._interval_seconds: Final = min(period.seconds, HOUR.seconds)
        self.seconds = self._interval_seconds / _CHECKS_IN_INTERVAL
        self.fields: Mapping[str, object] = {"compact-period": period}
        self._revisions: Final = deque([current], round(period.seconds / self.seconds) + 1)
        """The current revisions at the last calls. The first one is as old as the period."""
        self._due = now + period.seconds

    def choose(self, current: int, now: float) -> int:
        """Return the revision that was current one period ago."""
        oldest = self._revisions[0]
        self._revisions.append(current)
        return oldest if now >= self._due else 0

    def compacted(self, now: float) -> None:
        self._due = now + self._interval_seconds


@final
class ByRevision:
    """Keeps the last ``count`` revisions."""

    name = "revision"
    seconds = 300.0

    def __init__(self, count: int) -> None:
        self._count: Final = count
        self.fields: Mapping[str, object] = {"revision-compaction-retention": count}

    def choose(self, current: int, now: float) -> int:
        return max(0, current - self._count)

    def compacted(self, now: float) -> None:
        """Do nothing: the next compaction depends on the revision only."""


@final
class AutoCompaction:
    """Compacts the store by a rule while this member leads.

    The other members apply the rule as well, so that a new leader can continue at once. The rule's ``choose``
    is called once in its ``seconds``, and returns the revision to compact at, or 0 if nothing is due.
    """

    def __init__(
        self,
        position: MemberPosition,
        revision: Callable[[], int],
        propose_as_leader: ProposeAsLeader,
        rule: Periodic | ByRevision,
        timers: Timers,
        log: Logger,
        problems: Problems,
    ) -> None:
        self._position: Final = position
        self._revision: Final = revision
        self._propose_as_leader: Final = propose_as_leader
        self._rule: Final = rule
        self._timers: Final = timers
        self._log: Final = log
        problems.add_kinds(KINDS)
        self._problems: Final = problems
        self._last = 0
        """The revision of the last compaction."""
        self._is_compacting = self._stopped = False

    def start(self) -> None:
        """Wait for the rule's time, and check whether a compaction is due. Repeat this until ``stop``."""
        self._timers.call_later(self._rule.seconds, self._check)

    def stop(self) -> None:
        self._stopped = True

    def _check(self) -> None:
        if self._stopped:
            return
        self.start()
        now = self._timers.time()
        revision = self._rule.choose(self._revision(), now)
        if not self._position.is_leader:
            self._problems.clear("auto-compaction")  # the new leader compacts
        if not revision or revision == self._last or self._is_compacting or not self._position.is_leader:
            return
        fields = {"revision": revision, **self._rule.fields}
        self._log.info(f"starting auto {self._rule.name} compaction", fields)
        self._is_compacting = True
        body = CompactionRequest(revision=revision).SerializeToString()
        done = partial(self._finish, revision, now, fields)
        self._propose_as_leader([(request_numbers.COMPACTION, body, done)])

    def _finish(self, revision: int, began: float, fields: Mapping[str, object], result: Result) -> None:
        self._is_compacting = False
        now = self._timers.time()
        if result.error is None or isinstance(result.error, errors.ERR_COMPACTED):
            self._last = revision
            self._rule.compacted(now)
            self._problems.clear("auto-compaction")
            took = {"took": Duration.from_seconds(now - began)}
            self._log.info(f"completed auto {self._rule.name} compaction", {**fields, **took})
        elif not self._stopped:
            more = {"retry-interval": Duration.from_seconds(self._rule.seconds), "error": result.error}
            self._log.warn(f"failed auto {self._rule.name} compaction", {**fields, **more})
            self._problems.report("auto-compaction", result.error)
