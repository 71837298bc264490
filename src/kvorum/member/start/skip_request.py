"""The empty file by which a restore asks the first start to skip revisions (``revision_skip.py``).

The start reads the clock, and not the restore, because a restored directory may be used much later, or twice.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kvorum.base.presence import exists
from kvorum.runtime.system.file_sync import sync_path
from kvorum.state.apply import revision_skip
from kvorum.storage.layout import SKIP_REVISIONS_FILE
from kvorum.storage.own_directory import is_replaced


def leave(member: Path) -> None:
    """Durably create the file in a folder that becomes ``member``. Raises OSError."""
    (member / SKIP_REVISIONS_FILE).touch(0o600)
    sync_path(member)


def is_pending(member: Path) -> bool:
    """Return whether the file exists. Raises OSError."""
    return exists(member / SKIP_REVISIONS_FILE)


@contextmanager
def pending(member: Path) -> Iterator[bytes]:
    """Yield what the member must append to its attributes, and remove the file once it has published them.

    If a crash leaves the file, the next start asks again, which has no effect in a cluster that has served.
    """
    is_asked = is_pending(member)
    yield revision_skip.fields(time.time_ns(), is_forced=False) if is_asked else b""
    if is_asked and not is_replaced(member):
        (member / SKIP_REVISIONS_FILE).unlink(missing_ok=True)
