"""Tests that kill real processes at every durability step.

No acknowledged write may be lost, and no half-finished one may be visible.
"""
