"""Draw the ratios to etcd as an SVG chart, with a line for each row and a logarithmic axis."""

import math
from collections.abc import Iterator, Sequence
from html import escape
from typing import Final

from bench.harness.lines import LEVEL, Line, Ratio, ratio_text
from bench.harness.servers import COMPILED, ETCD

_WIDTH: Final = 880
_LEFT: Final = 550
_RIGHT: Final = 810
"""The ends of the axis. The titles and the values are to its left, and the ratios to its right."""
_VALUE_COLUMNS: Final = (442, 518)
_TOP: Final = 88
_ROW_HEIGHT: Final = 26
_TICKS: Final = (0.1, 0.2, 0.5, 1, 2, 5)
"""A ratio beyond these is drawn at the end of the axis, so that one outlier does not squeeze the others."""
# The chart has its own background, because the theme of a page can differ from that of the system.
_STYLE: Final = """
svg { --page: #fff; --stripe: #f3f5f7; --grid: #d0d7de; --ink: #1f2328; --blue: #0969da; --orange: #bc4c00 }
@media (prefers-color-scheme: dark) { svg {
  --page: #0d1117; --stripe: #171d26; --grid: #3d444d; --ink: #e6edf3; --blue: #58a6ff; --orange: #f0883e
} }
text { font: 13px Helvetica, Arial, sans-serif; fill: var(--ink) }
.bold { font-weight: bold }
.page { fill: var(--page) }
.stripe { fill: var(--stripe) }
.grid { stroke: var(--grid) }
.equal { stroke: var(--ink); stroke-width: 1.5 }
.Kvorum { fill: var(--blue); stroke: var(--blue) }
.etcd { fill: var(--orange); stroke: var(--orange) }
.level { fill: var(--page); stroke: var(--ink) }
"""
_HEADING: Final = "Kvorum's cost divided by that of etcd 3.7 (throughputs are inverted)"


def _x(ratio: float) -> float:
    low, high = _TICKS[0], _TICKS[-1]
    return round(_LEFT + (_RIGHT - _LEFT) * math.log(min(max(ratio, low), high) / low, high / low), 1)


def _text(x: float, y: float, text: str, anchor: str = "end", *, is_bold: bool = False) -> str:
    style = ' class="bold"' if is_bold else ""
    return f'<text x="{x:g}" y="{y + 4:g}" text-anchor="{anchor}"{style}>{escape(text)}</text>'


def _legend() -> Iterator[str]:
    yield _text(12, 18, _HEADING, "start", is_bold=True)
    yield _text(12, 38, "A dot is the median of the rounds, and its line is their range.", "start")
    yield _text(_x(1) - 8, 38, "← Kvorum is ahead", is_bold=True)
    yield _text(_x(1) + 8, 38, "etcd is ahead →", "start", is_bold=True)
    for x, heading in zip((*_VALUE_COLUMNS, _WIDTH - 10), ("etcd", "Kvorum", "ratio"), strict=True):
        yield _text(x, _TOP - 25, heading, is_bold=True)


def _axis(bottom: int) -> Iterator[str]:
    for tick in _TICKS:
        ends = f"M{_x(tick)} {_TOP - _ROW_HEIGHT // 2}V{bottom - _ROW_HEIGHT // 2}"
        yield f'<path class="{"equal" if tick == 1 else "grid"}" d="{ends}"/>'
        yield _text(
            _x(tick), _TOP - 25, {_TICKS[0]: "≤", _TICKS[-1]: "≥"}.get(tick, "") + str(tick), "middle"
        )


def _row(row: tuple[Line, Ratio], y: int) -> str:
    line, ratio = row
    values = zip(_VALUE_COLUMNS, map(line.shown, (ETCD, COMPILED)), strict=True)
    return (
        _text(12, y, line.row.title, "start")
        + "".join(_text(x, y, value) for x, value in values)
        + f'<g class="{ratio.ahead}" stroke-width="2"><path d="M{_x(ratio.low)} {y}H{_x(ratio.high)}"/>'
        + f'<circle cx="{_x(ratio.median)}" cy="{y}" r="3.5"/></g>'
        + _text(_WIDTH - 10, y, LEVEL if ratio.ahead == LEVEL else ratio_text(ratio.median), is_bold=True)
    )


def svg(rows: Sequence[tuple[Line, Ratio]]) -> str:
    """Return the chart of these rows."""
    bottom = _TOP + len(rows) * _ROW_HEIGHT
    places, height = range(_TOP, bottom, _ROW_HEIGHT), bottom
    size = f'width="{_WIDTH}" height="{height}"'
    stripe = f'class="stripe" width="{_WIDTH}" height="{_ROW_HEIGHT}"'
    lines = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {_WIDTH} {height}" role="img">',
        f"<title>{_HEADING}</title><style>{_STYLE}</style>",
        f'<rect class="page" {size} rx="6"/>',
        *(f'<rect {stripe} y="{y - _ROW_HEIGHT / 2}"/>' for y in places[::2]),
        *_legend(),
        *_axis(bottom),
        *map(_row, rows, places, strict=False),
        "</svg>\n",
    )
    return "\n".join(lines)
