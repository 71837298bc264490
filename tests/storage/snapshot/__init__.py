"""Snapshots: ``.snap`` files, bbolt files, and transfers between members."""

MARKERS = ("portable",)
