"""The failures that only polling finds: a disk that fills, and an output of the log that fails."""

import shutil
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from kvorum.base.golang import human_bytes
from kvorum.base.limits import LOW_DISK_BYTES, LOW_DISK_SHARE
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import next_period
from kvorum.telemetry.log_outputs import FdOutput, RotatingFileOutput
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems

_POLL_SECONDS: Final = 1.0
_RETRY_POLLS: Final = 5
"""How often a failed log output is tried, also if no line needs it."""
_DISK_SECONDS: Final = 5.0


async def poll_problems(problems: Problems, log: Logger) -> None:
    """Read the sources of ``Problems.poll``, with those of the log's outputs, until this is cancelled."""
    outputs = [one for one in log.outputs if isinstance(one, FdOutput | RotatingFileOutput)]
    for one in outputs:
        problems.poll("log-output", partial(getattr, one, "failure"))
        if isinstance(one, RotatingFileOutput):
            problems.poll("log-rotation", partial(getattr, one, "cleanup_failure"))
    for polls in count(1):
        await next_period(_POLL_SECONDS)
        if polls % _RETRY_POLLS == 0 and any(one.failure for one in outputs):
            log.warn("lost lines of the log", lost_total=sum(one.dropped for one in outputs))
        problems.update_polled()


async def watch_disks(problems: Problems, folders: Sequence[Path]) -> None:
    """Measure in a thread and in a task of its own, so that a disk that hangs delays nothing else."""
    while True:
        await next_period(_DISK_SECONDS)
        with suppress(OSError, RuntimeError):  # the last result stays if no thread can start, too
            cause = await in_own_thread(partial(_lack_of_space, folders), "kvorum-disks", daemon=True)
            problems.update("disk-space", cause)


def _lack_of_space(folders: Sequence[Path]) -> str:
    causes = []
    for folder in dict.fromkeys(folders):
        usage = shutil.disk_usage(folder)
        if usage.free < (least := min(LOW_DISK_BYTES, int(LOW_DISK_SHARE * usage.total))):
            causes.append(f"less than {human_bytes(least)} is free for {folder}")
    return "; ".join(causes)
