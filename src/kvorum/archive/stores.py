"""The places of an archive: a folder, or a bucket of S3 or of a compatible store.

A file is written with one request, and appears whole or not at all. It is far below S3's limit of 5 GB for
one request, so there are no multipart uploads, whose aborted parts would stay hidden in the bucket.
"""

import os
import re
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Final, Protocol, final
from urllib.parse import unquote

from kvorum.archive.errors import ArchiveError
from kvorum.base import limits
from kvorum.base.golang import human_bytes
from kvorum.runtime.system.file_sync import sync_file, sync_path

_URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):/*(.*)", re.DOTALL)
_BUCKET: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_FORMS: Final = "s3://BUCKET/PREFIX or file:///PATH"
_RETRIES: Final = 2
"""The library's own retries of a request. A member tries again later, and a tool should fail soon."""
_ERROR_CHARACTERS: Final = 600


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
        self.url = root.as_uri()
        self._root: Final = root

    def create(self) -> None:
        """Create the folder, but not its parents."""
        with self._errors():
            self._root.mkdir(0o700, exist_ok=True)
            sync_path(self._root.parent)

    def put(self, name: str, data: bytes) -> None:
        """Write a file durably, for its owner only. Some room stays free, because members may need it."""
        path = self._root / name
        with self._errors():
            self._make_folder(path.parent)
            if (free := shutil.disk_usage(path.parent).free) < len(data) + limits.ARCHIVE_SPARE_BYTES:
                raise ArchiveError(f"the disk of {self.url} is almost full: {human_bytes(free)} are free")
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
        if not folder.is_dir():
            if folder == self._root:
                raise ArchiveError(f"{folder} is gone: mount its disk, or create it for a new archive")
            self._make_folder(folder.parent)
            folder.mkdir(0o700, exist_ok=True)
            sync_path(folder.parent)

    def get(self, name: str) -> bytes | None:
        """Return a file; None if it does not exist."""
        with self._errors(), suppress(FileNotFoundError):
            return (self._root / name).read_bytes()
        return None

    def folders(self) -> list[str]:
        """Return the folders at the top."""
        with self._errors():
            self._root.parent.stat()
            return [entry.name for entry in _entries(self._root) if entry.is_dir()]

    def names(self, folder: str, start: str) -> list[str]:
        """Return the files below a folder, by their names within it, if these sort after ``start``."""

        def below(prefix: str) -> Iterator[str]:
            for entry in _entries(self._root / folder / prefix):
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
                (self._root / name).unlink(missing_ok=True)
        for folder in {(self._root / name).parent for name in names}:
            with suppress(OSError):
                folder.rmdir()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            raise ArchiveError(f"cannot use {error.filename or self._root}: {reason}") from error


def _entries(folder: Path) -> list[os.DirEntry[str]]:
    try:
        return list(os.scandir(folder))
    except FileNotFoundError:
        return []


@final
class ObjectStore:
    """A prefix in a bucket. obstore reads the variables of AWS, and follows the pages of a listing."""

    def __init__(self, bucket: str, prefix: str) -> None:
        try:
            from obstore.exceptions import BaseError
            from obstore.store import S3Store
        except ImportError:
            raise ArchiveError("s3:// needs the extra s3: pip install 'kvorum[s3]'") from None
        self.url = f"s3://{bucket}/{prefix}".rstrip("/")
        self._failures: Final = (BaseError, OSError, ValueError)
        endpoints = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
        endpoint = next(filter(None, map(os.environ.get, endpoints)), "https://")
        if not endpoint.lower().startswith(("http://", "https://")):
            raise ArchiveError("AWS_ENDPOINT_URL must begin with http:// or https://")
        timeout = timedelta(seconds=limits.ARCHIVE_REQUEST_SECONDS)
        with self._errors():
            self._store: Final = S3Store(
                bucket,
                prefix=prefix or None,
                client_options={"allow_http": endpoint.lower().startswith("http:"), "timeout": timeout},
                retry_config={"max_retries": _RETRIES, "retry_timeout": timeout},
            )

    def create(self) -> None:
        """Do nothing: a prefix exists with its first file."""

    def put(self, name: str, data: bytes) -> None:
        """Write a file durably."""
        with self._errors():
            self._store.put(name, data, use_multipart=False)

    def get(self, name: str) -> bytes | None:
        """Return a file; None if it does not exist."""
        with self._errors(), suppress(FileNotFoundError):
            return self._store.get(name).bytes().to_bytes()
        return None

    def folders(self) -> list[str]:
        """Return the folders at the top."""
        with self._errors():
            return list(self._store.list_with_delimiter()["common_prefixes"])

    def names(self, folder: str, start: str) -> list[str]:
        """Return the files below a folder, by their names within it, if these sort after ``start``."""
        with self._errors():
            pages = self._store.list(folder, offset=f"{folder}/{start}" if start else None, chunk_size=1000)
            return [found["path"][len(folder) + 1 :] for page in pages for found in page]

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, also if they do not exist."""
        with self._errors():
            if names:
                self._store.delete(list(names))

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except self._failures as error:
            reason = " ".join(str(error).partition("Debug source")[0].split())
            raise ArchiveError(f"cannot use {self.url}: {reason[:_ERROR_CHARACTERS]}") from error
