"""A breadth-first search, in rounds: all states that need no event, then those that need one, and so on."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from heapq import heappop, heappush
from sys import intern
from typing import Final, NamedTuple, final

from tests.sim.repair_model import consensus, events, judge, members, operating
from tests.sim.repair_model.bounds import SearchBound
from tests.sim.repair_model.world import BrokenRuleError, ModelWorld, Move


class Counterexample(NamedTuple):
    """A broken property, the steps that lead to it, and the last state."""

    rule: str
    steps: list[str]
    world: ModelWorld

    def describe(self) -> str:
        """Return the trace as lines."""
        lines = [f"  {number}. {text}" for number, text in enumerate(self.steps, 1)]
        lines += [f"     {host.describe()}" for host in self.world.hosts if host.name]
        return "\n".join([self.rule, *lines])


@final
class ModelSearch:
    """One search. States are known by their numbers."""

    def __init__(self, bound: SearchBound) -> None:
        self._bound: Final = bound
        first = events.past(bound.members)[-1]
        hosts = tuple(host._replace(repairs=not bound.with_defaults) for host in first.hosts)
        self.worlds: Final = [first._replace(hosts=hosts)]
        self.transitions = 0
        self.unmatched: Final = set(bound.kinds)
        """The kinds that have selected no event so far."""
        self._numbers: Final = {self.worlds[0]: 0}
        self._paths: Final = [(0, 0, "")]
        """For each state, the length of the shortest path, and its last state and step."""
        self._queue: Final = [(0, 0)]
        self._found: Final[list[Counterexample]] = []
        self._first = 0
        """The first state of this round."""
        self._open: set[int] = set()
        """The states of this round in which another event may happen."""

    def violations(self) -> Iterator[Counterexample]:
        """Search, and yield the violations, first those with the fewest events and steps."""
        bound = self._bound
        yield from self._round()
        for _ in range(bound.events):
            sources, self._open, self._first = self._open, set(), len(self.worlds)
            for number in sorted(sources):
                self._open.update(self._take(number, self._events(number)))
            self._open -= {-1, *sources}
            yield from self._round()

    def _events(self, number: int) -> list[Move]:
        bound, world = self._bound, self.worlds[number]
        moves = events.possible(world, bound)
        if bound.is_reduced and not number:
            moves = (move for move in moves if f"host {bound.members}" not in move[0])
        if not (bound.with_mistakes or bound.kinds):
            moves = (move for move in moves if not move[0].startswith(events.MISTAKES))
        selected = [move for move in moves if move[0].startswith(bound.kinds or "")]
        self.unmatched.difference_update(
            [kind for kind in self.unmatched for text, _ in selected if text.startswith(kind)]
        )
        return selected

    def _round(self) -> Iterator[Counterexample]:
        automatic: dict[int, list[int]] = {}
        every: dict[int, list[int]] = {}
        while self._queue or self._found:
            if self._found:
                yield self._found.pop()
            elif (number := heappop(self._queue)[1]) not in every:
                try:
                    automatic[number], every[number] = self._expand(number)
                except (BrokenRuleError, AssertionError) as error:
                    every[number] = []
                    self._fail(number, error)
        for edges, text in (
            (automatic, "the members never come to rest"),
            (every, "the advice leads in a circle"),
        ):
            if caught := trapped(edges):
                self._fail(min(caught, key=self._paths.__getitem__), BrokenRuleError(f"strength: {text}"))
                yield self._found.pop()

    def _expand(self, number: int) -> tuple[list[int], list[int]]:
        """Return the successors by the members' own steps, and all successors."""
        bound, world = self._bound, self.worlds[number]
        elections = consensus.elections(world, with_idle=bound.with_idle)
        automatic = self._take(number, [*members.checks(world, bound, is_late=False), *elections])
        automatic = automatic or self._take(number, [("time passes", partial(members.waited, world))])
        automatic = automatic or self._take(number, members.checks(world, bound, is_late=True))
        if bound.with_stale:
            self._take(number, members.delays(world))
        if automatic and not self._bound.is_anytime:
            return automatic, automatic
        self._open.add(number)
        if not automatic:
            judge.rest(world, operating.advice_in(world))
        manual = self._take(number, operating.manual_steps(world, is_in_order=self._bound.is_reduced))
        if not (automatic or manual):
            manual = self._take(number, operating.remedies(world))
            judge.strength(world, has_remedy=bool(manual))
        return automatic, automatic + manual

    def _take(self, source: int, moves: Iterable[Move]) -> list[int]:
        """Return the other states to which moves lead, and -1 for a move that breaks a property."""
        targets, length = [], self._paths[source][0] + 1
        for text, move in moves:
            try:
                world = consensus.settled(move())
            except (BrokenRuleError, AssertionError) as error:
                self._fail(source, error, text)
                targets.append(-1)
                continue
            number = self._numbers.setdefault(world, len(self.worlds))
            if is_new := number == len(self.worlds):
                self.worlds.append(world)
                self._paths.append((0, 0, ""))
            if is_new or (number >= self._first and length < self._paths[number][0]):
                self._paths[number] = length, source, intern(text)
                heappush(self._queue, (length, number))
            if number != source:
                targets.append(number)
        self.transitions += len(targets)
        return targets

    def _fail(self, number: int, error: Exception, *last: str) -> None:
        world, steps = self.worlds[number], list(last)
        while number:
            _, number, text = self._paths[number]
            steps.append(text)
        rule = str(error) if isinstance(error, BrokenRuleError) else f"assertion: {error}"
        self._found.append(Counterexample(rule, steps[::-1], world))


def trapped(edges: dict[int, list[int]]) -> set[int]:
    """Return the states from which no path leads to a state without successors."""
    sources = defaultdict(list)
    for source, targets in edges.items():
        for target in targets:
            sources[target].append(source)
    caught = {number for number, targets in edges.items() if targets}
    free = [number for number in sources if number not in caught]
    while free:
        for source in sources[free.pop()]:
            if source in caught:
                caught.remove(source)
                free.append(source)
    return caught
