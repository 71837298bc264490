"""Sends the database as a snapshot to a member or client, and receives a snapshot from the leader.

Sending: the database is committed, and another process reads it. For a client or a member of etcd, that
process writes an unnamed bbolt file (``storage/snapshot/export_bbolt.py``), so that a crash leaves nothing
behind. For a member that reads the direct form, it streams the records (``export_records.py``). The copy may
be slightly newer than requested. The message therefore carries the index, term and configuration of the copy.
It also carries the v2 tree. A receiver without the v2 API gets only the part that lists the members. A
client's backup of a small database needs no process (``small_backup.py``).

Receiving: another process checks the data and writes a database. It gets bbolt as a complete file
(``storage/snapshot/import_bbolt.py``), and the direct form as it arrives (``import_records.py``). A thread
then builds the index, the leases and the v2 tree. Only then does Raft get the message, so installing the
database takes only a moment (``storage/mvcc/maintenance/install.py``).
``storage/snapshot/pending_install.py`` describes what a crash leaves behind.

Source: etcd ``server/etcdserver/snapshot_merge.go``, ``api/snap/db.go``, ``server.go`` (applySnapshot).
"""

import asyncio
import os
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from io import FileIO
from pathlib import Path
from typing import BinaryIO, Final, final

from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.raft.types import Message, Snapshot, SnapshotMetadata
from kvorum.runtime import failpoint
from kvorum.runtime.helpers import process
from kvorum.runtime.helpers.child import DATABASE_DAMAGED, DATABASE_REPLACED, STANDARD_INPUT
from kvorum.runtime.system.disk_space import disk_space
from kvorum.runtime.system.file_sync import sync_path
from kvorum.server.checks.table_check import check_tables
from kvorum.server.crashes import explained
from kvorum.server.snapshots.local import LoadedState
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.errors import BackendError, fault_in
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.mvcc.maintenance.install import PreparedStore, prepare
from kvorum.storage.mvcc.store import Store
from kvorum.storage.own_directory import check_not_replaced, is_replaced
from kvorum.storage.snapshot.pending_install import TEMPORARY_PREFIX, received_path
from kvorum.storage.snapshot.room import room_for_copy
from kvorum.storage.snapshot.snap_file import encode_snap_file
from kvorum.storage.v2.store import LoadedTree
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics, histogram
lazy from kvorum.server.snapshots import small_backup
lazy from kvorum.storage.snapshot.export_bbolt import ExportResult

MAX_OUTGOING_SNAPSHOTS: Final = 8
"""Snapshots being sent to members at once, and also those being downloaded by clients. Each needs a file as
large as the database, or prevents the reuse of its free pages (etcd: no bound)."""
SNAPSHOT_RELEASE_DELAY_SECONDS: Final = 30.0
"""How long the log is kept after a snapshot was sent to a member, so that the member can catch up from there
(etcd ``etcdserver/server.go``: ``releaseDelayAfterSnapshot``)."""
SNAPSHOT_READ_AHEAD_BYTES: Final = 4 * 1024 * 1024
SNAPSHOT_WRITE_BYTES: Final = 1024 * 1024
MAX_PREPARED_SNAPSHOTS: Final = 2
"""Received databases that wait for Raft to accept them, each with its keys in memory. The leader sends one; a
former leader may have sent another."""
PREPARED_SNAPSHOT_CHECK_SECONDS: Final = 10.0


_POLL_SECONDS: Final = 0.01
_POLLS: Final = 6000
"""How often to check whether the store can be committed; together one minute."""
_MORE_BYTES_PER_RECORD: Final = 12
"""How much larger a record is in bbolt than in LMDB. For the smallest records, that is a third."""
_FOLDERS_ABOVE: Final = 3
"""The folders above ``snap`` that may be on its disk: ``member``, the data directory, and its parent."""
_READER_ATTEMPTS: Final = 4
"""Two defragmentations and a leader's snapshot may replace the database while a program starts to read it."""


class TransferError(ValueError):
    """A snapshot cannot be sent or received; the message has one line."""


async def commit_applied(store: Store) -> None:
    """Commit everything applied so far, so that another process can read it.

    Raises:
        TransferError: a log entry is partly applied, and that takes too long.
        BackendError: the database failed.
    """
    for _ in range(_POLLS):
        if not store.must_wait():
            if store.dirty:
                store.commit()
            return
        await asyncio.sleep(_POLL_SECONDS)
    raise TransferError("a log entry with very many keys is being applied")


async def _committed(store: Store) -> list[str]:
    """Commit everything applied so far. Returns the arguments by which a program finds the database."""
    await commit_applied(store)
    backend = store.backend
    return [backend.path, *map(str, (backend.map_bytes, *FileIdentity.of(backend.path)))]


@contextmanager
def _reader_attempts(store: Store) -> Iterator[Iterator[None]]:
    """Give an iterator over the attempts to start a reader. After the first, defragmentations wait."""
    restarted, reader = store.backend.restarted_readers, object()

    def attempts() -> Iterator[None]:
        for _ in range(_READER_ATTEMPTS):
            yield
            restarted.add(reader)

    try:
        yield attempts()
    finally:
        restarted.discard(reader)


async def _run_reader(
    store: Store, module: str, arguments: Sequence[str], files: Sequence[int] = ()
) -> process.ProcessResult:
    """Run a program that reads everything applied so far. Run it again if the database is replaced first.

    After its ``arguments``, the program gets the database's path, map size and identity, and then ``files``.
    """
    with _reader_attempts(store) as attempts:
        for _ in attempts:
            done = await process.run(module, [*arguments, *await _committed(store), *map(str, files)], files)
            if done.code != DATABASE_REPLACED:
                break
    return await _unless_damaged(store, done)


async def _run_reader_of_deleted(
    store: Store, module: str, arguments: Sequence[str], files: Sequence[int]
) -> process.ProcessResult:
    """Do the same for a database that may have no name, and so no lock file that the program could share.

    The program inherits the open file. A read transaction of this process keeps the pages of the current
    commit, and of all later ones, from reuse.
    """
    await commit_applied(store)
    backend = store.backend
    with backend.snapshot() as kept, open(os.dup(backend.handle), "rb") as file:  # noqa: ASYNC230 - it is open
        database = [f"/dev/fd/{file.fileno()}", str(backend.map_bytes), "0", "0"]
        done = await process.run(module, [*arguments, *database, *map(str, files)], [*files, file.fileno()])
        if kept not in backend.snapshots:
            raise OSError("cannot export the database, because it has grown or was replaced: try again")
        return await explained(done, database[0])


async def _unless_damaged(store: Store, done: process.ProcessResult) -> process.ProcessResult:
    """Return the result of a program. Report and raise the damage that it has found in the database."""
    check_not_replaced(store.backend.path)  # the program may have read another database
    done = await explained(done, store.backend.path)
    if done.code == DATABASE_DAMAGED:
        raise store.backend.file.damaged(fault_in(done.error))
    return done


@final
class ExportedSnapshot:
    """A snapshot to send: Raft's part, and the database. Always call ``close``.

    ``pieces`` returns the database in pieces. ``size`` is their size, which for the direct form is only an
    estimate. ``release`` frees the file or the process from which they come.
    """

    def __init__(
        self,
        exported: ExportResult,
        v2: bytes,
        pieces: Callable[[], AsyncIterator[bytes]],
        release: Callable[[], object],
        *,
        is_direct: bool = False,
    ) -> None:
        position = exported.position
        metadata = SnapshotMetadata(position.conf_state, position.index, position.term)
        self.snapshot: Final = Snapshot(v2, metadata)
        self.size: Final = exported.size
        self.is_direct: Final = is_direct
        self.pieces: Final = pieces
        self._closed: Final = [release]

    def when_closed(self, callback: Callable[[], None]) -> None:
        self._closed.append(callback)

    def close(self) -> None:
        """Free the snapshot; later calls do nothing."""
        while self._closed:
            self._closed.pop()()


async def _pieces_of_file(handle: int, size: int) -> AsyncIterator[bytes]:
    ahead = 0
    for at in range(0, size, limits.SNAPSHOT_PIECE_BYTES):
        if at >= ahead:
            ahead = at + SNAPSHOT_READ_AHEAD_BYTES
            if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
                os.posix_fadvise(handle, ahead, SNAPSHOT_READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)
        yield os.pread(handle, min(limits.SNAPSHOT_PIECE_BYTES, size - at), at)


async def _pieces_of_process(store: Store, child: process.ChildProcess) -> AsyncIterator[bytes]:
    while piece := await child.stdout.read(limits.SNAPSHOT_PIECE_BYTES):
        yield piece
    _check_export(await _unless_damaged(store, await process.result_of(child)))


def _check_export(done: process.ProcessResult) -> None:
    if done.code:
        raise OSError(f"cannot export the database: {done.error}")


def _check_contents(exported: ExportResult, v2: bytes, revision: int, index: int) -> None:
    """Refuse an export that lacks a part of what the store had at this revision and log index."""
    if len(v2) != exported.v2_bytes:
        raise OSError("cannot export the database: the output of the process is incomplete")
    if exported.revision < revision or exported.index < index:
        raise OSError(
            f"cannot export the database: the copy has revision {exported.revision} and log index"
            f" {exported.index}, but the member had already applied revision {revision} and index {index},"
            " so its database file is damaged or was replaced"
        )


def _unnamed_file(directory: str, size: int, room: ExitStack) -> BinaryIO:
    """Create a file without a name. Where that is not supported, it is deleted right after its creation."""
    with ExitStack() as reserved:
        reserved.enter_context(room_for_copy(directory, size))
        file = tempfile.TemporaryFile(dir=directory, prefix=TEMPORARY_PREFIX)  # noqa: SIM115
        room.push(reserved.pop_all())
    return file


def _close_in_thread(file: BinaryIO) -> None:
    """Close an unnamed file. The system takes up to a second to free a gigabyte."""

    def close() -> None:
        with suppress(OSError):  # the rest of a write that has failed
            file.close()

    asyncio.get_running_loop().run_in_executor(None, close)


@final
class _Receivers:
    """One kind of receiver of snapshots: members or clients. Each kind has one export at a time."""

    def __init__(self) -> None:
        self.export_lock: Final = asyncio.Lock()
        self.outgoing = 0


@final
class SnapshotSource:
    """Exports snapshots of the store.

    Members and clients have separate limits, so that downloads never keep a member from catching up.
    ``directory`` gets the files, and needs space for another copy of the database.
    """

    def __init__(self, store: Store, directory: str) -> None:
        self._store: Final = store
        self._directory: Final = directory
        self._members: Final = _Receivers()
        self._clients: Final = _Receivers()
        self._seconds: Final = histogram("etcd_disk_backend_snapshot_duration_seconds")
        self.refusal = ""
        """Why each export fails with an OSError, or "". The scrubber sets it if the data is wrong."""
        self.deleted_files: Callable[[], Sequence[str]] = tuple
        """Returns the member's open files that were deleted. An export must then work without their paths."""
        self._preparing = 0
        self._held_until = 0.0
        self._ending: Final[dict[asyncio.Task[None], None]] = {}

    def bind(self, metrics: Metrics) -> None:
        metrics.bind("etcd_disk_backend_snapshot_duration_seconds", self._seconds)

    def in_flight(self) -> bool:
        """Return whether a member is receiving a snapshot, or received one recently and may still lag."""
        if self._preparing or self._members.outgoing:
            return True
        return asyncio.get_running_loop().time() < self._held_until

    @contextmanager
    def keeping_log(self) -> Iterator[None]:
        """Count a snapshot as in flight, although it has not been opened yet."""
        self._preparing += 1
        try:
            yield
        finally:
            self._preparing -= 1

    @property
    def is_full(self) -> bool:
        return self._clients.outgoing >= MAX_OUTGOING_SNAPSHOTS

    async def open_for_member(self, *, v2_keys: bool = True, direct: bool = False) -> ExportedSnapshot:
        """Export a snapshot with the v2 tree, for a member that will also need the log after it.

        Without ``v2_keys``, the tree has only the cluster's members. With ``direct``, the database has the
        direct form, and not that of bbolt.

        Raises: as ``open``.
        """
        export = self._export_records if direct else self._export_to_file
        snapshot = await self._open(self._members, partial(export, "json" if v2_keys else "members"))
        snapshot.when_closed(self._member_served)
        return snapshot

    def _member_served(self) -> None:
        self._held_until = asyncio.get_running_loop().time() + SNAPSHOT_RELEASE_DELAY_SECONDS

    async def open(self) -> ExportedSnapshot:
        """Export a snapshot of everything applied so far, or of a slightly later state.

        It is for a client, which gets only the database. So the v2 keys are in that file.

        Raises:
            OSError: the disk or the export process failed, or there is no space for a copy.
            TransferError: too many snapshots are being sent.
            BackendError: the database failed.
        """
        return await self._open(self._clients, self._export_backup)

    async def open_with_v2(self) -> ExportedSnapshot:
        """Do the same as ``open``, but with the v2 tree beside the file."""
        return await self._open(self._clients, partial(self._export_to_file, "json"))

    async def _open(
        self, receivers: _Receivers, export: Callable[[], Awaitable[ExportedSnapshot]]
    ) -> ExportedSnapshot:
        if self.refusal:
            raise OSError(self.refusal)
        if receivers.outgoing >= MAX_OUTGOING_SNAPSHOTS:
            raise TransferError("too many snapshots are being sent")
        receivers.outgoing += 1
        started = asyncio.get_running_loop().time()
        try:
            async with receivers.export_lock:
                snapshot = await export()
        except BaseException:
            receivers.outgoing -= 1
            raise
        snapshot.when_closed(lambda: self._sent(receivers, started))
        return snapshot

    def _export_bytes(self) -> int:
        backend = self._store.backend
        return backend.size_in_use + _MORE_BYTES_PER_RECORD * backend.count_records()

    def _new_file(self, room: ExitStack) -> BinaryIO:
        """Create the file for an export, and reserve its space in ``room``. Raises OSError.

        After a deletion, the nearest directory that is left will do, or else the temporary directory.
        """
        if not self.deleted_files():
            return _unnamed_file(self._directory, self._export_bytes(), room)
        for directory in (self._directory, *Path(self._directory).absolute().parents[:_FOLDERS_ABOVE]):
            with suppress(OSError):
                return _unnamed_file(str(directory), self._export_bytes(), room)
        return _unnamed_file(tempfile.gettempdir(), self._export_bytes(), room)

    async def _export_backup(self) -> ExportedSnapshot:
        async def export(file: BinaryIO) -> tuple[ExportResult, bytes]:
            applied = self._store.revision, self._store.applied.index
            await commit_applied(self._store)
            exported = await small_backup.export_in_member(self._store.backend, file)
            _check_contents(exported, b"", *applied)
            return exported, b""

        if self._store.backend.size_in_use <= small_backup.SMALL_DATABASE_BYTES and not self.deleted_files():
            with suppress(small_backup.NeedsProcessError):
                return await self._to_file(export)
        return await self._export_to_file("none")

    async def _export_to_file(self, v2_form: str) -> ExportedSnapshot:
        return await self._to_file(partial(self._export, v2_form))

    async def _to_file(
        self, export: Callable[[BinaryIO], Awaitable[tuple[ExportResult, bytes]]]
    ) -> ExportedSnapshot:
        with ExitStack() as room:
            file = self._new_file(room)
            try:
                exported, v2 = await export(file)
            except Exception, asyncio.CancelledError:
                _close_in_thread(file)
                raise
        pieces = partial(_pieces_of_file, file.fileno(), exported.size)
        return ExportedSnapshot(exported, v2, pieces, partial(_close_in_thread, file))

    async def _export_records(self, v2_form: str) -> ExportedSnapshot:
        module = "kvorum.storage.snapshot.export_records"
        applied = self._store.revision, self._store.applied.index
        async with AsyncExitStack() as running:
            with _reader_attempts(self._store) as attempts:
                for _ in attempts:
                    await running.aclose()  # the attempt before gives up its turn
                    starting = process.start(module, [v2_form, *await _committed(self._store)], ())
                    child = await running.enter_async_context(starting)
                    if (line := await child.stdout.readline()) or await child.wait() != DATABASE_REPLACED:
                        break
            if not line:
                _check_export(await _unless_damaged(self._store, await process.result_of(child)))
            exported = ExportResult.from_line(line)
            v2 = await process.read_up_to(child.stdout, exported.v2_bytes)
            _check_contents(exported, v2, *applied)
            end = partial(self._end_export, running.pop_all())
        return ExportedSnapshot(
            exported, v2, partial(_pieces_of_process, self._store, child), end, is_direct=True
        )

    def _end_export(self, running: AsyncExitStack) -> None:
        task = asyncio.get_running_loop().create_task(running.aclose())
        self._ending[task] = None
        task.add_done_callback(self._ending.pop)

    def _sent(self, receivers: _Receivers, started: float) -> None:
        receivers.outgoing -= 1
        self._seconds.observe(asyncio.get_running_loop().time() - started)

    async def v2_tree(self) -> tuple[int, bytes]:
        """Return a log index, and the records of the v2 tree at that index. Raises: as ``open``."""
        if self.refusal:
            raise OSError(self.refusal)
        async with self._members.export_lock:
            exported, v2 = await self._export("records")
        return exported.position.index, v2

    async def _export(self, v2_form: str, file: BinaryIO | None = None) -> tuple[ExportResult, bytes]:
        """Write the database to a file, if there is one. Returns the v2 tree (``export_bbolt.v2_tree``)."""
        files = [] if file is None else [file.fileno()]
        applied = self._store.revision, self._store.applied.index
        run = _run_reader_of_deleted if self.deleted_files() else _run_reader
        done = await run(self._store, "kvorum.storage.snapshot.export_bbolt", [v2_form], files)
        _check_export(done)
        exported, v2 = ExportResult.from_line(done.first_line), done.rest
        _check_contents(exported, v2, *applied)
        return exported, v2


@final
class SnapshotSink:
    """Receives databases from other members, and installs them in place of the store's database.

    Args:
        directory: the snap directory.
        open_aside: opens another database with the store's options; called in a thread.
        minimum_ttl: shorter TTLs of leases are raised to this, in seconds.
    """

    def __init__(
        self,
        store: Store,
        directory: str,
        open_aside: Callable[[str], Store],
        log: Logger,
        *,
        minimum_ttl: int,
    ) -> None:
        self._store: Final = store
        self._directory: Final = directory
        self._open_aside: Final = open_aside
        self._minimum_ttl: Final = minimum_ttl
        self._log: Final = log
        self._thread: Final = ThreadPoolExecutor(1, "kvorum-transfer")
        self._turn: Final = asyncio.Lock()
        self._receiving: Final[set[int]] = set()
        self._prepared: Final[dict[int, _ReceivedStore]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False
        self._save_seconds: Final = histogram("etcd_snap_db_save_total_duration_seconds")
        self._sync_seconds: Final = histogram("etcd_snap_db_fsync_duration_seconds")

    def bind(self, metrics: Metrics) -> None:
        """Connect the metrics to their sources. Saving a database includes checking and preparing it."""
        metrics.bind("etcd_snap_db_save_total_duration_seconds", self._save_seconds)
        metrics.bind("etcd_snap_db_fsync_duration_seconds", self._sync_seconds)

    async def receive(
        self, message: Message, pieces: AsyncIterator[bytes], *, keep_v2: bool = False, direct: bool = False
    ) -> bool:
        """Store, check and prepare the database that comes with a MsgSnap, so that it can be installed.

        With ``keep_v2`` it gets the v2 tree of the store, unless that of the message is newer: the sender has
        no complete one. With ``direct`` it has the direct form, and not that of bbolt.

        Returns False if a database of the same index is ready already; then the new data is read and
        discarded.

        Raises:
            TransferError: the database is invalid, or one of the same index is being received, or too many
                wait to be installed.
            OSError: the disk failed, or the data was incomplete. After an error, no files remain.
        """
        index = message.snapshot.metadata.index
        self._drop_stale()
        if index in self._receiving:
            raise TransferError(f"a snapshot at index {index} is being received already")
        if index in self._prepared:
            async for _ in pieces:
                pass
            return False
        if len(self._prepared) + len(self._receiving) >= MAX_PREPARED_SNAPSHOTS:
            raise TransferError("too many received snapshots wait to be installed")
        self._receiving.add(index)
        started = asyncio.get_running_loop().time()
        try:
            self._prepared[index] = await self._receive(message.snapshot, pieces, keep_v2, direct)
        finally:
            self._receiving.discard(index)
        self._save_seconds.observe(asyncio.get_running_loop().time() - started)
        if self._timer is not None:
            self._timer.cancel()
        self._schedule_cleanup()
        return True

    def has(self, index: int) -> bool:
        return index in self._prepared

    def discard(self, index: int) -> None:
        prepared = self._prepared.pop(index, None)
        if prepared is not None:
            asyncio.get_running_loop().run_in_executor(self._thread, self._remove, prepared)

    def install(self, index: int) -> LoadedState:
        """Replace the store's contents by the database received for the snapshot at ``index``.

        Returns the leases and the v2 tree of that database. The caller exchanges them for the old ones in
        this turn of the event loop. They are removed afterwards.

        Raises:
            BackendError: the disk failed, or there is no such database.
        """
        received = self._prepared.pop(index, None)
        if received is None:
            # Databases are prepared before Raft gets the message, so this is a duplicate or unknown snapshot.
            raise BackendError(f"no database was received for the snapshot at index {index}")
        self._store.install(received.database)
        loop = asyncio.get_running_loop()
        loop.run_in_executor(self._thread, received.database.dispose)
        loop.call_soon(self._clear, received.loaded)
        self._drop_stale()
        return received.loaded

    def _clear(self, loaded: LoadedState) -> None:
        if not self._closed:
            asyncio.get_running_loop().run_in_executor(self._thread, loaded.clear_gradually)

    def _schedule_cleanup(self) -> None:
        """Schedule a check for databases that Raft did not need; it may ignore a snapshot."""
        if self._prepared and not self._closed:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(PREPARED_SNAPSHOT_CHECK_SECONDS, self._clean_up)

    def _clean_up(self) -> None:
        self._drop_stale()
        self._schedule_cleanup()

    def _drop_stale(self) -> None:
        for index in [index for index in self._prepared if index <= self._store.applied.index]:
            self.discard(index)

    def _remove(self, received: _ReceivedStore) -> None:
        received.database.dispose()
        received.loaded.clear_gradually()
        _remove(received.database.path, lock_path(received.database.path))

    def close(self) -> None:
        """Release all resources. The next start deletes databases that were not installed."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        for prepared in self._prepared.values():
            prepared.database.store.backend.abandon()
        self._prepared.clear()
        self._thread.shutdown(wait=False, cancel_futures=True)

    # --- one snapshot ---------------------------------------------------------------------------------------

    async def _receive(
        self, snapshot: Snapshot, pieces: AsyncIterator[bytes], keep_v2: bool, direct: bool
    ) -> _ReceivedStore:
        await self._in_thread(check_not_replaced, self._directory)
        directory = await self._in_thread(tempfile.mkdtemp, "", TEMPORARY_PREFIX, self._directory)
        source, message, target = (os.path.join(directory, name) for name in ("db", "message", "lmdb"))
        path = received_path(self._directory, snapshot.metadata.index)
        module = "kvorum.storage.snapshot." + ("import_records" if direct else "import_bbolt")
        # A process that keeps the v2 tree may have to begin again, so it needs the data in a file.
        is_streamed = direct and not keep_v2
        try:
            await self._in_thread(lambda: Path(message).write_bytes(encode_snap_file(snapshot)))
            if is_streamed:
                done = await process.run(module, [STANDARD_INPUT, target, message], (), _gathered(pieces))
                await self._check_import(done, source)
            else:
                size = await self._write(source, pieces)
                self._log.info("saved database snapshot to disk", path=source, bytes=size)
            async with self._turn:
                if not is_streamed:
                    run = partial(_run_reader, self._store) if keep_v2 else process.run
                    await self._check_import(await run(module, [source, target, message]), source)
                await self._in_thread(_rename, target, path)
                return await self._in_thread(self._open, path)
        except BaseException as error:
            await self._in_thread(_remove, path, lock_path(path))
            if isinstance(error, BackendError):
                raise TransferError(str(error)) from error
            raise
        finally:
            await self._in_thread(_remove_directory, directory, source, message, target)

    def _open(self, path: str) -> _ReceivedStore:
        """Open a received database and load everything that the member keeps in memory; runs in a thread.

        Raises BackendError.
        """
        loaded: list[LoadedState] = []

        def open_checked(name: str) -> Store:
            store = self._open_aside(name)
            loaded.append(_load_state(store, self._minimum_ttl))
            return store

        check_not_replaced(path)
        database = prepare(open_checked, path)
        return _ReceivedStore(database, loaded[0])

    async def _write(self, path: str, pieces: AsyncIterator[bytes]) -> int:
        total = 0
        with await self._in_thread(FileIO, path, "w") as file:
            async for piece in _gathered(pieces):
                await self._in_thread(_write_all, file, piece)
                total += len(piece)
        return total

    async def _check_import(self, done: process.ProcessResult, source: str) -> None:
        if done.code:
            raise TransferError(f"{await self._in_thread(_why_not_converted, source)}: {done.error}")
        records, seconds = done.first_line.split()
        left_out = done.rest.decode().splitlines()
        self._sync_seconds.observe(float(seconds))
        self._log.info("imported a database snapshot", records=int(records))
        if left_out:
            self._log.warn("ignored unknown buckets of a database snapshot", buckets=left_out)

    async def _in_thread[T](self, work: Callable[..., T], *arguments: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments)


@final
@dataclass(frozen=True, slots=True)
class _ReceivedStore:
    database: PreparedStore
    loaded: LoadedState


def _load_state(store: Store, minimum_ttl: int) -> LoadedState:
    """Return the leases and the v2 tree of a store after reading all its tables; runs in a thread.

    Once a snapshot is installed, the log begins after it. An unreadable record would then stop this member at
    every start, so everything is read before Raft gets the snapshot.

    Raises:
        BackendError: a table has an unreadable record. The store is closed then.
    """
    try:
        leases = check_tables(store, minimum_ttl)
        tree = _load_tree(store)
    except BackendError:
        store.backend.abandon()
        raise
    leases.reattach(*store.take_leases())
    return LoadedState(leases, tree)


def _load_tree(store: Store) -> LoadedTree:
    """Return the v2 tree of a store. Raises BackendError."""
    try:
        tree = LoadedTree(store)
    except (AssertionError, ValueError) as error:
        raise BackendError(f"the database {store.backend.path} has an invalid v2 tree: {error}") from error
    if store.backend.pending:  # the snapshot had no tree, so an empty one was made
        store.backend.commit()
    return tree


async def _gathered(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    waiting: list[bytes] = []
    size = 0
    async for piece in pieces:
        waiting.append(piece)
        size += len(piece)
        if size >= SNAPSHOT_WRITE_BYTES:
            yield b"".join(waiting)
            waiting, size = [], 0
    yield b"".join(waiting)


def _write_all(file: FileIO, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[file.write(view) :]


def _rename(source: str, target: str) -> None:
    if failpoint.enabled:
        failpoint.hit("received_before_rename")
    os.rename(source, target)
    if failpoint.enabled:
        failpoint.hit("received_after_rename")
        if failpoint.status("snapDBRenameBeforeDirSync"):
            link = os.path.splitext(target)[0] + ".db"  # etcd's tests wait for a file with this name
            os.symlink(os.path.basename(target), link)
            try:
                failpoint.hit("snapDBRenameBeforeDirSync")
            finally:
                _remove(link)
        failpoint.hit_or_fail("snapDBDirSyncError")
    sync_path(os.path.dirname(target))


def _remove(*paths: str) -> None:
    for path in paths:
        if not is_replaced(path):  # otherwise the next start removes the member's own file
            Path(path).unlink(missing_ok=True)


def _why_not_converted(source: str) -> str:
    """Return why received data could not be converted. LMDB reports a full disk as an I/O error."""
    free = disk_space(os.path.dirname(source)).free
    if free < (os.path.getsize(source) if os.path.exists(source) else limits.MAX_COMMIT_BYTES):
        return f"the disk has only {human_bytes(free)} left to convert the received snapshot"
    return "the received snapshot is invalid"


def _remove_directory(directory: str, *paths: str) -> None:
    _remove(*paths)
    os.rmdir(directory)
