"""The helper programs that a member starts (``storage/snapshot/process.py``), run in the simulator's process.

LMDB cannot open a database twice in one process. The export therefore reads a copy of the file. The copy
holds what is committed at this moment, as another process would see it.
"""

import io
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Final

from kvorum.storage.mvcc.backend import lock_path
from kvorum.storage.mvcc.lmdb_files import FileIdentity
from kvorum.storage.snapshot import child, compact_copy, export_bbolt, import_bbolt


def run(arguments: Sequence[str]) -> tuple[int, bytes, bytes]:
    """Run ``python -m MODULE ...`` to its end. Returns the exit code, the output and the errors."""
    module, *rest = arguments[arguments.index("-m") + 1 :]
    output, errors = io.BytesIO(), io.BytesIO()
    with (
        io.TextIOWrapper(output, write_through=True) as output_text,
        io.TextIOWrapper(errors, write_through=True) as errors_text,
    ):
        with redirect_stdout(output_text), redirect_stderr(errors_text):
            code = _PROGRAMS[module](rest)
        return code, output.getvalue(), errors.getvalue()


def _export(arguments: Sequence[str]) -> int:
    v2_form, path, map_bytes, data, lock, descriptor = arguments
    if not os.path.exists(path) or FileIdentity.of(path) != (int(data), int(lock)):
        return child.DATABASE_REPLACED
    with _readable(path) as (copy, identity):
        return export_bbolt.main((v2_form, copy, map_bytes, *identity, str(os.dup(int(descriptor)))))


def _compact(arguments: Sequence[str]) -> int:
    path, map_bytes, _data, _lock, target = arguments
    with _readable(path) as (copy, identity):
        return compact_copy.main((copy, map_bytes, *identity, target))


@contextmanager
def _readable(path: str) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Copy a database, and yield the path and identity of the copy, which is removed in the end."""
    copy = f"{path}.copy"
    shutil.copyfile(path, copy)
    try:
        with open(lock_path(copy), "wb"):
            pass
        yield copy, tuple(map(str, FileIdentity.of(copy)))
    finally:
        os.unlink(copy)
        os.unlink(lock_path(copy))


_PROGRAMS: Final[dict[str, Callable[[Sequence[str]], int]]] = {
    "kvorum.storage.snapshot.export_bbolt": _export,
    "kvorum.storage.snapshot.compact_copy": _compact,
    "kvorum.storage.snapshot.import_bbolt": import_bbolt.main,
}
