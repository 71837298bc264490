"""Reads: their confirmation by a quorum, and the steps of those over many keys."""
