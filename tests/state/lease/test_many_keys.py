"""Leases with very many keys: no step copies them all."""

import random
import tracemalloc

import pytest

from tests.state.lease.test_lessor import lessor


@pytest.mark.parametrize("seed", range(30))
@pytest.mark.long
def test_a_listing_has_the_keys_of_its_start(seed: int) -> None:
    chance, leases = random.Random(seed), lessor()

    def change(count: int) -> None:
        for _ in range(count):
            key, lease_id = b"%d" % chance.randrange(5 + 5 * seed), chance.randrange(3)
            if not lease_id:
                leases.detach(key)
            elif chance.random() < 0.01:
                leases.revoke(lease_id)
                leases.grant(lease_id, 60, 0.0)
            else:
                leases.attach(key, lease_id)

    leases.grant(1, 60, 0.0)
    leases.grant(2, 60, 0.0)
    for limit in range(1, 10):
        change(100)
        expected, listed = leases.keys(1), []
        for page in leases.key_pages(1, limit):
            assert len(page) <= limit
            listed += page
            change(chance.randrange(20))
        assert listed == expected
    assert not leases._listings


def test_no_step_allocates_memory_for_all_keys() -> None:
    """A plain dict copies itself when it gets key number 43,691."""
    leases = lessor()
    leases.grant(1, 60, 0.0)
    for number in range(43_600):
        leases.attach(b"%d" % number, 1)
    tracemalloc.start()
    try:
        assert sum(map(len, leases.key_pages(1, 512))) == 43_600
        assert tracemalloc.get_traced_memory()[1] < 100_000
        for number in range(43_600, 43_700):
            leases.attach(b"%d" % number, 1)
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()


def test_pages_of_long_keys_are_short() -> None:
    """A step compares the keys of its page with those that have changed."""
    leases = lessor()
    leases.grant(1, 60, 0.0)
    keys = [b"a", *(b"k" * 400_000 + b"%02d" % number for number in range(20))]
    for key in keys:
        leases.attach(key, 1)
    listing = leases.key_pages(1, 512)
    pages = [next(listing)]
    for key in keys[::2]:
        leases.detach(key)
    pages += listing
    assert max(sum(map(len, page)) for page in pages) < 1024 * 1024
    assert [key for page in pages for key in page] == keys


def test_a_long_key_does_not_shorten_the_pages_before_it() -> None:
    leases = lessor()
    leases.grant(1, 60, 0.0)
    for key in (*(b"%d" % number for number in range(500)), b"k" * 1_200_000):
        leases.attach(key, 1)
    assert [*map(len, leases.key_pages(1, 512))] == [500, 1]
