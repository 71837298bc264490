"""The newest lines of the members' audit logs."""

from kvorum.base.limits import AUDIT_SEARCH_LINES
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.diagnosis import audit


async def search(call: PageCall) -> Answer:
    """Return ``lines``, newest first, and ``members``. It needs the role root.

    All fields of the call are optional: ``key``, the flags ``prefix`` and ``deletions``, ``since_ms`` and
    ``limit``. A line has the fields of the file, and the member's name as ``logged_by``. Its keys are
    Unicode text or base64, as in the file. A member has ``name``, ``is_searched`` and ``problem``.
    """
    trail = await audit.search(
        call.client,
        await locate(call),
        call.data("key", b""),
        prefix=call.flag("prefix"),
        only_deletions=call.flag("deletions"),
        since_ms=call.revision("since_ms", 0),
        limit=call.number("limit", 1, AUDIT_SEARCH_LINES) if "limit" in call else 20,
    )
    return {"lines": trail.lines, "members": [member._asdict() for member in trail.members]}
