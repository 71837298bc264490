"""``lease prune``: revoke the leases that a client has granted and never used.

The API cannot revoke a lease on the condition that it has no keys. So each lease is checked again just before
it is revoked, and the question tells the operator to stop the leaking client first.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from kvorum.base.go_json import json_text
from kvorum.client import LeaseNotFoundError
from kvorum.config.flags import BOOL, DURATION, Flag
from kvorum.diagnosis.leases import MIN_TTL_MINUTES, is_recent
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.session import Session

_CALLS_AT_ONCE: Final = 64
_WARNING: Final = (
    "A client that attaches a key to one of them right now loses that key, so stop that client first."
)

FLAGS: Final = [
    Flag("include-recent", BOOL, "false", "also revoke leases that a live client may still be renewing"),
    Flag("min-ttl", DURATION, f"{MIN_TTL_MINUTES}m", "keep leases that expire sooner"),
    Flag("yes", BOOL, "false", "revoke the leases without confirmation", short="y"),
]


def run_prune(session: Session, words: Words, params: Params) -> None:
    """Count the leases without keys, and revoke them once that is confirmed."""
    form = session.require_format("simple", "json")
    client, least = session.client.for_recipes(), params["min_ttl"]
    recent: set[int] = set()

    async def is_unused(lease_id: int) -> bool:
        request = pb.LeaseTimeToLiveRequest(ID=lease_id, keys=True)
        found = await client.call(
            "Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse, repeatable=True
        )
        if found.keys or max(0, least.seconds) > found.TTL:
            return False
        if is_recent(found) and not params["include_recent"]:
            recent.add(lease_id)
        return lease_id not in recent

    async def revoke(lease_id: int) -> bool:
        if not await is_unused(lease_id):
            return False
        try:
            await client.leases.revoke(lease_id)
        except LeaseNotFoundError:
            return False
        return True

    listed = session.client.run(client.leases.list())
    unused = _select(session, "Checking leases", listed, is_unused)
    count = len(unused) + len(recent)
    found = f"{count} of {len(listed)} leases have no keys, and do not expire within {least}."
    if recent:
        found += (
            f"\nSkipped {len(recent)} of them: more than half of their TTL is left, so a client may still be"
            f" renewing them. --include-recent revokes them, too. That leaves {len(unused)} to revoke."
        )
    if form == "simple":
        session.printer.line(found)
    if unused and not params["yes"]:
        _confirm(session, "" if form == "simple" and sys.stdout.isatty() else found)
    revoked = len(_select(session, "Revoking leases", unused, revoke))
    counts = {"leases": len(listed), "unused": len(unused), "skipped": len(recent), "revoked": revoked}
    session.printer.line(json_text(counts) if form == "json" else f"Revoked {revoked} of them.")


def _select(
    session: Session, title: str, lease_ids: Sequence[int], step: Callable[[int], Awaitable[bool]]
) -> list[int]:
    """Run a step for each lease, and return the leases for which it has returned True."""

    async def run(batch: Sequence[int]) -> list[int]:
        results = await asyncio.gather(*map(step, batch))
        return [lease_id for lease_id, result in zip(batch, results, strict=True) if result]

    selected: list[int] = []
    with ProgressLine(title, len(lease_ids)) as progress:
        for at in range(0, len(lease_ids), _CALLS_AT_ONCE):
            progress.done = at
            selected += session.client.run(run(lease_ids[at : at + _CALLS_AT_ONCE]))
    return selected


def _confirm(session: Session, unseen: str) -> None:
    """Return if the operator agrees. Raises CtlError, so that a script notices a missing --yes."""
    session.streams.flush()
    if not sys.stdin.isatty():
        raise CtlError(EXIT_ERROR, "this was only a preview; add --yes to revoke the leases")
    session.streams.error("\n".join(filter(None, (unseen, _WARNING, "Revoke them? [y/N] "))))
    sys.stderr.flush()
    if session.streams.read_line().strip().lower() not in (b"y", b"yes"):
        raise CtlError(EXIT_ERROR, "not confirmed; no lease was revoked")
