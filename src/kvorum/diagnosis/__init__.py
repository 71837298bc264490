"""The answers to an operator's questions. ``kvorumctl`` and the console only show them.

This package uses a cluster as any client does, with the caller's permissions.
"""
