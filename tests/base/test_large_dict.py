"""Compares ``LargeDict`` with ``dict``."""

import random

from kvorum.base.large_dict import LargeDict
from tests.support.counting.work import peak_bytes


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


def test_no_insertion_copies_many_keys() -> None:
    """A dict copies itself when it grows, which blocks the event loop if it has millions of keys."""
    keys = [b"%d" % number for number in range(6000)]

    def largest_copy(table) -> int:
        return max(peak_bytes(table.__setitem__, key, key) for key in keys)

    assert largest_copy(LargeDict()) < largest_copy({}) / 20
