"""Write the table in docs/concepts/integrity.md from the rules in ``server/integrity.py``.

The text between the two marks is generated. All other text is written by hand.
"""

from pathlib import Path

from kvorum.server.integrity import TABLE, Cause, LeadLevel, ReadLevel

PAGE = Path(__file__).resolve().parents[2] / "docs" / "concepts" / "integrity.md"
BEGIN, END = "<!-- causes: made by scripts/pages/integrity_doc.py -->\n", "<!-- end of causes -->\n"
COLUMNS = ("the member", "problem", "votes", "acknowledges", "serves reads", "leads", "uploads")
COLUMNS += ("replaces itself with", "otherwise ends when")
READS = {
    ReadLevel.NOTHING: "no",
    ReadLevel.LOGINS: "only logins",
    ReadLevel.SERIALIZABLE: "serializable ones",
}
LEADS = {LeadLevel.NEVER: "no", LeadLevel.HANDS_OVER: "hands over"}


def _row(cause: Cause) -> str:
    (vote, acknowledge, read, lead, upload), problem, flag, ends_when = TABLE[cause]
    said = {True: "yes", False: "no"}
    cells = [cause.value, problem and f"`{problem}`", said[vote], said[acknowledge], READS.get(read, "yes")]
    cells += [LEADS.get(lead, "yes"), said[upload], flag and f"`{flag}`", ends_when]
    return f"| {' | '.join(cells)} |\n"


def fresh_page() -> str:
    """Return the document with a new table between the marks."""
    before, _, rest = PAGE.read_text().partition(BEGIN)
    _, _, after = rest.partition(END)
    head = f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|\n"
    return f"{before}{BEGIN}\n{head}{''.join(map(_row, Cause))}\n{END}{after}"


if __name__ == "__main__":
    PAGE.write_text(fresh_page())
