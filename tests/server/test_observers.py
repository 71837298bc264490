"""Compares ``KeyObservers`` with a simple list of observers."""

from dataclasses import dataclass

from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.base.steps import finish
from kvorum.server.key_observers import KeyObserver, KeyObservers
from kvorum.storage.mvcc.keyvalue import encode, encode_key
from kvorum.telemetry.logging import Logger
from tests.support.examples import examples

KEYS = st.sampled_from([b"a/", b"a/1", b"a/2", b"a/1/x", b"ab/1", b"a", b"\xff/1"])
PREFIXES = st.sampled_from([b"a/", b"a", b"ab/", b"\xff/", b"\xff"])
Change = tuple[bytes, bytes | None]


def check_observers(observers: KeyObservers) -> None:
    """Assert the invariants of its docstring; O(n)."""
    groups = [*observers._keys.values(), *observers._prefixes.values()]
    assert all(groups), "a key without observers is in the tables"
    assert sum(map(len, groups)) == observers.size, "size differs from the observers"


@dataclass
class Plain:
    """An observer in its simplest form."""

    key: bytes
    is_prefix: bool
    observer: KeyObserver
    heard: list[Change]
    wanted: list[Change]

    def wants(self, key: bytes) -> bool:
        return key.startswith(self.key) if self.is_prefix else key == self.key


def change_of(key: bytes, deleted: bool, revision: int) -> tuple[bytes, bytes | None]:
    """Return a change as apply produces it, and as observers receive it."""
    if deleted:
        return encode_key(key), None
    kv = encode(key, revision, revision, 1, b"v", 0)
    return kv, kv


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("key"), KEYS),
        st.tuples(st.just("prefix"), PREFIXES),
        st.tuples(st.just("remove"), st.integers(0, 30)),
        st.tuples(st.just("change"), st.lists(st.tuples(KEYS, st.booleans()), min_size=1, max_size=3)),
    ),
    max_size=30,
)


@settings(max_examples=examples(200))
@given(STEPS)
def test_observers_receive_the_changes_of_their_keys(steps: list[tuple[str, object]]) -> None:
    observers = KeyObservers(Logger([]))
    plain: list[Plain] = []
    gone: list[Plain] = []
    for revision, (kind, argument) in enumerate(steps, 2):
        if kind in ("key", "prefix"):
            assert isinstance(argument, bytes)
            heard: list[Change] = []
            add = observers.observe_key if kind == "key" else observers.observe_prefix
            observer = add(argument, lambda key, kv, heard=heard: heard.append((key, kv)))  # type: ignore[misc]
            plain.append(Plain(argument, kind == "prefix", observer, heard, []))
        elif kind == "remove" and plain:
            assert isinstance(argument, int)
            leaving = plain.pop(argument % len(plain))
            observers.remove(leaving.observer)
            observers.remove(leaving.observer)
            gone.append(leaving)
        elif kind == "change":
            assert isinstance(argument, list)
            changes = []
            for key, deleted in argument:
                change, told = change_of(key, deleted, revision)
                changes.append(change)
                for one in plain:
                    if one.wants(key):
                        one.wanted.append((key, told))
            finish(observers.notify(changes))
        check_observers(observers)
    assert observers.size == len(plain)
    assert all(one.heard == one.wanted for one in (*plain, *gone))


def test_callbacks_may_add_and_remove_observers() -> None:
    observers = KeyObservers(Logger([]))
    told: list[str] = []

    def first(_key: bytes, _kv: bytes | None) -> None:
        told.append("first")
        observers.remove(leaving)
        observers.observe_key(b"k", lambda _key, _kv: told.append("late"))

    leaving = observers.observe_key(b"k", first)
    observers.observe_key(b"k", lambda _key, _kv: told.append("second"))
    finish(observers.notify([change_of(b"k", True, 2)[0]]))
    assert told == ["first", "second"]
    finish(observers.notify([change_of(b"k", True, 3)[0]]))
    assert told == ["first", "second", "second", "late"]
    check_observers(observers)
