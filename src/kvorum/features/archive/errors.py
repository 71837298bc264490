"""The errors of the archive. Each message is one line for the user.

A message stays the same while its cause does, because a member logs a failure again when its text changes.
"""


class ArchiveError(Exception):
    """The archive cannot be reached, or does not have what was asked."""


class StoreUnavailableError(ArchiveError):
    """The store is unreachable or overloaded. The same request may succeed a little later."""


class DamagedError(ArchiveError):
    """A file of the archive is missing or damaged."""

    def __init__(self, name: str, problem: str) -> None:
        super().__init__(f"{name} {problem}")


class EncryptedError(ArchiveError):
    """A file is intact, but the secret key that decrypts it was not given."""


def is_panic(error: BaseException) -> bool:
    """Return whether a library in Rust has panicked. Each has its own class, which is not an Exception."""
    return type(error).__name__ == "PanicException"
