"""Loggers for tests."""

from typing import final

from kvorum.telemetry.logging import DEBUG, Logger


@final
class Lines:
    """An output that stores its lines."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def write(self, level: int, line: bytes) -> None:
        self.lines.append(line.decode())


def silent_log() -> Logger:
    """Return a logger without visible output. It still formats every line, to find errors in that."""
    return Logger((Lines(),), level=DEBUG)
