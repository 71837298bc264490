"""The places of an archive: a folder, or a bucket of S3 or of a compatible store.

A file is written with one request, and appears whole or not at all. It is far below S3's limit of 5 GB for
one request, so there are no multipart uploads, whose aborted parts would stay hidden in the bucket.
"""

import errno
import os
import re
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import cache, partial
from math import inf
from pathlib import Path
from typing import Final, Protocol, final
from urllib.parse import quote, unquote

from kvorum.base.golang import human_bytes
from kvorum.base.limits import LOW_DISK_SHARE
from kvorum.base.presence import is_dir
from kvorum.features.archive import limits, s3_settings
from kvorum.features.archive.errors import ArchiveError, StoreUnavailableError, is_panic
from kvorum.runtime.backoff import backoff
from kvorum.runtime.system.disk_space import disk_space
from kvorum.runtime.system.file_sync import sync_file, sync_path
lazy from kvorum.features.archive.s3_causes import S3Cause, cause_of

_URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):/*(.*)", re.DOTALL)
_BUCKET: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_FORMS: Final = "s3://BUCKET/PREFIX or file:///PATH"
_RETRIES: Final = 2
"""The library's own retries of a request. A member tries again later, and a tool has ``RetryingStore``."""
_NO_TIMEOUT: Final = timedelta(days=365)
"""obstore's limit for a whole request cannot be switched off."""
_FIRST_PAUSE_SECONDS: Final = 0.25
_LONGEST_PAUSE_SECONDS: Final = 5.0
_NETWORK_DISK_ERRORS: Final = (errno.EAGAIN, errno.EHOSTDOWN, errno.ENOTCONN, errno.ESTALE, errno.ETIMEDOUT)


class ArchiveStore(Protocol):
    """Files with names like ``a/b/c``. All methods block, and raise ArchiveError."""

    url: str

    def create(self) -> None:
        """Create the archive's own folder, where the store has such a thing."""

    def put(self, name: str, data: bytes) -> None:
        """Write a file durably."""

    def get(self, name: str) -> bytes | None:
        """Return a file; None if it does not exist."""

    def folders(self) -> list[str]:
        """Return the folders at the top."""

    def names(self, folder: str, start: str) -> list[str]:
        """Return the files below a folder, by their names within it, if these sort after ``start``."""

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, also if they do not exist."""


def open_store(url: str) -> ArchiveStore:
    """Return the store at a URL or a path, without accessing it. Raises ArchiveError."""
    url = url.strip()
    s3_settings.refuse_quotes("the archive's URL", url)
    found = _URL.fullmatch(url)
    if found is None:
        if not url or url.startswith("~"):
            raise ArchiveError(f"the archive's URL must be {_FORMS}, with a whole path")
        return FolderStore(Path(url).absolute())
    scheme, rest = found[1].lower(), found[2].rstrip("/")
    if scheme == "file":
        if not url.lower().startswith(("file:///", "file://localhost/")) and url[5:7] == "//":
            raise ArchiveError(f"{url} may be a host or a path: write file:///{rest}, or a path alone")
        return FolderStore(Path("/", unquote(rest.removeprefix("localhost/"))))
    if scheme != "s3":
        hint = "; AWS_ENDPOINT_URL names the server" if scheme.startswith("http") else ""
        raise ArchiveError(f"the archive's URL must be {_FORMS}, not {scheme}://{hint}")
    bucket, _, prefix = rest.partition("/")
    if not _BUCKET.fullmatch(bucket) or "?" in prefix or "@" in prefix:
        raise ArchiveError(
            "the archive's URL must be s3://BUCKET/PREFIX; AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID"
            " and AWS_SECRET_ACCESS_KEY give the server and the keys"
        )
    return ObjectStore(bucket, "/".join(filter(None, prefix.split("/"))))


@final
class FolderStore:
    """A folder. ``put`` does not create it, so that a missing mount does not send files to another disk."""

    def __init__(self, root: Path) -> None:
        self.url = f"file://{quote(os.fsencode(root))}"  # ``as_uri`` would load urllib.request and email
        self.root: Final = root

    def create(self) -> None:
        """Create the folder, but not its parents, and check that it is writable."""
        with self._errors():
            self.root.mkdir(0o700, exist_ok=True)
            sync_path(self.root.parent)
            tempfile.TemporaryFile(dir=self.root).close()

    def put(self, name: str, data: bytes) -> None:
        """Write a file durably, for its owner only. Some room stays free, because members may need it."""
        path = self.root / name
        with self._errors():
            self._make_folder(path.parent)
            disk = disk_space(path.parent)
            spare_bytes = min(limits.ARCHIVE_SPARE_BYTES, int(2 * LOW_DISK_SHARE * disk.total))
            if disk.free < len(data) + spare_bytes:
                spare = human_bytes(spare_bytes)
                raise ArchiveError(f"the disk of {self.url} is almost full: the archive leaves {spare} free")
            handle, unfinished = tempfile.mkstemp(prefix=f"{path.name}.", suffix=".tmp", dir=path.parent)
            try:
                with open(handle, "wb") as file:
                    file.write(data)
                    file.flush()
                    sync_file(handle)
                os.rename(unfinished, path)
            except BaseException:
                os.unlink(unfinished)
                raise
            sync_path(path.parent)

    def _make_folder(self, folder: Path) -> None:
        if not is_dir(folder):
            if folder == self.root:
                raise ArchiveError(f"{folder} is gone: mount its disk, or create it for a new archive")
            self._make_folder(folder.parent)
            folder.mkdir(0o700, exist_ok=True)
            sync_path(folder.parent)

    def get(self, name: str) -> bytes | None:
        with self._errors(), suppress(FileNotFoundError):
            return (self.root / name).read_bytes()
        if not is_dir(self.root):
            raise StoreUnavailableError(f"{self.root} is gone: mount its disk")
        return None

    def folders(self) -> list[str]:
        with self._errors():
            self.root.parent.stat()
            return [entry.name for entry in _entries(self.root) if entry.is_dir()]

    def names(self, folder: str, start: str) -> list[str]:
        def below(prefix: str) -> Iterator[str]:
            for entry in _entries(f"{self.root}/{folder}/{prefix}"):
                name = prefix + entry.name
                if not entry.is_dir():
                    if name > start:
                        yield name
                elif name > start or start.startswith(name):
                    yield from below(f"{name}/")

        with self._errors():
            return list(below(""))

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, and the folders that this leaves empty."""
        with self._errors():
            for name in names:
                (self.root / name).unlink(missing_ok=True)
        folders = {folder for name in names for folder in Path(name).parents[:-1]}
        for folder in sorted(folders, reverse=True):  # a folder sorts before those within it
            with suppress(OSError):
                (self.root / folder).rmdir()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            if error.errno == errno.EROFS and "INVOCATION_ID" in os.environ:  # systemd sets it
                reason += "; add the folder to ReadWritePaths= of the systemd unit"
            elif error.errno in (errno.EACCES, errno.EPERM):
                reason += f"; the folder and all its files must be accessible to the user {os.geteuid()}"
            kind = StoreUnavailableError if error.errno in _NETWORK_DISK_ERRORS else ArchiveError
            raise kind(f"cannot use {self.root}: {reason}") from error


def _entries(folder: str | Path) -> list[os.DirEntry[str]]:
    try:
        return list(os.scandir(folder))
    except FileNotFoundError:
        return []


@final
class ObjectStore:
    """A prefix in a bucket. obstore reads the variables of AWS, and follows the pages of a listing.

    A bucket with Object Lock refuses an upload without a checksum header, and some compatible stores refuse
    one that has it. So an invalid request is repeated in the other form, and the form that works is kept.
    """

    def __init__(self, bucket: str, prefix: str, stall_seconds: float = limits.ARCHIVE_STALL_SECONDS) -> None:
        try:
            from obstore.store import S3Store  # noqa: PLC0415
        except ImportError:
            raise ArchiveError("s3:// needs the extra s3: pip install '.[s3]' in a clone") from None
        self.url = f"s3://{bucket}/{prefix}".rstrip("/")
        stall, options = timedelta(seconds=stall_seconds), s3_settings.client_options()
        algorithm = os.environ.get("AWS_CHECKSUM_ALGORITHM", "SHA256")

        @cache
        def client(with_checksum: bool, patience: int) -> S3Store:
            return S3Store(
                bucket,
                prefix=prefix or None,
                config={"checksum_algorithm": algorithm} if with_checksum else None,
                client_options={**options, "timeout": _NO_TIMEOUT, "read_timeout": patience * stall},
                retry_config={"max_retries": _RETRIES, "retry_timeout": stall},
            )

        self._client: Final = client
        with self._errors(""):
            try:
                client(False, 1)
            except Exception as error:
                if s3_settings.lacks_authorities(str(error)) and s3_settings.needs_no_tls():
                    options["allow_invalid_certificates"] = True  # so that it loads none
            self._store: Final = client(False, 1)
            client(True, 1)  # refuses an unknown algorithm now
        self._sends_checksum = True

    def create(self) -> None:
        """Do nothing: a prefix exists with its first file."""

    def put(self, name: str, data: bytes) -> None:
        with_checksum = self._sends_checksum
        cause = self._put(name, data, with_checksum)
        if cause is not None and cause.is_invalid_request:
            other = self._put(name, data, not with_checksum)
            if other is None or not other.is_invalid_request:
                cause, self._sends_checksum = other, not with_checksum
        if cause is not None:
            raise self._error(cause)

    def _put(self, name: str, data: bytes, with_checksum: bool) -> S3Cause | None:
        # The read timeout also runs while the body is sent, so it must grow with the size; powers of two keep
        # the clients few. On Linux, obstore's TCP_USER_TIMEOUT ends an upload that stalls for 30 s.
        patience = 1 << (len(data) // limits.ARCHIVE_UPLOAD_BYTES).bit_length()
        try:
            self._client(with_checksum, patience).put(name, data, use_multipart=False)
        except BaseException as error:
            return _cause(error, "s3:PutObject")
        return None

    def get(self, name: str) -> bytes | None:
        with self._errors("s3:GetObject"):
            try:
                return self._store.get(name).bytes().to_bytes()
            except FileNotFoundError as error:
                if cause_of(str(error), "").code == "NoSuchBucket":
                    raise
        return None

    def folders(self) -> list[str]:
        """Return the folders at the top. SeaweedFS includes those whose files have all been deleted."""
        with self._errors("s3:ListBucket"):
            return list(self._store.list_with_delimiter()["common_prefixes"])

    def names(self, folder: str, start: str) -> list[str]:
        # SeaweedFS skips a folder whose name equals start-after. rclone lists in the order of the uploads,
        # and ignores start-after unless it is the name of a file. So the request has a bound that names
        # neither, and that serves only to shorten the response.
        bound = start.rstrip("/")[:-1]
        with self._errors("s3:ListBucket"):
            pages = self._store.list(folder, offset=f"{folder}/{bound}" if bound else None, chunk_size=1000)
            listed = {found["path"][len(folder) + 1 :] for page in pages for found in page}
        return sorted(name for name in listed if name > start)

    def delete(self, names: Sequence[str]) -> None:
        """Delete files. A versioned bucket keeps them as noncurrent versions."""
        with self._errors("s3:DeleteObject"):
            if names:
                self._store.delete(list(names))

    @contextmanager
    def _errors(self, permission: str) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            raise self._error(_cause(error, permission)) from error

    def _error(self, cause: S3Cause) -> ArchiveError:
        return (StoreUnavailableError if cause.may_pass else ArchiveError)(
            f"cannot use {self.url}: {cause.text}"
        )


def _cause(error: BaseException, permission: str) -> S3Cause:
    """Return the cause of whatever obstore has raised, or raise an interruption again.

    ``permission`` is the one that the request needs, and is empty for the creation of a client.
    """
    if is_panic(error):
        return S3Cause(f"the library obstore has panicked: {cause_of(str(error), permission).text}")
    if not isinstance(error, Exception):
        raise error
    if not permission and (refusal := s3_settings.refusal_of(str(error))):
        return S3Cause(refusal)
    return cause_of(str(error) or repr(error), permission)


@final
class RetryingStore:
    """Repeats the requests of a tool while a store is unavailable, so that a long restore is not lost.

    Members do not use it. They retry by themselves, and must report a failure at once.
    """

    def __init__(
        self, store: ArchiveStore, warn: Callable[[str], None], seconds: float = limits.ARCHIVE_RETRY_SECONDS
    ) -> None:
        self.url = store.url
        self._store: Final = store
        self._warn: Final = warn
        self._seconds: Final = seconds
        self._lock: Final = threading.Lock()
        self._warned_at: Final[dict[str, float]] = {}

    def create(self) -> None:
        self._retry(self._store.create)

    def put(self, name: str, data: bytes) -> None:
        self._retry(partial(self._store.put, name, data))

    def get(self, name: str) -> bytes | None:
        return self._retry(partial(self._store.get, name))

    def folders(self) -> list[str]:
        return self._retry(self._store.folders)

    def names(self, folder: str, start: str) -> list[str]:
        return self._retry(partial(self._store.names, folder, start))

    def delete(self, names: Sequence[str]) -> None:
        self._retry(partial(self._store.delete, names))

    def _retry[T](self, request: Callable[[], T]) -> T:
        end, pauses = inf, 0
        while True:
            try:
                return request()
            except StoreUnavailableError as error:
                now = time.monotonic()
                end = min(end, now + self._seconds)
                if now >= end:
                    raise ArchiveError(f"{error}; gave up after {self._seconds:g} s of retries") from error
                with self._lock:  # several threads read ahead, and meet the same error
                    if now - self._warned_at.get(str(error), -inf) >= self._seconds:
                        self._warned_at[str(error)] = now
                        self._warn(f"{error}; retrying for up to {self._seconds:g} s")
            time.sleep(min(backoff(pauses, _FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS), end - now))
            pauses += 1
