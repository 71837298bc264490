"""The interval tree and the range index, compared with a list of ranges."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.base.key_range import prefix_end
from kvorum.state.watch.intervals import IntervalTree
from kvorum.state.watch.ranges import MAX_PREFIX_LENGTHS, RangeIndex
from tests.state.watch.invariants import check_ranges, check_tree
from tests.support.examples import examples

KEYS = st.binary(max_size=3) | st.sampled_from([b"a", b"ab", b"abc", b"b", b"\xff", b"a\xff", b"\xff\xff"])
Range = tuple[bytes, bytes | None]


def holds(span: Range, key: bytes) -> bool:
    start, end = span
    return start <= key and (end is None or key < end)


class Counted(bytes):
    """A key that counts its comparisons."""

    comparisons = 0

    def __le__(self, other: bytes) -> bool:
        Counted.comparisons += 1
        return bytes.__le__(self, other)

    def __lt__(self, other: bytes) -> bool:
        Counted.comparisons += 1
        return bytes.__lt__(self, other)

    def __ge__(self, other: bytes) -> bool:
        Counted.comparisons += 1
        return bytes.__ge__(self, other)

    def __gt__(self, other: bytes) -> bool:
        Counted.comparisons += 1
        return bytes.__gt__(self, other)

    __hash__ = bytes.__hash__

    def __eq__(self, other: object) -> bool:
        return bytes.__eq__(self, other)


def ranges() -> st.SearchStrategy[Range]:
    spans = st.tuples(KEYS, KEYS).filter(lambda pair: pair[0] < pair[1])
    prefixes = KEYS.filter(bool).map(lambda key: (key, prefix_end(key)))
    froms = KEYS.map(lambda key: (key, None))
    return spans | prefixes | froms


@given(st.lists(st.tuples(st.booleans(), KEYS, KEYS), max_size=60), st.lists(KEYS, min_size=1, max_size=10))
def test_the_tree_finds_what_a_scan_finds(
    steps: list[tuple[bool, bytes, bytes]], points: list[bytes]
) -> None:
    tree: IntervalTree[tuple[bytes, bytes]] = IntervalTree()
    model: set[tuple[bytes, bytes]] = set()
    for add, start, end in steps:
        if add and start < end and (start, end) not in model:
            tree.add(start, end, (start, end))
            model.add((start, end))
        elif model and not add:
            victim = min(model, key=lambda span: (abs(len(span[0]) - len(start)), span))
            tree.remove(*victim)
            model.remove(victim)
        check_tree(tree)
    assert len(tree) == len(model)
    for point in points:
        found: list[tuple[bytes, bytes]] = []
        tree.stab(point, found)
        assert sorted(found) == sorted(span for span in model if holds(span, point))


@given(
    st.lists(st.tuples(st.sampled_from("aaarp"), ranges()), max_size=50),
    st.lists(KEYS, min_size=1, max_size=8),
)
def test_the_index_finds_what_a_scan_finds(steps: list[tuple[str, Range]], keys: list[bytes]) -> None:
    index: RangeIndex[Range] = RangeIndex()
    model: list[Range] = []
    for step, span in steps:
        if step == "a" and span not in model:
            index.add(*span, span)
            model.append(span)
        elif step == "r" and model:
            victim = model.pop(len(span[0]) % len(model))
            index.remove(*victim)
        elif step == "p" and model:
            start, end, value = index.pop()
            assert value == (start, end)
            model.remove((start, end))
        check_ranges(index)
    assert len(index) == len(model)
    for key in keys:
        found: list[Range] = []
        index.stab(key, found)
        assert sorted(found, key=repr) == sorted((span for span in model if holds(span, key)), key=repr)
    assert all(index.get(*span) == span for span in model)


@given(st.sets(ranges(), max_size=40), st.lists(ranges(), max_size=40), KEYS, st.integers(1, 4))
def test_a_lazy_search_finds_each_range_that_stays(
    spans: set[Range], changes: list[Range], key: bytes, at_once: int
) -> None:
    """After each result, a range is added or removed."""
    index: RangeIndex[Range] = RangeIndex()
    for span in spans:
        index.add(*span, span)
    stayed = spans.copy()
    found = []
    for value in index.stab_lazily(key, at_once):
        found.append(value)
        if changes:
            span = changes.pop()
            stayed.discard(span)
            if index.get(*span) is None:
                index.add(*span, span)
            else:
                index.remove(*span)
    assert all(holds(span, key) for span in found)
    assert all(found.count(span) == 1 for span in stayed if holds(span, key))


@given(KEYS, KEYS)
def test_a_prefix_range_contains_exactly_its_keys(prefix: bytes, key: bytes) -> None:
    assert holds((prefix, prefix_end(prefix)), key) == key.startswith(prefix)


def test_prefixes_of_too_many_lengths_are_found_in_the_tree() -> None:
    index: RangeIndex[int] = RangeIndex()
    lengths = range(1, 2 * MAX_PREFIX_LENGTHS)
    for length in lengths:
        index.add(b"x" * length, prefix_end(b"x" * length), length)
    check_ranges(index)
    found: list[int] = []
    index.stab(b"x" * 40, found)
    assert sorted(found) == list(range(1, 41))
    for length in lengths:
        index.remove(b"x" * length, prefix_end(b"x" * length))
        check_ranges(index)
    assert len(index) == 0


def _prefixes(number: int) -> Range:
    return b"%06d/" % number, b"%06d0" % number


def _spans(number: int) -> Range:
    return b"%06d/b" % number, b"%06d/y" % number


@pytest.mark.parametrize("span", [_prefixes, _spans])
@pytest.mark.long
def test_unrelated_ranges_cost_few_comparisons(span: Callable[[int], Range]) -> None:
    index: RangeIndex[int] = RangeIndex()
    for number in range(100_000):
        index.add(*span(number), number)
    Counted.comparisons = 0
    found: list[int] = []
    index.stab(Counted(b"054321/k"), found)
    assert found == [54321]
    assert Counted.comparisons <= 3 * 20


@settings(max_examples=examples(20))
@given(st.permutations(range(64)))
def test_the_tree_stays_balanced_for_any_order(order: list[int]) -> None:
    tree: IntervalTree[int] = IntervalTree()
    for number in order:
        tree.add(b"%02d" % number, b"%02d" % (number + 1), number)
        check_tree(tree)
    for number in order[::2]:
        tree.remove(b"%02d" % number, b"%02d" % (number + 1))
        check_tree(tree)
