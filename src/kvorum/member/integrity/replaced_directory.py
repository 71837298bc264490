"""What a member does while its directory is replaced (``storage/own_directory.py``).

It reports the problem ``directory``, and serves from its open files until it needs a new one. It
then waits instead of exiting, because its supervisor would restart it on the other files, and
a majority that did so would continue without its newest writes.

The open files need not be the ones that the operator wants: members that start before their volumes are
mounted found an empty cluster, with the same IDs. So the problem describes both sets of files, and its advice
prefers the open ones only if the path leads to no data.
"""

import asyncio
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from itertools import count
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple, final

from kvorum.api.ports import Ports
from kvorum.base.golang import human_bytes
from kvorum.config.settings import Config
from kvorum.member.integrity.deleted_files import DeletedFiles
from kvorum.member.integrity.waiting import Waiting
from kvorum.member.start.opening import Opening
from kvorum.net.sockets import ListenError
from kvorum.runtime.helpers import process
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import next_period
from kvorum.server.integrity import Cause
from kvorum.storage.mvcc.store import Store
from kvorum.storage.own_directory import Location, OwnDirectory, Replacement
from kvorum.telemetry.problem_kinds import BACK_UP_BOTH, DELETED_FILES, IF_OTHER_FILES_ARE_WANTED, KINDS
from kvorum.telemetry.problems import Problems
lazy from kvorum.member.migrate.describe_files import describe_store

_CHECK_SECONDS: Final = 1.0
_ACCESS_CHECKS: Final = 5
"""One in so many checks lists the folders. Lost access harms only the next start, or the next new file."""
_FIRST_REPORT_SECONDS: Final = 5.0
"""How long the first report of a serving member waits for the description of the other files."""
_MAX_READ_BYTES: Final = 256 * 1024 * 1024
"""A larger database is not read, because its copy and its index could take the member's memory."""
_READER: Final = "kvorum.member.migrate.describe_files"
_SEE_STATUS: Final = "kvorumutl status shows the revision and the number of keys"
_WAYS_BACK: Final = {
    Location.BELOW_MOUNT: "unmount the volume that covers them",
    Location.MOVED: "move away whatever is on the path, and move them back or restore the link to them",
    Location.UNMOUNTED: "mount their volume again",
    Location.UNKNOWN: "undo the mount or the move",
}
_AFTER_DELETION: Final = (
    "Either set of files may have writes that the other lacks, and the open ones are gone once the member"
    " stops. First back up both: save the open files with kvorumctl snapshot save --allow-stale, and copy"
    " the files that are now on the path to another disk. To continue with the member's open files, follow"
    f" the advice of the problem {DELETED_FILES}. {IF_OTHER_FILES_ARE_WANTED}"
)


class _OtherFiles(NamedTuple):
    """The database and the log that have replaced the member's own. A path is empty if there is none."""

    database: str
    wal: str
    database_bytes: int
    versions: tuple[tuple[int, int, int], ...]
    """The device, inode and time of each file, which show when they must be read again."""


def _find_other_files(directory: OwnDirectory, config: Config) -> _OtherFiles:
    """Return what is on the replaced paths. Raises OSError if that is unknown."""
    database, segments = [], []
    with suppress(FileNotFoundError):
        if not directory.is_in_place(config.snap_path):
            database = [config.database_path.stat()]
    with suppress(FileNotFoundError):
        if not directory.is_in_place(config.wal_path):
            segments = [path.stat() for path in sorted(config.wal_path.iterdir()) if path.suffix == ".wal"]
    return _OtherFiles(
        str(config.database_path) if database else "",
        str(config.wal_path) if segments else "",
        sum(stat.st_size for stat in database),
        tuple((stat.st_dev, stat.st_ino, stat.st_mtime_ns) for stat in (*database, *segments)),
    )


async def _describe(files: _OtherFiles, config: Config) -> str:
    """Return the end of a sentence that begins with the files."""
    size = f"have a database of {human_bytes(files.database_bytes)}"
    if not files.database:
        return "have a log, but no database of their own"
    if files.database_bytes > _MAX_READ_BYTES:
        return f"{size}, of which {_SEE_STATUS}"
    try:
        with TemporaryDirectory(prefix="kvorum-") as scratch:
            done = await process.run(_READER, [files.database, files.wal, str(config.member_path), scratch])
    except OSError:
        return f"{size}, of which {_SEE_STATUS}"
    if done.code:
        return f"{size} that the member cannot read; kvorumutl status says more"
    return f"have {done.first_line.decode()}"


def _advice(location: Location, *, has_other_files: bool) -> str:
    if location is Location.DELETED:
        return _AFTER_DELETION
    way_back = f"To continue with the member's open files, {_WAYS_BACK[location]}."
    if has_other_files:
        return f"{BACK_UP_BOTH} {way_back} {IF_OTHER_FILES_ARE_WANTED}"
    return f"{way_back} Do not restart it before that, because it would start without them."


@final
class _Reporter:
    """Reports a replacement with both sets of files. ``store`` is the member's, and may be closed."""

    def __init__(
        self, directory: OwnDirectory, config: Config, store: Store | None, problems: Problems
    ) -> None:
        self._directory: Final = directory
        self._config: Final = config
        self._store: Final = store
        self._problems: Final = problems
        self._files: _OtherFiles | None = None
        self._reading: asyncio.Task[str] | None = None

    def close(self) -> None:
        """Stop reading the other files, and forget them."""
        if self._reading is not None:
            self._reading.cancel()
        self._reading = None

    async def report(self, replacement: Replacement | None, wait_seconds: float = 0.0) -> None:
        """Report or clear the problem. If the other files are new, wait that long for their description."""
        if replacement is None:
            self.close()
            self._problems.clear("directory")
            return
        other = await self._describe_other_files(wait_seconds)
        cause = str(replacement)
        if self._store is not None:
            cause += f". The open files have {describe_store(self._store)}"
        cause += f". The files on the path {other}" if other else ". The path leads to no database or log"
        advice = _advice(replacement.location, has_other_files=bool(other))
        self._problems.report("directory", cause, KINDS["directory"]._replace(advice=advice))

    async def _describe_other_files(self, wait_seconds: float) -> str:
        try:
            files = await in_own_thread(
                lambda: _find_other_files(self._directory, self._config), "kvorum-directory", daemon=True
            )
        except (OSError, RuntimeError) as error:
            return f"cannot be read ({error})"
        if not files.versions:
            return ""
        if self._reading is None or (files != self._files and self._reading.done()):
            self._files, self._reading = files, asyncio.create_task(_describe(files, self._config))
            await asyncio.wait([self._reading], timeout=wait_seconds)
        return self._reading.result() if self._reading.done() else "are still being read"


@final
class DirectoryWatch:
    """Looks for a replacement, deleted files and lost access, from its creation until ``stop``."""

    def __init__(self, directory: OwnDirectory, config: Config, deleted: DeletedFiles) -> None:
        reporter = _Reporter(directory, config, deleted.node.store, deleted.node.problems)
        self._task: Final = asyncio.create_task(self._run(directory, deleted, reporter))

    def stop(self) -> None:
        self._task.cancel()

    async def _run(self, directory: OwnDirectory, deleted: DeletedFiles, reporter: _Reporter) -> None:
        integrity, lack = deleted.node.position.integrity, ""
        with closing(reporter):
            for checks in count(1):
                await next_period(_CHECK_SECONDS)
                with suppress(RuntimeError):  # the last result stays if no thread can start
                    at_access = bool(lack) or not checks % _ACCESS_CHECKS
                    look = partial(_look, directory, deleted, at_access=at_access)
                    replacement, missing, lack = await in_own_thread(look, "kvorum-directory", daemon=True)
                    deleted.node.problems.update("data-access", "" if replacement else lack)
                    integrity.update(Cause.REPLACED_DIRECTORY, holds=replacement is not None)
                    await deleted.handle(missing)  # first, because a report may take seconds
                    await reporter.report(replacement, _FIRST_REPORT_SECONDS)


def _look(
    directory: OwnDirectory, deleted: DeletedFiles, *, at_access: bool
) -> tuple[Replacement | None, list[str], str]:
    return directory.replacement(), deleted.find(), directory.lack_of_access() if at_access else ""


async def wait_until_back(directory: OwnDirectory, stopped: Opening) -> None:
    """Answer probes for a member that has stopped, until its paths lead to its own files again.

    The other members find it down meanwhile. It keeps the certificates of its last run, because
    ``--auto-tls`` would create new ones among the other files.
    """
    if directory.replacement() is None:
        return
    starting, report = stopped.starting, stopped.report
    store = None if report.node is None else report.node.store
    report.node = None
    async with AsyncExitStack() as stack:
        reporter = stack.enter_context(closing(_Reporter(directory, starting.config, store, report.problems)))
        await reporter.report(directory.replacement())
        ports = Ports(starting.config, starting.log, starting.ports.grpc.memory)
        stack.push_async_callback(ports.close)
        stopped.expiry.start()
        stack.callback(stopped.expiry.stop)
        try:
            ports.bind(starting.security.clients, starting.security.peers, starting.security.scrapers)
        except ListenError as error:
            starting.log.warn("cannot answer probes while the member waits", error=error)
        else:
            stack.enter_context(ports.refusing_peers())
            stack.callback(Waiting(ports, report, stopped.expiry).end)
            ports.serve_metrics()
        starting.log.warn("the member has stopped serving, and waits until its own directory is back")
        while (replacement := directory.replacement()) is not None:
            await reporter.report(replacement)
            await asyncio.sleep(_CHECK_SECONDS)
        await reporter.report(None)
