"""Checks of a member's files, for its start and for ``kvorumutl verify``."""
