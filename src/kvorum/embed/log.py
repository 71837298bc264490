"""The log of members in Python's ``logging``: ``kvorum.embed.NAME``."""

import json
import logging
from collections import deque
from typing import Final, final

_LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.INFO,  # etcd warns of much that is normal, such as a member that stops
    "error": logging.ERROR,
    "panic": logging.CRITICAL,
    "fatal": logging.CRITICAL,
}
_PLACE: Final = frozenset(("level", "ts", "logger", "caller", "msg"))
_TAIL_LINES: Final = 40
_WAITS: Final = (
    *("copy", "directory", "duplicate-id", "emptied", "history", "join", "lost-log"),
    *("peers", "quorum", "repair-limit"),
)
"""The kinds of problem that keep a member from serving clients."""
_ENDINGS: Final = ("server error", "failed to verify flags", "panic:", "Fatal Python error")
"""Lines that explain an end without being fatal lines of the log. The first follows a removal."""


def member_logger(name: str) -> logging.Logger:
    """Return the logger of a member."""
    return logging.getLogger(f"kvorum.embed.{name}")


def flag_for(logger: logging.Logger) -> str:
    """Return the ``--log-level`` for what the logger handles, so that few other lines are written.

    Warnings are always among them, because they may say why a member does not start.
    """
    level = logger.getEffectiveLevel()
    return "debug" if level <= logging.DEBUG else "info" if level <= logging.INFO else "warn"


@final
class RunLog:
    """Forwards the log of one run of a member, and keeps what explains a wait or a failure."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger: Final = logger
        self.tail: Final[deque[str]] = deque(maxlen=_TAIL_LINES)
        """The last lines, as readable text."""
        self.waits_for = ""
        """The last reason that the member has given for not being part of a working cluster."""
        self.last_words = ""
        """Why the member ends, if it has said that."""

    def write(self, level: int, line: bytes) -> None:
        """Log one line of a member in this process."""
        self.forward(line.decode().rstrip("\n"))

    def forward(self, line: str) -> None:
        """Log one line. Its fields are in the record's ``fields``."""
        try:
            fields = json.loads(line)
            level, text = _LEVELS[fields["level"]], str(fields["msg"])
        except ValueError, KeyError, TypeError:  # the name of a failpoint, or a traceback
            level = logging.INFO if line.startswith("failpoint ") else logging.WARNING
            text, fields = line, {}
        summary = f"{text}: {fields['error']}" if "error" in fields else text
        if "problem" in fields and "advice" in fields:  # a failure that lasts (``telemetry/problems.py``)
            level = max(level, logging.WARNING)
            self.waits_for = summary if fields["problem"] in _WAITS else self.waits_for
        if level >= logging.CRITICAL or text.startswith(_ENDINGS):
            self.last_words = summary
        shown = "".join(f" {name}={value}" for name, value in fields.items() if name not in _PLACE)
        self.tail.append(text + shown)
        self._logger.log(level, "%s%s", text, shown, extra={"fields": fields})
