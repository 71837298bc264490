"""The changes that a watch reports."""

from operator import attrgetter
from typing import Any

from kvorum.client.hidden import safe_repr
from kvorum.etcd3.record import Record
from kvorum.proto import kv_pb2
from kvorum.proto import rpc_pb2 as pb

__all__ = ["DeleteEvent", "Event", "PutEvent", "new_event"]


def _field(path: str) -> Any:
    return property(attrgetter(f"_event.{path}"))


class Event:
    """A change of a key, with the fields of the new key-value.

    With ``prev_`` before its name, a field is that of the former key-value, if the watch has ``prev_kv``.
    """

    create_revision: int = _field("kv.create_revision")
    mod_revision: int = _field("kv.mod_revision")
    version: int = _field("kv.version")
    lease: int = _field("kv.lease")
    prev_key: bytes = _field("prev_kv.key")
    prev_value: bytes = _field("prev_kv.value")
    prev_create_revision: int = _field("prev_kv.create_revision")
    prev_mod_revision: int = _field("prev_kv.mod_revision")
    prev_version: int = _field("prev_kv.version")
    prev_lease: int = _field("prev_kv.lease")
    # ``WatchCursor`` reads these two, to know where to resume.
    kv: kv_pb2.KeyValue = _field("kv")
    revision: int = _field("kv.mod_revision")

    def __init__(self, event: kv_pb2.Event) -> None:
        self._event = event  # programs read it, although it is private
        kv = event.kv
        self.key: bytes = kv.key
        self.value: bytes = kv.value

    def __str__(self) -> str:
        return f"{type(self)} key={self.key!r} value={self.value!r}"

    @safe_repr
    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.key!r} at revision {self.revision}>"


class PutEvent(Event):
    """A key was set."""


class DeleteEvent(Event):
    """A key was deleted, or its lease has expired."""


class WatchResponse(Record):
    """The events that a member has sent together. A report of progress has none."""

    def __init__(self, header: pb.ResponseHeader, events: list[Event]) -> None:
        self.header = header
        self.events = events


_CLASSES = (PutEvent, DeleteEvent)


def new_event(event: kv_pb2.Event) -> Event:
    """Return a ``PutEvent`` or a ``DeleteEvent`` for a message."""
    return _CLASSES[event.type](event)
