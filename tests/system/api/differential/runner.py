"""Run a program on both servers, compare the responses, and shrink programs that get different ones."""

from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, final

from tests.system.api.differential.difference import first_difference, in_one_line
from tests.system.api.differential.normalize import without_ids
from tests.system.api.differential.side import Side
from tests.system.api.differential.steps import Step
from tests.system.api.differential.streams import StuckError

__all__ = ["Pair", "Sides", "shrunk", "without_ids"]

Sides = tuple[Side, Side]


@final
class Pair:
    """Two servers that run the same programs.

    If a server gets stuck, both are replaced before the next one.
    """

    def __init__(self, start: Callable[[], Sides]) -> None:
        self._start: Final = start
        self._sides = start()
        self._stuck = False
        self._threads: Final = ThreadPoolExecutor(2, "side")

    @property
    def outcomes(self) -> Counter[str]:
        """How the unary calls of the programs have ended on the first server."""
        return self._sides[0].outcomes

    def run(self, steps: Sequence[Step]) -> str | None:
        """Run a program on emptied stores. Returns a description of the first difference, or None."""
        if self._stuck:
            self._replace()
        self._begin()
        futures = [self._threads.submit(self._answers, side, steps) for side in self._sides]
        first, second = [future.result() for future in futures]
        names = [side.name for side in self._sides]
        for number, (one, other) in enumerate(zip(first, second, strict=False)):
            if one != other:
                return _described(steps, number, names, (one, other))
        if len(first) != len(second):
            return _described(steps, min(len(first), len(second)) - 1, names, (first[-1], second[-1]))
        return f"both: {first[-1]}" if self._stuck else None

    def close(self) -> None:
        """Close all open calls and streams."""
        for side in self._sides:
            side.close()
        self._threads.shutdown()

    def _begin(self) -> None:
        """Empty both stores and bring them to the same revision, without history."""
        revision = max(side.clean() for side in self._sides) + 4
        for side in self._sides:
            side.begin(revision)

    def _answers(self, side: Side, steps: Sequence[Step]) -> list[object]:
        answers: list[object] = []
        try:
            side.run(steps, answers)
        except StuckError as stuck:
            answers.append(f"stuck: {stuck}")
            self._stuck = True
        return answers

    def _replace(self) -> None:
        for side in self._sides:
            side.close()
        self._sides = self._start()
        self._stuck = False


def shrunk(pair: Pair, steps: Sequence[Step]) -> list[Step]:
    """Remove steps as long as the remaining ones still get different responses."""
    left = list(steps)
    size = len(left) // 2
    while size:
        at = 0
        while at < len(left):
            fewer = left[:at] + left[at + size :]
            if fewer and pair.run(fewer) is not None:
                left = fewer
            else:
                at += size
        size //= 2
    return left


def _described(steps: Sequence[Step], number: int, names: Sequence[str], answers: Sequence[object]) -> str:
    where = f"step {number}" if number < len(steps) else "the delivered watch events"
    done = "\n".join(f"  {at}: {in_one_line(step)}" for at, step in enumerate(steps[: number + 1]))
    path, *parts = first_difference(answers[0], answers[1])
    shown = "\n".join(f"  {name}: {in_one_line(part)}" for name, part in zip(names, parts, strict=True))
    return f"{where} differs:\n{done}\nat {path or 'the answer'}\n{shown}"
