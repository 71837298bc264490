"""Callbacks for changes of keys, for calls in this process: Lock and Election.

Clients watch through the watch hub, which has queues, and a history for slow watchers. Calls in this process
need neither: they get a callback for each change while it is applied, and can read the store directly.
Entries are applied on the loop. So a call that reads the store and registers its callback in the same loop
turn misses nothing. If a revision has many changes or many observers, the callbacks are called in several
turns. A callback that is registered meanwhile may be called for a change that the call has already read.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, final

from kvorum.base.key_range import prefix_end
from kvorum.base.steps import Steps
from kvorum.runtime.callbacks import call_back
from kvorum.state.watch.ranges import RangeIndex
from kvorum.storage.mvcc.keyvalue import is_delete, key_of
from kvorum.storage.mvcc.scan import STEP_KEYS
from kvorum.telemetry.logging import Logger

type OnChange = Callable[[bytes, bytes | None], None]
"""Called with a key and its new value: the serialized KeyValue, or None if the key was deleted.

An empty key means that any key may have changed, because a snapshot replaced the store.
"""

_CALLBACK_COST: Final = 4
"""A callback takes about as long as the search for the observers of so many keys."""


@final
@dataclass(slots=True, eq=False)
class KeyObserver:
    key: bytes
    is_prefix: bool
    on_change: OnChange
    group: dict[KeyObserver, None] | None
    """All observers of the same key or prefix. None after the removal."""


@final
class KeyObservers:
    """All observers of a member. Callbacks may add and remove observers.

    Invariants: every key and prefix in the tables has an observer. ``size`` is the
    number of observers.
    """

    __slots__ = ("_keys", "_log", "_prefixes", "size")

    def __init__(self, log: Logger) -> None:
        self._log: Final = log
        self._keys: Final[dict[bytes, dict[KeyObserver, None]]] = {}
        self._prefixes: Final[RangeIndex[dict[KeyObserver, None]]] = RangeIndex()
        self.size = 0

    def observe_key(self, key: bytes, on_change: OnChange) -> KeyObserver:
        group = self._keys.setdefault(key, {})
        observer = KeyObserver(key, False, on_change, group)
        group[observer] = None
        self.size += 1
        return observer

    def observe_prefix(self, prefix: bytes, on_change: OnChange) -> KeyObserver:
        end = prefix_end(prefix)
        group = self._prefixes.get(prefix, end)
        if group is None:
            group = {}
            self._prefixes.add(prefix, end, group)
        observer = KeyObserver(prefix, True, on_change, group)
        group[observer] = None
        self.size += 1
        return observer

    def remove(self, observer: KeyObserver) -> None:
        """Remove an observer; does nothing if it was removed already."""
        key, group, observer.group = observer.key, observer.group, None
        if group is None:
            return
        del group[observer]
        self.size -= 1
        if group:
            return
        if observer.is_prefix:
            self._prefixes.remove(key, prefix_end(key))
        else:
            del self._keys[key]

    def count(self, key: bytes) -> int:
        return len(self._keys.get(key, ()))

    def notify(self, changes: Sequence[bytes]) -> Steps[None]:
        cost = 0
        for change in changes:
            key = key_of(change)
            kv = None if is_delete(change) else change
            cost += 1
            for observer in self._observers_of(key):
                if observer.group is not None:
                    call_back(self._log, observer.on_change, key, kv)
                cost += _CALLBACK_COST
                if cost >= STEP_KEYS:
                    cost = 0
                    yield
            if cost >= STEP_KEYS:
                cost = 0
                yield

    def _observers_of(self, key: bytes) -> list[KeyObserver]:
        observers = list(self._keys.get(key, ()))
        if len(self._prefixes):
            groups: list[dict[KeyObserver, None]] = []
            self._prefixes.stab(key, groups)
            for group in groups:
                observers += group
        return observers

    def restored(self) -> None:
        """Call all observers with an empty key, because a snapshot has replaced the store."""
        for group in [*self._keys.values(), *self._prefixes.values()]:
            for observer in list(group):
                call_back(self._log, observer.on_change, b"", None)
