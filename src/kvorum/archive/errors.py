"""The errors of the archive. Each message is one line for the user."""


class ArchiveError(Exception):
    """The archive cannot be reached, or does not have what was asked."""


class DamagedError(ArchiveError):
    """A file of the archive is missing or damaged."""

    def __init__(self, name: str, problem: str) -> None:
        super().__init__(f"{name} {problem}")
