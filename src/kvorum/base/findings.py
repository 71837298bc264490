"""Parts of a member's findings by which ``doctor`` chooses its advice."""

from typing import Final

DELETED: Final = "was deleted while the member runs"
"""Said of a database that exists only as long as the member keeps it open."""
FILES_ARE_DELETED: Final = (
    "kvorum: this member's files were deleted; use another member, and do not stop this one before you have"
    " run kvorumctl doctor"
)
"""The reason for each refusal, and for the failure of ``/health``, while a member's files are deleted."""
