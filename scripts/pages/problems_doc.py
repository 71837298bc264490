"""Write the problems, the way out of each wait and the procedures into the manual, as members print them.

The text between each pair of marks is generated. All other text is written by hand.
"""

import inspect
import re
from collections import defaultdict
from importlib import import_module
from pathlib import Path

from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import NEW_ID, About, Words
from kvorum.base import procedures
from kvorum.telemetry.problem_kinds import KINDS, Kind

ROOT = Path(__file__).resolve().parents[2]
PROBLEMS_PAGE = ROOT / "docs" / "reference" / "problems.md"
PROCEDURES_PAGE = ROOT / "docs" / "operating" / "procedures.md"
PROCEDURE = re.compile(r"Procedure ([a-z-]+).*?(?:are lost|as its data directory)\.")
"""The whole text of a procedure, for which the page has a link."""
MENTION = re.compile(r"(?<=procedure )[a-z]+(?:-[a-z]+)+")
STEP_END = re.compile(r"(?<=\.) (?!If )(?=[A-Z])")
"""The space between two sentences, unless the second is a special case of the first."""
FLAG = re.compile(r"(`[^`]*`)|--initial-cluster-state (?:new|existing)|--[\w-]+")

ONLY_WHEN = {
    About.COPIES: ", and needs a copied member",
    About.UNSETTLED: ", but a member has a leader or is starting",
    About.OUTDATED: ", and a member has had newer files",
    About.ETCD: ", and a member runs etcd",
}
"""How the page continues the reason for a wait, if a remedy applies only to some cases of it."""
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


def _capitalized(text: str) -> str:
    return text[0].upper() + text[1:]


def _link(procedure: str) -> str:
    return f"[{procedure}](../operating/procedures.md#{procedure})"


def _markdown(text: str) -> str:
    """Mark the flags in printed advice as code, and turn its procedures into links."""
    text = PROCEDURE.sub(lambda found: f"See {_link(found[1])}.", text)
    text = MENTION.sub(lambda found: _link(found[0]), text)
    return FLAG.sub(lambda found: found[1] or f"`{found[0]}`", text)


def _problems() -> str:
    lines = ["| kind | meaning | remedy |", "|---|---|---|"]
    first_with: dict[str, str] = {}
    for name, kind in all_kinds().items():
        label = f"**`{name}`**" if kind.is_urgent else f"`{name}`"
        first = first_with.setdefault(kind.advice, name)
        advice = _markdown(kind.advice).replace("Follow the steps", "Follow [the steps](#waits)")
        if first != name and "#waits" not in advice:
            advice = f"As for `{first}`."
        lines.append(f"| {label} | {_markdown(kind.summary)}{DETAILS.get(name, '')}. | {advice} |")
    return "\n".join(lines)


def _way_out(row: Words) -> str:
    names = "the member" if row.about is About.MEMBER else "NAME"
    chosen = ("replace-member", "rejoin-member") if row.procedure == NEW_ID else (row.procedure,)
    text = row.text.format(names=names, option="ID").removeprefix("Otherwise ")
    parts = (
        _capitalized(
            text.replace(procedures.ADD_MEMBER, "see [Add a member](../operating/members.md#add-a-member).")
        ),
        f"See {' or '.join(map(_link, chosen))}." if row.procedure else row.loses,
        row.note.format(fallback="force-new-cluster or the procedure restore-backup"),
    )
    return _markdown(" ".join(filter(None, parts)))


def _waits() -> str:
    reasons = defaultdict(list)
    for obstacle in Obstacle:
        for way in (*(step for step in obstacle.steps if step.says_loss), *obstacle.ways_out):
            reason = obstacle.meaning.format("NAME") + ONLY_WHEN.get(way.value.about, "")
            reasons[way].append(_markdown(_capitalized(reason)) + ".")
    rows = (f"| {' '.join(causes)} | {_way_out(way.value)} |" for way, causes in reasons.items())
    return "\n".join(["| reasons for the wait | the way out |", "|---|---|", *rows])


def _steps(printed: str) -> str:
    """Return the text of a procedure as a numbered list, followed by what it loses."""
    text = _capitalized(printed.partition(": ")[2]).replace("Stop it,", "Stop the member,")
    steps = STEP_END.split(_markdown(text).replace("../operating/procedures.md", ""))
    loss = f"\n\n**{steps.pop()}**" if re.search("lost|loses|no longer", steps[-1]) else ""
    listed = "\n".join(f"{number}. {step}" for number, step in enumerate(steps, 1))
    return (listed if len(steps) > 1 else steps[0]) + loss


def _procedures() -> dict[str, str]:
    blocks = {"repair-files with peers": _steps(procedures.repair_files("NAME", has_peers=True))}
    for name, function in inspect.getmembers(procedures, inspect.isfunction):
        if not name.startswith("_"):
            first = [parameter.upper() for parameter in inspect.signature(function).parameters][:1]
            blocks[name.replace("_", "-")] = _steps(function(*first))
    return blocks


def _filled(page: Path, blocks: dict[str, str]) -> str:
    text = page.read_text()
    for name, block in blocks.items():
        begin, end = f"<!-- {name}: made by scripts/pages/problems_doc.py -->\n", f"<!-- end of {name} -->\n"
        before, _, rest = text.partition(begin)
        assert end in rest, f"{page} lacks the marks for {name}"
        text = f"{before}{begin}\n{block}\n\n{rest[rest.index(end) :]}"
    return text


def fresh_pages() -> dict[Path, str]:
    """Return the documents with new text between the marks."""
    return {
        PROBLEMS_PAGE: _filled(PROBLEMS_PAGE, {"problems": _problems(), "waits": _waits()}),
        PROCEDURES_PAGE: _filled(PROCEDURES_PAGE, _procedures()),
    }


if __name__ == "__main__":
    for path, fresh in fresh_pages().items():
        path.write_text(fresh)
