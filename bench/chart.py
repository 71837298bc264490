"""Draw the ratios to etcd as an SVG chart, with a line for each row and a logarithmic axis."""

import math
from collections.abc import Iterable, Iterator
from html import escape
from typing import Final, NamedTuple

_WIDTH: Final = 880
_LEFT: Final = 485
_RIGHT: Final = 800
"""The ends of the axis. The titles are to its left, and the compiled build's ratios to its right."""
_TOP: Final = 84
_ROW_HEIGHT: Final = 13
_TICKS: Final = (0.01, 0.03, 0.1, 0.3, 1, 3, 10)
"""A ratio beyond these is drawn at the end of the axis, so that one outlier does not squeeze the others."""
# The chart has its own background, because the theme of a page can differ from that of the system.
_STYLE: Final = """
svg { --page: #fff; --stripe: #f3f5f7; --grid: #d0d7de; --ink: #1f2328; --blue: #0969da; --orange: #bc4c00 }
@media (prefers-color-scheme: dark) { svg {
  --page: #0d1117; --stripe: #171d26; --grid: #3d444d; --ink: #e6edf3; --blue: #58a6ff; --orange: #f0883e
} }
text { font: 11px Helvetica, Arial, sans-serif; fill: var(--ink) }
.bold { font-weight: bold }
.page { fill: var(--page) }
.stripe { fill: var(--stripe) }
.grid { stroke: var(--grid) }
.etcd { stroke: var(--ink); stroke-width: 1.5 }
.compiled { fill: var(--blue) }
.interpreted { fill: none; stroke: var(--orange); stroke-width: 1.3 }
"""
_HEADING: Final = "Kvorum's cost divided by that of etcd 3.7 (throughputs are inverted)"


class Costs(NamedTuple):
    """The cost of each build in a row, divided by etcd's. Less is better."""

    compiled: float
    interpreted: float
    title: str


def _x(ratio: float) -> float:
    low, high = _TICKS[0], _TICKS[-1]
    return round(_LEFT + (_RIGHT - _LEFT) * math.log(min(max(ratio, low), high) / low, high / low), 1)


def _text(x: float, y: float, text: str, anchor: str = "end", *, is_bold: bool = False) -> str:
    style = ' class="bold"' if is_bold else ""
    return f'<text x="{x:g}" y="{y + 4:g}" text-anchor="{anchor}"{style}>{escape(text)}</text>'


def _mark(build: str, x: float, y: float) -> str:
    return f'<circle class="{build}" cx="{x:g}" cy="{y:g}" r="3.5"/>'


def _legend() -> Iterator[str]:
    yield _text(12, 18, _HEADING, "start", is_bold=True)
    for build, x in (("compiled", 16), ("interpreted", 126)):
        yield _mark(build, x, 40) + _text(x + 9, 40, f"{build} build", "start")
    yield _text(_x(1) - 8, 40, "← Kvorum is better", is_bold=True)
    yield _text(_x(1) + 8, 40, "etcd is better →", "start", is_bold=True)
    yield _text(_WIDTH - 6, _TOP - 20, "compiled")


def _axis(bottom: int) -> Iterator[str]:
    for tick in _TICKS:
        yield f'<path class="{"etcd" if tick == 1 else "grid"}" d="M{_x(tick)} {_TOP - 10}V{bottom}"/>'
        label = {_TICKS[0]: "≤", _TICKS[-1]: "≥"}.get(tick, "") + str(tick)
        yield from (_text(_x(tick), y, label, "middle") for y in (_TOP - 20, bottom + 10))


def _row(costs: Costs, y: int) -> str:
    figure = f"{costs.compiled:.2f}" if costs.compiled >= 0.1 else f"{costs.compiled:.2g}"
    return (
        _text(_LEFT - 10, y, costs.title)
        + _mark("interpreted", _x(costs.interpreted), y)
        + _mark("compiled", _x(costs.compiled), y)
        + _text(_WIDTH - 6, y, figure, is_bold=costs.compiled > 1)
    )


def svg(rows: Iterable[Costs]) -> str:
    """Return the chart, which begins with the compiled build's worst ratio."""
    ordered = sorted(rows, reverse=True)
    bottom = _TOP + len(ordered) * _ROW_HEIGHT
    places, height = range(_TOP, bottom, _ROW_HEIGHT), bottom + 26
    size = f'width="{_WIDTH}" height="{height}"'
    stripe = f'class="stripe" width="{_WIDTH}" height="{_ROW_HEIGHT}"'
    lines = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {_WIDTH} {height}" role="img">',
        f"<title>{_HEADING}</title><style>{_STYLE}</style>",
        f'<rect class="page" {size} rx="6"/>',
        *(f'<rect {stripe} y="{y - _ROW_HEIGHT / 2}"/>' for y in places[::2]),
        *_legend(),
        *_axis(bottom),
        *map(_row, ordered, places),
        "</svg>\n",
    )
    return "\n".join(lines)
