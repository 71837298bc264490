"""The walk over the store and the survey agree with sums over all records."""

import random
from collections import Counter

import pytest

from kvorum.diagnosis.space import Sizes, Survey
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.maintenance.sizes import SizeWalk
from kvorum.storage.mvcc.revision import is_tombstone
from kvorum.storage.mvcc.store import Store


@pytest.fixture
def store(tmp_path):
    opened = Store.open(str(tmp_path / "db"), clock=lambda: 0.0, synced=False)
    yield opened
    opened.close()


def write(store, key, value):
    txn = store.write()
    if value is None:
        txn.delete_range_count(key, b"")
    else:
        txn.put(key, value, 0)
    txn.end()


def batch(step):
    return Sizes(
        *map(list, (step.keys, step.current_bytes, step.history_bytes, step.versions)), has_history=True
    )


def test_a_survey_has_the_largest_prefixes_and_keys(store):
    draw = random.Random(1)
    for _ in range(4000):
        key = b"/r/" + bytes(draw.choices(b"ab/\xff", k=draw.randrange(7)))
        write(store, key, None if draw.random() < 0.2 else bytes(draw.randrange(3000)))
    for _ in range(1200):  # a history that takes several steps
        write(store, b"hot", b"x")
    totals, puts, prefixes = Counter(), Counter(), Counter()
    for revision, record in store.records(b"\0"):
        key = key_of(record)
        totals[key] += len(record)
        puts[key] += not is_tombstone(revision)
        prefixes.update({key[: at + 1]: len(record) for at in range(len(key)) if key[at : at + 1] == b"/"})
    walk, survey = SizeWalk(store, b"\0", None), Survey(b"", b"/", 10)
    while not walk.is_done:
        survey.add(batch(walk.step()))
    space = survey.finish()

    live = [record for key in totals if (record := store.get(key))]
    assert (space.total.keys, space.total.deleted_keys) == (len(live), len(totals) - len(live))
    assert (space.total.current_bytes, space.total.total_bytes) == (sum(map(len, live)), totals.total())
    assert [(one.key, one.total_bytes) for one in space.largest_keys] == totals.most_common(10)
    assert [one.versions for one in space.most_versions] == [count for _, count in puts.most_common(10)]
    del prefixes[b"/"]  # "/r/" has all its keys
    assert {one.key: one.total_bytes for _, one in space.prefixes} == dict(prefixes.most_common(10))
    above = []
    for depth, usage in space.prefixes:
        assert all(usage.total_bytes <= sibling.total_bytes for sibling in above[depth : depth + 1])
        assert [usage.key.startswith(one.key) for one in above] == [at < depth for at in range(len(above))]
        above[depth:] = [usage]


def test_a_walk_continues_after_a_compaction_within_a_history(store):
    for key in (b"a", b"b", b"b", b"b", b"b", b"c"):
        write(store, key, bytes(600_000))
    walk = SizeWalk(store, b"b", b"c")
    assert not walk.step().keys
    store.compact(store.revision)
    store.compactions.finish()
    last = walk.step()
    assert (last.keys, last.versions, walk.is_done) == ([b"b"], [1], True)
