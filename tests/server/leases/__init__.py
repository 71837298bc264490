"""Tests of ``server/leases``."""
