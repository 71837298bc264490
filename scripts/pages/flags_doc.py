"""Write the flags in docs/reference/configuration.md from ``flag_table.py``. ``--check`` only compares.

The text between the two marks is generated. All other text is written by hand.
"""

import sys
from pathlib import Path

from kvorum.config.feature_gates import FLAGS_OF_GATES, GATES
from kvorum.config.flag_support import GATES_WITHOUT_EFFECT, NO_EFFECT, UNSUPPORTED
from kvorum.config.flag_table import DOCUMENTED, RENAMED_FLAGS
from kvorum.config.flags import Flag

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference" / "configuration.md"
BEGIN, END = "<!-- flags: made by scripts/pages/flags_doc.py -->\n", "<!-- end of flags -->\n"


def table() -> str:
    """Return the tables of all groups of flags."""
    groups: dict[str, list[Flag]] = {}
    for flag in DOCUMENTED:
        groups.setdefault(flag.group, []).append(flag)
    parts = []
    for group, flags in groups.items():
        rows = [_row(flag) for flag in flags if not _only_adds_prefix(flag)]
        head = "| flag | default | meaning |\n|---|---|---|\n"
        parts.append(f"### {group[0].upper()}{group[1:]}\n\n{head}{''.join(rows)}")
        if older := ",\n".join(f"`--{flag.name}`" for flag in flags if _only_adds_prefix(flag)):
            parts.append(f"These are older names of the same flags without `experimental-`:\n{older}.\n")
    return "\n".join((*parts, _gates()))


def _only_adds_prefix(flag: Flag) -> bool:
    """Return whether a flag is an older name that differs from the current flag only in its prefix."""
    name = flag.name.removeprefix("experimental-")
    has_same_default = any(other.name == name and other.default == flag.default for other in DOCUMENTED)
    return RENAMED_FLAGS.get(flag.name) == name and has_same_default


def _gates() -> str:
    rows = [
        f"| `{name}` | {gate.stage.lower()} | `{str(gate.default).lower()}` | {_gate_here(name)} |\n"
        for name, gate in GATES.items()
    ]
    head = "| feature | stage | default | in Kvorum |\n|---|---|---|---|\n"
    return (
        f"### Feature gates\n\n`--feature-gates=Name=true,Other=false` sets these.\n\n{head}{''.join(rows)}"
    )


def _gate_here(name: str) -> str:
    return f"no effect: {GATES_WITHOUT_EFFECT[name]}" if name in GATES_WITHOUT_EFFECT else "yes"


def _row(flag: Flag) -> str:
    default = flag.shown_default or flag.default
    shown = f"`{default}`" if default else ""
    return f"| `--{flag.name}` | {shown} | {flag.help.replace('|', chr(92) + '|')}{_here(flag.name)} |\n"


def _here(name: str) -> str:
    """Return what Kvorum does with a flag that does not simply work, as a sentence after its help text."""
    if name in FLAGS_OF_GATES:
        return f" Sets the feature gate `{FLAGS_OF_GATES[name]}`."
    if name in UNSUPPORTED:
        return f" **Refused:** {UNSUPPORTED[name]}."
    return f" **No effect:** {NO_EFFECT[name]}." if name in NO_EFFECT else ""


def page_with_table(page: str) -> str:
    """Return the document with new tables between the marks."""
    before, _, rest = page.partition(BEGIN)
    _, _, after = rest.partition(END)
    return f"{before}{BEGIN}\n{table()}\n{END}{after}"


def main() -> int:
    """Write or compare the document. Return the exit status."""
    page = PAGE.read_text()
    fresh = page_with_table(page)
    if "--check" in sys.argv[1:]:
        return int(page != fresh)
    PAGE.write_text(fresh)
    return 0


if __name__ == "__main__":
    sys.exit(main())
