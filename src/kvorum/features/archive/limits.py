"""The bounds of the archive, each with its reason."""

from typing import Final

ARCHIVE_FILE_BYTES: Final = 8 * 1024 * 1024
"""A file of the archive ends with the batch or piece that reaches this size. A member holds it in memory."""
ARCHIVE_STALL_SECONDS: Final = 60.0
"""How long an object store may send nothing. A download that makes progress may take any time."""
ARCHIVE_UPLOAD_BYTES: Final = 600_000
"""An upload gets that time for each part of this size, because obstore does not show its progress."""
ARCHIVE_RETRY_SECONDS: Final = 120.0
"""How long a tool repeats one request while the store is unavailable. That outlasts a store's restart."""
ARCHIVE_SPARE_BYTES: Final = 256 * 1024 * 1024
"""What an archive in a folder leaves free on its disk, which may also be a member's disk."""
ARCHIVE_STOP_SECONDS: Final = 3.0
"""How long a member that stops tries to upload its last changes."""
