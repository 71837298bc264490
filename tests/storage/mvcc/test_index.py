"""The key set and the key index, compared with sorted lists."""

import random
from functools import partial
from itertools import repeat
from operator import getitem
from threading import Thread

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.base.keyset import LOAD, KeySet
from kvorum.base.large_dict import LargeDict
from kvorum.storage.mvcc.checksum import seal
from kvorum.storage.mvcc.index import KeyIndex
from kvorum.storage.mvcc.keyvalue import encode, encode_key
from kvorum.storage.mvcc.revision import (
    after_main,
    etcd_key,
    from_etcd_key,
    is_tombstone,
    main_of,
    revision,
    sub_of,
)
from kvorum.storage.mvcc.revision_list import RevisionList
from tests.support.examples import examples


def compare_keys(keys: KeySet, twin: list[bytes], start: bytes, end: bytes | None, limit: int) -> None:
    expected = [key for key in twin if key >= start and (end is None or key < end)]
    assert keys.count(start, end) == len(expected)
    assert keys.page(start, end) == expected
    assert keys.page(start, end, limit) == (expected[:limit] if limit else expected)
    assert list(keys.iterate(start, end)) == expected
    assert keys.last(start, end, limit + 1) == expected[: -limit - 2 : -1]
    assert (start in keys) == (start in twin)
    assert keys.rank(start) == sum(key < start for key in twin)


@pytest.mark.long
def test_key_set_over_many_blocks() -> None:
    random_ = random.Random(7)
    keys = KeySet()
    twin: set[bytes] = set()
    # This fills several groups. Blocks are split at random places, and at their ends for ascending keys.
    names = [b"%07d" % number for number in random_.sample(range(10**6), 30 * LOAD)]
    for name in names + [b"9%07d" % number for number in range(60 * LOAD)]:
        keys.add(name)
        twin.add(name)
    keys.check_invariants()
    assert len(keys) == len(twin)
    everything = sorted(twin)
    for _ in range(40):
        start, end = sorted(random_.sample(everything, 2))
        compare_keys(
            keys, everything, start, random_.choice([end, end + b"\0", None]), random_.choice([0, 1, 2000])
        )
    compare_keys(keys, everything, end, start, 0)
    # Remove keys until blocks are merged and deleted.
    for step, name in enumerate(random_.sample(everything, len(everything))):
        keys.remove(name)
        twin.discard(name)
        if step % 8000 == 0:
            keys.check_invariants()
            compare_keys(keys, sorted(twin), names[0], names[1], 10)
    keys.check_invariants()
    assert (len(keys), list(keys), keys.count(b"", None), keys.page(b"", None)) == (0, [], 0, [])
    keys.add(b"again")
    compare_keys(keys, [b"again"], b"", None, 0)


def test_deleting_and_adding_ranges_keeps_blocks_valid() -> None:
    keys = KeySet.of([b"%06d" % number for number in range(20 * LOAD)])
    for number in range(3 * LOAD, 15 * LOAD):
        keys.remove(b"%06d" % number)
    keys.check_invariants()
    for number in range(14 * LOAD, 3 * LOAD, -1):
        keys.add(b"%06d" % number)
    keys.check_invariants()
    assert keys.count(b"", None) == 19 * LOAD


@settings(max_examples=examples(200))
@given(st.lists(st.tuples(st.booleans(), st.integers(0, 6 * LOAD), st.integers(1, 3 * LOAD)), max_size=12))
@pytest.mark.long
def test_pages_move_between_two_key_sets(moves: list[tuple[bool, int, int]]) -> None:
    everything = [b"%04d" % number for number in range(6 * LOAD)]
    sets, twins = (KeySet.of(everything), KeySet()), (set(everything), set[bytes]())
    for source, start, limit in moves:
        page = sets[source].page(b"%04d" % start, None, limit)
        sets[source].remove_page(page)
        sets[not source].add_sorted(page)
        for keys, twin in zip(sets, twins, strict=True):
            twin.symmetric_difference_update(page)
            keys.check_invariants()
            assert list(keys) == sorted(twin)


names = st.sampled_from([b"a", b"b", b"ba", b"c", b"d"])


@settings(max_examples=examples(200))
@given(st.lists(st.tuples(names, st.booleans(), st.booleans()), max_size=60), st.data())
def test_index_against_whole_histories(history: list[tuple[bytes, bool, bool]], data: st.DataObject) -> None:
    index = KeyIndex()
    twin: dict[bytes, list[bytes]] = {}
    main, sub = 2, 0
    records: list[tuple[bytes, bytes]] = []
    version: dict[bytes, tuple[int, int]] = {}
    for key, delete, same in history:
        if not same:
            main, sub = main + 1, 0
        if delete and key not in version:
            continue
        packed = revision(main, sub, delete)
        sub += 1
        twin.setdefault(key, []).append(packed)
        if delete:
            index.tombstone([key], [packed])
            del version[key]
            records.append((packed, encode_key(key)))
        else:
            create, number = version.get(key, (main, 0))
            version[key] = (create, number + 1)
            state = index.put(key, packed)
            expected = b"" if number == 0 else create.to_bytes(8, "big") + (number + 1).to_bytes(8, "big")
            assert state == packed + expected
            records.append((packed, encode(key, create, main, number + 1, b"v", 0)))
    index.check_invariants()
    assert dict(index.history()) == {key: b"".join(all_) for key, all_ in twin.items()}

    loaded = KeyIndex()
    batches = [([packed], [seal(b"key", packed, kv)]) for packed, kv in records]
    last, _ = loaded.load(batches, LargeDict(), RevisionList())
    loaded.load_finished()
    loaded.check_invariants()
    assert dict(loaded.history()) == dict(index.history())
    assert last == (records[-1][0] if records else b"")

    def at(key: bytes, when: int) -> bytes | None:
        before = [packed for packed in twin.get(key, []) if main_of(packed) <= when]
        return before[-1] if before and not is_tombstone(before[-1]) else None

    when = data.draw(st.integers(1, main))
    start, end = data.draw(names), data.draw(names | st.none())
    found = [at(key, when) for key in sorted(twin) if key >= start and (end is None or key < end)]
    expected_revisions = [packed for packed in found if packed is not None]
    for some in (index, loaded):
        assert some.get_at(start, when) == at(start, when)
        known = [key for key in sorted(twin) if key >= start and (end is None or key < end)]
        assert some.known_keys(start, end, 9, dead=True)[0] == known
        assert some.known_keys(start, end, 2, dead=True, backwards=True)[0] == known[:-3:-1]
        assert some.existing_at(known, after_main(when)) == expected_revisions

    gone = dict.fromkeys(twin, b"")
    for key, all_ in twin.items():
        visited = [packed for packed in all_ if main_of(packed) <= when]
        for packed in visited[-data.draw(st.integers(0, 3)) :]:  # a scan may begin after a key's first record
            gone[key] += index.prune(key, packed, after_main(when - 1), after_main(when))
    index.prune_finished()
    index.check_invariants()
    for key, all_ in twin.items():
        newest = [p for p in all_ if main_of(p) <= when][-1:]
        kept = [p for p in newest if not is_tombstone(p) or main_of(p) == when]
        kept += [p for p in all_ if main_of(p) > when]
        assert gone[key] == b"".join(p for p in all_ if p not in kept)
        assert dict(index.history()).get(key, b"") == b"".join(kept)


def test_a_key_overwritten_many_times() -> None:
    index = KeyIndex()
    index.put(b"k", revision(2, 0))
    for main in range(3, 5003):
        index.put(b"k", revision(main, 0))
    assert index.get_at(b"k", 2500) == revision(2500, 0)
    gone = b""
    for main in (2, 3, 1000, 1001, *range(4980, 5002)):
        gone += index.prune(b"k", revision(main, 0), after_main(5000), after_main(5001))
        index.check_invariants()
    assert gone == b"".join(revision(main, 0) for main in range(2, 5001))
    assert dict(index.history()) == {b"k": revision(5001, 0) + revision(5002, 0)}
    assert index.put(b"k", revision(5003, 0))[12:] == (2).to_bytes(8, "big") + (5002).to_bytes(8, "big")


def test_other_threads_run_while_an_index_is_loaded() -> None:
    """A loop of a compiled module could prevent it. No iterator here is a Python function."""
    box = [([revision(2, 0)], [seal(b"key", revision(2, 0), encode(b"k", 2, 2, 1, b"v", 0))])]
    left = iter(range(2_000_000))
    same = zip(iter(partial(getitem, box, 0), None), left, strict=False)  # until the box is empty
    loading = Thread(
        target=KeyIndex().load, args=(map(getitem, same, repeat(0)), LargeDict(), RevisionList())
    )
    loading.start()
    box[0] = None
    loading.join()
    assert next(left, None) is not None, "this thread had to wait for the end"


@given(st.integers(0, 2**62), st.integers(0, 2**31 - 1), st.booleans())
def test_packed_revisions_convert_to_etcds_form_and_back(main: int, sub: int, tombstone: bool) -> None:
    packed = revision(main, sub, tombstone)
    assert (len(packed), main_of(packed), sub_of(packed), is_tombstone(packed)) == (12, main, sub, tombstone)
    assert etcd_key(packed) == main.to_bytes(8, "big") + b"_" + sub.to_bytes(8, "big") + b"t" * tombstone
    assert from_etcd_key(etcd_key(packed)) == packed


def test_invalid_revisions_are_rejected() -> None:
    good = etcd_key(revision(1, 2))
    for bad in (
        b"",
        good[:-1],
        good + b"x",
        good + b"tt",
        b"x".join(good.split(b"_")),
        good[:9] + b"\xff" * 8,
    ):
        try:
            from_etcd_key(bad)
        except ValueError:
            continue
        raise AssertionError(f"{bad!r} was taken")
