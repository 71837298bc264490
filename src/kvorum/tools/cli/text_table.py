"""Tables in the format of etcdctl and etcdutl: a centred header in capitals, and right-aligned cells.

Source of behaviour: the ``tablewriter`` package with etcdctl's settings.
"""

import unicodedata
from collections.abc import Sequence


def render(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return the table. Each line ends with a newline."""
    titles = [title.upper().replace("_", " ") for title in header]
    widths = [max(map(_width, column)) for column in zip(titles, *rows, strict=True)]
    rules = ["─" * (width + 2) for width in widths]
    lines = [
        "┌" + "┬".join(rules) + "┐",
        _line([_centred(title, width) for title, width in zip(titles, widths, strict=True)]),
    ]
    if rows:
        lines.append("├" + "┼".join(rules) + "┤")
    lines += [_line([_right(cell, width) for cell, width in zip(row, widths, strict=True)]) for row in rows]
    lines.append("└" + "┴".join(rules) + "┘")
    return "".join(line + "\n" for line in lines)


def _line(cells: Sequence[str]) -> str:
    return "│ " + " │ ".join(cells) + " │"


def _width(text: str) -> int:
    return sum(2 if unicodedata.east_asian_width(char) in "FW" else 1 for char in text)


def _right(text: str, width: int) -> str:
    return " " * (width - _width(text)) + text


def _centred(text: str, width: int) -> str:
    gap = width - _width(text)
    left = gap // 2
    return " " * left + text + " " * (gap - left)
