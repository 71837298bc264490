"""Reports the failures of those parts of a member that cannot reach its list of problems themselves.

Log outputs and the audit log write in other threads. Certificates and keys are loaded before the node exists.
Each of them keeps the cause of its last failure, and this module reads those once a second. It also
watches the free space of the member's disks, and the differences between the members' clocks, and it
lets the spool return its space.
"""

import asyncio
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final, final

from kvorum.features.audit.file import AuditFile
from kvorum.base.golang import human_bytes
from kvorum.base.limits import LOW_DISK_BYTES, LOW_DISK_SHARE
from kvorum.member.security import Security
from kvorum.member.tokens import Tokens
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import next_period
from kvorum.server.node import Node
from kvorum.telemetry.log_outputs import FdOutput, FileOutput, RotatingFileOutput
from kvorum.telemetry.logging import Logger, hex_id

_PERIOD_SECONDS: Final = 1.0
_RETRY_PERIODS: Final = 5
"""How often a failed log output is tried, also if no line needs it. ``ExpiryMonitor`` reloads TLS files."""
_DISK_SECONDS: Final = 5.0
_SPOOL_SECONDS: Final = 0.1
"""How often a spool that is in use looks at the disk, which writes can fill within a second."""


@final
class JobChecks:
    """The checks of one member, from their creation until ``stop``."""

    def __init__(
        self,
        node: Node,
        log: Logger,
        security: Security,
        tokens: Tokens,
        audit: AuditFile | None,
        *,
        serves_v2: bool,
        folders: Sequence[Path],
        clock_drifts: Callable[[], dict[int, float]],
    ) -> None:
        self._node: Final = node
        self._log: Final = log
        self._tokens: Final = tokens
        self._audit: Final = audit
        self._serves_v2: Final = serves_v2
        self._clock_drifts: Final = clock_drifts
        self._full_disks: list[str] = []
        self._spool_failure = ""
        ports = [tls for tls in (security.clients, security.peers) if tls is not None]
        self._contexts: Final = [tls.context for tls in ports]
        if security.peers is not None:
            self._contexts.append(security.to_peers.source())
        self._revoked: Final = [tls.revoked for tls in ports]
        self._outputs: Final = [
            one for one in log.outputs if isinstance(one, FdOutput | FileOutput | RotatingFileOutput)
        ]
        loop = asyncio.get_running_loop()
        jobs = self._run(), self._watch_disks(folders), self._shrink_spool()
        self._tasks: Final = [loop.create_task(job) for job in jobs]

    def stop(self) -> None:
        """End the checks."""
        for task in self._tasks:
            task.cancel()

    async def _run(self) -> None:
        sound: dict[str, list[str]] | None = None
        for period in count(1):
            await next_period(_PERIOD_SECONDS)
            if period % _RETRY_PERIODS == 0:
                self._retry_outputs()
            if (found := self._causes()) != sound:
                for kind, causes in found.items():
                    if causes:
                        self._node.problems.update(kind, "; ".join(dict.fromkeys(filter(None, causes))))
                sound = None if any(map(any, found.values())) else found

    async def _watch_disks(self, folders: Sequence[Path]) -> None:
        """Measure in a thread and in a task of its own, so that a disk that hangs delays nothing else."""
        while True:
            await next_period(_DISK_SECONDS)
            with suppress(OSError, RuntimeError):  # the last result stays if no thread can start, too
                self._full_disks = await in_own_thread(
                    partial(_lacks_of_space, folders), "kvorum-disks", daemon=True
                )

    async def _shrink_spool(self) -> None:
        spool = self._node.reader.spool
        while True:
            await next_period(_SPOOL_SECONDS if spool.file_bytes else _PERIOD_SECONDS)
            try:
                while spool.return_space():
                    await checkpoint(scheduler_of(self._node.timers).long, spool)
                self._spool_failure = ""
            except OSError as error:
                self._spool_failure = f"cannot shrink the temporary file: {error.strerror}"

    def _retry_outputs(self) -> None:
        if any(one.failure for one in self._outputs):
            self._log.warn("lost lines of the log", lost_total=sum(one.dropped for one in self._outputs))

    def _causes(self) -> dict[str, list[str]]:
        """Return for each kind one text per part that the member has. It is empty if the part works."""
        audits = [] if self._audit is None else [self._audit]
        files = [*self._outputs, *(audit.output for audit in audits)]
        v2_cause = "" if self._node.v2.is_complete else "no other member has sent its v2 tree yet"
        drifts = (
            f"the clock of member {hex_id(member_id)} differs from this member's by about {seconds:.0f} s"
            for member_id, seconds in self._clock_drifts().items()
        )
        return {
            "disk-space": self._full_disks,
            "response-space": [self._node.reader.spool.failure, self._spool_failure],
            "clock-drift": ["; ".join(drifts)],
            "audit-log": [audit.failure for audit in audits],
            "log-output": [one.failure for one in self._outputs],
            "log-rotation": [one.cleanup_failure for one in files if isinstance(one, RotatingFileOutput)],
            "tls-files": [source.failure for source in self._contexts],
            "revocation-list": [source.latest.problem for source in self._revoked],
            "jwt-keys": [self._tokens.failure],
            "v2-tree": [v2_cause] if self._serves_v2 else [],
        }


def _lacks_of_space(folders: Sequence[Path]) -> list[str]:
    """Return one text per folder, which is empty if its disk has enough free space. Raises OSError."""
    causes = []
    for folder in folders:
        usage = shutil.disk_usage(folder)
        least = min(LOW_DISK_BYTES, int(LOW_DISK_SHARE * usage.total))
        causes.append(f"less than {human_bytes(least)} is free for {folder}" if usage.free < least else "")
    return causes
