"""A single encoded entry. Members encode entries only in batches."""

from kvorum.raft.codec import entry_head
from kvorum.raft.types import Entry


def encode_entry(entry: Entry) -> bytes:
    return entry_head(entry) + entry.data
