"""What a member does while its directory is replaced (``storage/own_directory.py``).

It reports the problem ``directory``, and serves from its open files until it needs a new one. With
self-repair it then waits instead of exiting, because its supervisor would restart it on the other files, and
a majority that did so would continue without its newest writes.
"""

import asyncio
from contextlib import AsyncExitStack, suppress
from typing import Final, final

from kvorum.member.ports import Ports
from kvorum.member.self_repair.waiting import Waiting
from kvorum.member.start.opening import Opening
from kvorum.net.sockets import ListenError
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import next_period
from kvorum.storage.own_directory import Location, OwnDirectory, Replacement
from kvorum.telemetry.problem_kinds import IF_OTHER_FILES_ARE_WANTED, KINDS
from kvorum.telemetry.problems import Problems

_CHECK_SECONDS: Final = 1.0
_REMEDIES: Final = {
    Location.BELOW_MOUNT: "The newer files are below the mount, so unmount the volume. To move them onto it"
    " afterwards, copy them while the member is stopped.",
    Location.MOVED: "Move the newer files back, or restore the link to them. To keep them at their new path,"
    " restart the member with that path in --data-dir or --wal-dir.",
    Location.UNMOUNTED: "Mount the volume with the newer files again.",
    Location.DELETED: "If no other member has the data, stop all clients that write, and copy the keys out"
    " with kvorumctl make-mirror while this one still serves. Once it has stopped, only its peers or a backup"
    " have the newer data.",
}


def _report(problems: Problems, replacement: Replacement | None) -> None:
    if replacement is None:
        problems.clear("directory")
        return
    kind = KINDS["directory"]
    if remedy := _REMEDIES.get(replacement.location):
        kind = kind._replace(advice=f"{remedy} {IF_OTHER_FILES_ARE_WANTED}")
    problems.report("directory", replacement, kind)


@final
class DirectoryWatch:
    """Keeps the problem of a running member current, from its creation until ``stop``."""

    def __init__(self, directory: OwnDirectory, problems: Problems) -> None:
        self._task: Final = asyncio.create_task(self._run(directory, problems))

    def stop(self) -> None:
        """End the checks."""
        self._task.cancel()

    async def _run(self, directory: OwnDirectory, problems: Problems) -> None:
        while True:
            await next_period(_CHECK_SECONDS)
            with suppress(RuntimeError):  # the last result stays if no thread can start
                _report(problems, await in_own_thread(directory.replacement, "kvorum-directory", daemon=True))


async def wait_until_back(directory: OwnDirectory, stopped: Opening) -> None:
    """Answer probes for a member that has stopped, until its paths lead to its own files again.

    The other members find it down meanwhile. It keeps the certificates of its last run, because
    ``--auto-tls`` would create new ones among the other files.
    """
    if directory.replacement() is None:
        return
    starting, report = stopped.starting, stopped.report
    report.node = None
    async with AsyncExitStack() as stack:
        ports = Ports(starting.config, starting.log, starting.ports.grpc.memory)
        stack.push_async_callback(ports.close)
        stopped.expiry.start()
        stack.callback(stopped.expiry.stop)
        try:
            ports.bind(starting.security)
        except ListenError as error:
            starting.log.warn("cannot answer probes while the member waits", error=error)
        else:
            stack.enter_context(ports.refusing_peers())
            stack.callback(Waiting(ports, report, stopped.expiry).end)
            ports.serve_metrics()
        starting.log.warn("the member has stopped serving, and waits until its own directory is back")
        while (replacement := directory.replacement()) is not None:
            _report(report.problems, replacement)
            await asyncio.sleep(_CHECK_SECONDS)
        _report(report.problems, None)
