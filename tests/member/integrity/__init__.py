"""The decisions of self-repair."""
