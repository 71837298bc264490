"""Counts work instead of timing it, so that a busy machine changes no result."""
