"""In PYTHONPATH, this folder gives all processes short log segments. A trial mostly reads zeros otherwise."""

from kvorum.base import limits

limits.WAL_SEGMENT_BYTES = 1 << 20
