"""Explains why LMDB has crashed a process, after that process has ended.

The walk before a file is opened cannot prevent a later truncation, or a page that fails under the memory map.
LMDB then causes SIGBUS, SIGSEGV or SIGABRT. No Python code may run in a handler of these signals, because the
interrupted thread can hold any lock, so that the process would hang instead of ending. Another process
therefore walks the file: the parent of a child process or of an embedded member, and otherwise the
member's next start.
"""

import asyncio
import signal
from typing import Final

from kvorum.runtime.helpers.child import DATABASE_DAMAGED
from kvorum.runtime.helpers.process import ProcessResult
from kvorum.storage.mvcc.lmdb.walk import proven_damage

CRASHES: Final = (-signal.SIGBUS, -signal.SIGSEGV, -signal.SIGABRT)


async def explained(done: ProcessResult, path: str) -> ProcessResult:
    """Return the result of a child that has read a database. A crash counts as damage only with evidence."""
    if done.code in CRASHES and (damage := await asyncio.to_thread(proven_damage, path)):
        return done._replace(code=DATABASE_DAMAGED, error=str(damage))
    return done
