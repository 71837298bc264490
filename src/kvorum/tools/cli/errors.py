"""Exit codes of failed commands. Source of behaviour: etcd ``pkg/cobrautl/error.go``."""

from typing import Final

EXIT_ERROR: Final = 1
EXIT_BAD_CONNECTION: Final = 2
EXIT_INVALID_INPUT: Final = 3
EXIT_BAD_FEATURE: Final = 4
EXIT_INTERRUPTED: Final = 5
EXIT_BAD_ARGUMENTS: Final = 128


class CtlError(Exception):
    """Ends the command with ``Error: <message>`` on stderr (nothing if empty) and the exit code ``code``."""

    def __init__(self, code: int, message: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.message = message
