"""Compares sorting in parts with ``sorted``."""

import gc
import random
from functools import cache

import pytest

from kvorum.storage.mvcc.keyvalue import encode, key_of, value_of
from kvorum.storage.mvcc.sorting import MOST_TOP_ITEMS, RUN_SIZE, Sorter, TopItems

SIZE = 12 * RUN_SIZE + 17


@cache
def random_items(different: int) -> list[bytes]:
    """Return items that end with their number, because equal items must keep their order."""
    chance = random.Random(different)
    return [b"%09d/%d" % (chance.randrange(different), number) for number in range(SIZE)]


@pytest.mark.long
@pytest.mark.parametrize("limit", [0, 1, 500, SIZE // 2])
@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("different", [1, 3, 1000, 10**9])
def test_parts_are_in_order_and_small(different: int, descending: bool, limit: int) -> None:
    items = random_items(different)
    sorter: Sorter[bytes] = Sorter(lambda item: item[:9], descending, limit)
    for at in range(0, SIZE, 300):
        sorter.add(items[at : at + 300])
    parts = list(sorter.parts())
    expected = sorted(items, key=lambda item: item[:9], reverse=descending)
    found = [item for part in parts for item in part]
    assert found[: limit or SIZE] == expected[: limit or SIZE]
    assert max(map(len, parts)) <= 3 * RUN_SIZE


def test_the_garbage_collector_need_not_scan_all_items_at_once() -> None:
    """Otherwise one collection would take 100 ms for a million items."""
    sorter: Sorter[bytes] = Sorter(key_of, descending=False, limit=0)
    for number in range(10):
        sorter.add([b"%d/%d" % (number, item) for item in range(RUN_SIZE)])
    assert not [found for found in gc.get_objects() if type(found) is tuple and len(found) == RUN_SIZE]


@pytest.mark.long
@pytest.mark.parametrize("limit", [1, 100, MOST_TOP_ITEMS])
@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("different", [1, 3, 1000])
def test_the_top_items_do_not_depend_on_the_input_order(different: int, descending: bool, limit: int) -> None:
    chance = random.Random(limit)
    kvs = [encode(b"%05d" % n, 1, 1, 1, b"%d" % chance.randrange(different), 0) for n in range(3 * RUN_SIZE)]
    expected = sorted(kvs, key=value_of, reverse=descending)[:limit]
    assert expected == sorted(sorted(kvs, key=key_of), key=value_of, reverse=descending)[:limit]
    chance.shuffle(kvs)
    best = TopItems(value_of, descending, limit)
    for at in range(0, len(kvs), 500):
        best.add(kvs[at : at + 500])
    assert best.result() == expected


def test_no_step_reads_all_samples() -> None:
    """The samples of a million items lie far apart in memory, so each takes several microseconds."""
    read: list[bytes] = []

    def field(item: bytes) -> bytes:
        read.append(item)
        return item

    sorter, items = Sorter(field, False, 0), random_items(SIZE)
    for at in range(0, SIZE, RUN_SIZE):
        sorter.add(items[at : at + RUN_SIZE])
    read.clear()
    for _ in sorter.parts():
        assert len(read) < 2 * RUN_SIZE
        read.clear()


def test_every_item_is_a_candidate_until_the_limit_is_reached() -> None:
    best, late = TopItems(value_of, False, 2), encode(b"c", 1, 1, 1, b"z", 0)
    best.add([encode(b"a", 1, 1, 1, bytes(1 << 20), 0)])
    assert best.is_candidate(late)
    best.add([encode(b"b", 1, 1, 1, bytes(1 << 20), 0)])
    assert not best.is_candidate(late)


@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("limit", [1, 120])
@pytest.mark.long
def test_only_the_first_of_long_items_are_kept(descending: bool, limit: int) -> None:
    chance = random.Random(limit)
    values = [b"%d" % chance.randrange(20) + bytes(chance.choice([9, 100_000])) for _ in range(800)]
    kvs = [encode(b"%05d" % number, 1, 1, 1, value, 0) for number, value in enumerate(values)]
    expected = sorted(kvs, key=value_of, reverse=descending)[:limit]
    chance.shuffle(kvs)
    best = TopItems(value_of, descending, limit)
    for at in range(0, len(kvs), 10):
        best.add(kvs[at : at + 10])
        assert len(best._found) <= limit
    assert best.result() == expected
