"""The bounds of rate limits, each with its reason."""

from typing import Final

RATE_LIMITED_CLIENTS: Final = 20_000
"""Clients whose budgets are remembered. With one more, the budgets of the lines with ``*`` start anew."""
