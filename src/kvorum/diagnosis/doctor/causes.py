"""Orders the findings, and puts each below the cause that explains it, so that one cause is one finding.

Separate histories come first, then what stops the whole cluster, and then what stops a member. Symptoms have
no advice of their own.
"""

from collections.abc import Iterable
from typing import Final

from kvorum.advice.findings import Finding
from kvorum.diagnosis.doctor.observe import RENEW

_PEERS: Final = "scrub scrub-overdue corruption-check compaction-hash-check remove-member elections"
"""What fails on the others while one member does not take part."""
_SLOW: Final = "read requests check lag job-waiting"
_CUT_OFF: Final = f"{_PEERS} {_SLOW} cut-off waiting token snapshot-loop take-leadership promote-learner"
_STOPPED: Final = f"{_CUT_OFF} stopped archive auto-compaction quota-compaction disarm-nospace v2-tree"
_FILES: Final = (
    "archive archive-changes archive-clock archive-hash archive-note archive-snapshot defragment peers-file"
    " response-space revision-times scrub scrub-file check requests"
)
_ABSENT: Final = f"{_SLOW} member cut-off waiting client-urls reach"
OWN_DATA: Final = ("duplicate-id", "emptied", "lost-log", "copy")
"""The problems of a member that refuses its own files."""

_EXPLAINS: Final = {
    # A wrong step may lose data.
    "split": (f"{_STOPPED} link history members-differ refused-peers", ""),
    "endpoints": ("displaced refused-peers", ""),
    "history": (f"{_CUT_OFF} link members-differ refused-peers", _ABSENT),
    "last-copy": (f"{_STOPPED} {_FILES} {_ABSENT} quorum link join repair voters", "damage data-access"),
    "deleted-files": (f"{_PEERS} link", f"{_ABSENT} {_FILES} damage data-access repair"),
    "directory": (f"{_STOPPED} {_FILES}", _ABSENT),
    **dict.fromkeys(OWN_DATA, (f"{_PEERS} snapshot-loop link refused-peers", f"{_ABSENT} join")),
    # The whole cluster may have stopped.
    "expired": (f"{_CUT_OFF} link refusals refused-peers", ""),
    "moved": (f"{_STOPPED} {_ABSENT} link refused-peers displaced address", ""),
    "address": (f"{_STOPPED} link refused-peers displaced", _ABSENT),
    "refused-peers": (f"{_STOPPED} link", ""),
    "link": (_STOPPED, ""),
    "quorum": (f"{_STOPPED} member displaced", ""),
    "alarm": (f"{_PEERS} {_SLOW} stopped members-differ damage", ""),
    "NOSPACE": ("requests quota-live-data quota-live-data-critical quota-compaction long-history", ""),
    "quota": ("quota-live-data quota-live-data-critical quota-compaction long-history", ""),
    "quota-live-data-critical": ("quota quota-live-data long-history", ""),
    # Some clients fail.
    "token": (f"{_SLOW} stopped locked-out refusals", ""),
    "data-access": ("archive", f"{_FILES} directory"),
    "disk-space": ("", _FILES),
    "damage": (_PEERS, _SLOW),
    "disk": (f"{_PEERS} {_SLOW} stopped archive", _ABSENT),
    "cpu": (f"{_PEERS} {_SLOW}", ""),
    "stopped": (_STOPPED, ""),
    "connections": ("", f"{_SLOW} member"),
    "member": (f"{_PEERS} refused-peers", _ABSENT),
    "displaced": (_PEERS, _ABSENT),
    "cut-off": (f"{_PEERS} token refused-peers", _ABSENT),
    "join": ("", f"{_ABSENT} join"),
    "client-urls": ("", "read"),
    "requests": ("", _SLOW),
    "read": ("", _SLOW),
}
"""The causes, the most serious first, with their symptoms on any member and on the same member."""


def with_symptoms(findings: Iterable[Finding]) -> list[Finding]:
    """Return the causes, the most serious first. No warning hides a finding that needs action."""
    rank = {name: place for place, name in enumerate(_EXPLAINS)}
    groups: list[list[Finding]] = []
    for found in sorted(findings, key=lambda one: (one.level != "action", rank.get(_name(one), len(rank)))):
        group = next((group for group in groups if any(_explains(one, found) for one in group)), None)
        groups.append([found]) if group is None else group.append(found)
    return [_joined(*group) for group in groups]


def _name(found: Finding) -> str:
    return found.group or found.kind


def _explains(cause: Finding, other: Finding) -> bool:
    anywhere, at_member = _EXPLAINS.get(_name(cause), ("", ""))
    if _name(cause) in ("expired", "refused-peers") and RENEW in other.remedies:
        return True
    is_here = bool(cause.member) and cause.member == other.member and _name(other) in at_member.split()
    return is_here or _name(other) in anywhere.split() or _is_same(cause, other)


def _is_same(one: Finding, other: Finding) -> bool:
    return (one.kind, one.advice) == (other.kind, other.advice)


def _joined(first: Finding, *rest: Finding) -> Finding:
    same = [one for one in rest if _is_same(first, one) and one.level == first.level]
    others = dict.fromkeys(one.member for one in same if one.member not in ("", first.member))
    return first._replace(
        summary=first.summary
        + (f" (also {', '.join(others)})" if others and first.group != "expired" else ""),
        commands=list(dict.fromkeys(command for one in (first, *same) for command in one.commands)),
        symptoms=[part for one in (first, *rest) for part in (one._replace(symptoms=()), *one.symptoms)][1:],
    )
