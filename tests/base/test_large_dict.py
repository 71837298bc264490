"""Compares ``LargeDict`` with ``dict``."""

import random
import time

import pytest

from kvorum.base.large_dict import LargeDict


def test_it_behaves_like_a_dict() -> None:
    chance = random.Random(1)
    large: LargeDict[int] = LargeDict()
    plain: dict[bytes, int] = {}
    for number in range(20_000):
        key = b"%d" % chance.randrange(3000)
        assert large.get(key) == plain.get(key)
        assert (key in large) == (key in plain)
        if chance.random() < 0.6:
            large[key] = plain[key] = number
        elif chance.random() < 0.5:
            assert large.pop(key) == plain.pop(key, None)
        elif key in plain:
            assert large[key] == plain[key]
            del large[key], plain[key]
    assert dict(large.items()) == plain
    assert sorted(large) == sorted(plain)
    assert len(large) == len(plain) > 1000
    assert large.values_of(plain) == [*plain.values()]
    large.clear_gradually()
    assert not len(large)


def insertion_seconds() -> list[float]:
    """Fill a new dictionary, and return the processor time for each thousand keys."""
    large: LargeDict[bytes] = LargeDict()
    times = []
    for first in range(0, 720_000, 1000):
        keys = [b"%d" % number for number in range(first, first + 1000)]
        began = time.thread_time()
        for key in keys:
            large[key] = key
        times.append(time.thread_time() - began)
    return times


@pytest.mark.long
def test_no_insertion_takes_long() -> None:
    """A dict copies itself when it grows: at 700,000 keys, one insertion takes as long as 200,000 others.

    It does so at the same key in each run. A pause of the machine does not.
    """
    times = [*map(min, insertion_seconds(), insertion_seconds())]
    assert max(times) < sum(times) / 40
