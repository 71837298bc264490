"""Write the table in docs/reference/problems.md from the problems of the core and of the features.

The text between the two marks is generated. All other text is written by hand.
"""

import re
from importlib import import_module
from pathlib import Path

from kvorum.telemetry.problem_kinds import KINDS, Kind

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "reference" / "problems.md"
BEGIN, END = "<!-- problems: made by scripts/pages/problems_doc.py -->\n", "<!-- end of problems -->\n"
PROCEDURE = re.compile(r"Procedure ([a-z-]+).*?(?:are lost|as its data directory)\.")
"""The whole text of a procedure, for which the page has a link."""
FLAG = re.compile(r"(`[^`]*`)|--[\w-]+")

DETAILS = {
    "archive-snapshot": ", or the last one is two intervals old",
    "certificate-expiry": " ([thresholds](../operating/monitoring.md#certificate-expiry))",
    "clock-drift": " by over 2.5 s, so point-in-time recovery can be inexact",
    "compaction-hash-check": ", twice in succession",
    "copy": " ([details](../concepts/integrity.md#copies))",
    "corruption-check": ", twice in succession",
    "damage": ". Only a warning while `--auto-repair` repairs them",
    "deleted-files": " ([details](files.md#files-that-are-deleted-while-the-member-runs))",
    "directory": ", by [a mount or a move](files.md#a-directory-that-is-replaced-while-the-member-runs)",
    "disk-space": ": less than 128 MB and less than 10% are free",
    "duplicate-id": " ([details](../concepts/integrity.md#clones-and-new-addresses))",
    "emptied": " ([details](../concepts/integrity.md#empty-members))",
    "history": " under [the same cluster ID](../concepts/integrity.md#two-histories)",
    "join": ", or for a quorum",
    "lost-log": " ([details](../concepts/integrity.md#outdated-files))",
    "peers": ". Any other difference from an embedded member's `peers` is a warning",
    "quorum": " (embedded members only)",
    "repair-limit": ", after three repairs within a day",
    "response-space": " ([limits](limits.md#large-responses)). Clears after a minute",
    "v2-differs": ", and [cannot repair that](../operating/migrate.md#members-with-different-v2-keys)",
}
"""How the page continues a summary: the thresholds and links that a member does not print."""


def all_kinds() -> dict[str, Kind]:
    """Return the kinds of the core and of all features, sorted by name."""
    kinds = dict(KINDS)
    for module in ("feature", "problems"):
        for path in ROOT.glob(f"src/kvorum/features/*/{module}.py"):
            table = getattr(import_module(f"kvorum.features.{path.parent.name}.{module}"), "KINDS", {})
            for name, kind in table.items():
                assert kinds.setdefault(name, kind) is kind, f"{name} is declared twice"
    return dict(sorted(kinds.items()))


def _row(name: str, kind: Kind) -> str:
    label = f"**`{name}`**" if kind.is_urgent else f"`{name}`"
    linked = PROCEDURE.sub(r"See [\1](../operating/procedures.md#\1).", kind.advice)
    summary, advice = (FLAG.sub(lambda m: m[1] or f"`{m[0]}`", text) for text in (kind.summary, linked))
    return f"| {label} | {summary}{DETAILS.get(name, '')}. | {advice} |\n"


def fresh_page() -> str:
    """Return the document with a new table between the marks."""
    before, _, rest = PAGE.read_text().partition(BEGIN)
    _, _, after = rest.partition(END)
    rows = "".join(_row(name, kind) for name, kind in all_kinds().items())
    return f"{before}{BEGIN}\n| kind | meaning | remedy |\n|---|---|---|\n{rows}\n{END}{after}"


if __name__ == "__main__":
    PAGE.write_text(fresh_page())
