"""Tests of ``server/snapshots``."""
