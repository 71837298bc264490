"""Reads all files of a running member for its scrubber, in a separate process that a bad page may kill.

Run it as ``python -m kvorum.features.scrub.file_process``. After each slice of work it prints the slice's
seconds, and waits for a byte on standard input, so the member sets the pace. The last line is ``Findings`` in
JSON. The database is read in one transaction, because counts and digests only hold for a whole commit.
"""

import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field
from typing import Final, final

from kvorum.features.scrub.log_files import LogFiles, check_log
from kvorum.runtime.helpers.child import DATABASE_REPLACED, NICENESS
from kvorum.runtime.system.priority import lower_priority
from kvorum.runtime.system.uncached_reads import find_bad_block
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.lmdb.files import CommittedReader, FileIdentity, FileReplacedError
from kvorum.storage.mvcc.lmdb.pages import PageFile
from kvorum.storage.mvcc.lmdb.walk import check_in_steps
from kvorum.storage.wal.disk import OsDisk

HOLDS_DATABASE: Final = b"holds"
"""Follows the seconds of a slice while the read transaction is open."""
_SLICE_SECONDS: Final = 0.02
_DISK_BYTES_PER_SECOND: Final = 1e9
"""Direct reads take little CPU time, so they count as work at this rate."""


@final
@dataclass
class Findings:
    faults: list[str] = field(default_factory=list)
    log_files: int = 0
    records: int = 0


@final
class _Scrub:
    def __init__(self, rest: Callable[[bytes], None]) -> None:
        self.findings: Final = Findings()
        self._rest: Final = rest
        self._slice_began = 0.0  # the start of the process counts, too
        self._state = b""

    def check_log(self, files: LogFiles) -> None:
        result = check_log(files, OsDisk(), self._rest_if_due)
        self.findings.faults += result.faults
        for path in result.paths:
            with suppress(FileNotFoundError):  # it was purged
                self._check_blocks(path)
        self.findings.log_files = len(result.paths)

    def check_database(self, path: str, map_bytes: int, identity: FileIdentity) -> None:
        """Raise FileReplacedError, BackendError or OSError if the check cannot be completed."""
        try:
            with CommittedReader(path, map_bytes, identity) as view, closing(PageFile(path)) as file:
                if file.inode != identity.data:
                    raise FileReplacedError(path)
                self._state = HOLDS_DATABASE
                for _ in check_in_steps(file):
                    self._rest_if_due()
                self.findings.records = view.verify(lambda _size: self._rest_if_due())
        except DamageError as error:
            if FileIdentity.of(path) != identity:
                raise FileReplacedError(path) from error
            self.findings.faults.append(str(error))
        except OSError:
            self._check_blocks(path)  # it finds a bad sector
            raise
        self._state = b""
        self._check_blocks(path)

    def _check_blocks(self, path: str) -> None:
        if fault := find_bad_block(path, self._has_read):
            self.findings.faults.append(f"the file {path} is damaged: {fault}")

    def _has_read(self, size: int) -> None:
        self._slice_began -= size / _DISK_BYTES_PER_SECOND
        self._rest_if_due()

    def _rest_if_due(self) -> None:
        if (worked := time.process_time() - self._slice_began) >= _SLICE_SECONDS:
            self._rest(b"%f %b\n" % (worked, self._state))
            self._slice_began = time.process_time()


def main(argv: Sequence[str], rest: Callable[[bytes], None] = lambda _line: None) -> int:
    """Check a member's files. Errors other than damage go to standard error.

    The arguments are ``<database> <map bytes> <inode of the database> <inode of its lock>``, and the fields
    of ``LogFiles`` unless the log is to be left out.
    """
    map_bytes, data, lock = map(int, argv[1:4])
    scrub, code = _Scrub(rest), 0
    try:
        if argv[4:]:
            scrub.check_log(LogFiles(argv[4], argv[5], argv[6], int(argv[7])))
        scrub.check_database(argv[0], map_bytes, FileIdentity(data, lock))
    except FileReplacedError:
        code = DATABASE_REPLACED
    except (BackendError, OSError) as error:
        sys.stderr.write(f"{error}\n")
        code = 1
    sys.stdout.write(json.dumps(asdict(scrub.findings)) + "\n")
    return code


def _wait_for_member(line: bytes) -> None:
    """Report a slice, and return when the member permits the next one. Exit if the member has ended."""
    with suppress(BrokenPipeError):
        os.write(1, line)
        if os.read(0, 1):
            return
    os._exit(1)


if __name__ == "__main__":
    lower_priority(NICENESS)  # Linux derives the I/O priority from it
    sys.exit(main(sys.argv[1:], _wait_for_member))
