"""The helper programs that a member starts (``runtime/helpers/process.py``), run in the simulator's process.

LMDB cannot open a database twice in one process. The export therefore reads a copy of the file. The copy
holds what is committed at this moment, as another process would see it.
"""

import io
import os
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from typing import Final

from kvorum.runtime.helpers import child
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.lmdb.files import FileIdentity
from kvorum.storage.snapshot import compact_copy, export_bbolt, export_records, import_bbolt, import_records

type Programs = Mapping[str, Callable[[Sequence[str]], int]]
"""The main function of each module."""


def run(programs: Programs, arguments: Sequence[str], given: bytes) -> tuple[int, bytes, bytes]:
    """Run ``python -m MODULE ...`` with the input ``given``. Returns the exit code, output and errors."""
    module, *rest = arguments[arguments.index("-m") + 1 :]
    output, errors = io.BytesIO(), io.BytesIO()
    with (
        io.TextIOWrapper(output, write_through=True) as output_text,
        io.TextIOWrapper(errors, write_through=True) as errors_text,
    ):
        own_input, sys.stdin = sys.stdin, io.TextIOWrapper(io.BytesIO(given))
        try:
            with redirect_stdout(output_text), redirect_stderr(errors_text):
                code = programs[module](rest)
        finally:
            sys.stdin = own_input
        return code, output.getvalue(), errors.getvalue()


def _export(main: Callable[[Sequence[str]], int], arguments: Sequence[str]) -> int:
    v2_form, path, map_bytes, data, lock, *descriptors = arguments
    if not os.path.exists(path) or FileIdentity.of(path) != (int(data), int(lock)):
        return child.DATABASE_REPLACED
    with readable(path) as (copy, identity):
        return main((v2_form, copy, map_bytes, *identity, *(str(os.dup(int(one))) for one in descriptors)))


def _compact(arguments: Sequence[str]) -> int:
    path, map_bytes, _data, _lock, target = arguments[:5]
    with readable(path) as (copy, identity):
        return compact_copy.main((copy, map_bytes, *identity, target))


@contextmanager
def readable(path: str) -> Iterator[tuple[str, tuple[str, ...]]]:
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


PROGRAMS: Final[Programs] = {
    "kvorum.storage.snapshot.export_bbolt": partial(_export, export_bbolt.main),
    "kvorum.storage.snapshot.export_records": partial(_export, export_records.main),
    "kvorum.storage.snapshot.compact_copy": _compact,
    "kvorum.storage.snapshot.import_bbolt": import_bbolt.main,
    "kvorum.storage.snapshot.import_records": import_records.main,
}
