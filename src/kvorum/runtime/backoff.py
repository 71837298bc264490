"""Exponential backoff: the pause before another attempt."""


def backoff(pauses: int, first: float, longest: float) -> float:
    """Return the pause that follows ``pauses`` earlier ones. It doubles from ``first`` up to ``longest``."""
    return min(first * (1 << min(pauses, 32)), longest)  # a float cannot hold every power of two
