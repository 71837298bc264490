"""The log: one line per event, with etcd's fields, always written whole.

With ``--log-format json`` a line is ``{"level", "ts", ["logger",] "caller", "msg", fields...}``, as etcd 3.5
writes it through zap. ``--log-format console`` writes the same values separated by tabs. Operators' pipelines
and test suites parse these lines, so field names, time format and value formats are etcd's:

* Keyword arguments are fields. An ``_`` becomes a ``-``: ``log.info("x", data_dir=d)`` writes ``"data-dir"``.
  A mapping before them is used as it is, for names that Python cannot spell.
* A `Duration` or ``timedelta`` is printed in Go's format, bytes as text, an exception as its message. IDs of
  members and clusters go through `hex_id`.
* User names and passwords in URLs are replaced (``redaction.py``).
* At level ``error`` and above, an exception's traceback becomes the ``stacktrace`` field.

Repeated lines are sampled as in zap (`Sampler`): the first hundred in a second are written, then every
hundredth. Outputs are arguments (``log_outputs.py``). A broken output loses lines but never stops the server.
"""

import logging as standard_logging
import math
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from functools import lru_cache
from json.encoder import encode_basestring as _encode_string
from typing import Final, Protocol, final

from kvorum.base.duration import Duration, format_duration
from kvorum.base.golang import quote
from kvorum.base.limits import LOG_SAMPLE_FIRST
from kvorum.telemetry.redaction import without_credentials

LOG_SAMPLE_THEREAFTER: Final = 100
"""Once sampling has started, one in this many equal lines is written (etcd: ``Sampling.Thereafter``)."""

DEBUG: Final = 0
INFO: Final = 1
WARN: Final = 2
ERROR: Final = 3
PANIC: Final = 4
FATAL: Final = 5
LEVEL_NAMES: Final = ("debug", "info", "warn", "error", "panic", "fatal")
_OTHER_LEVEL_NAMES: Final = {"": "info", "warning": "warn", "dpanic": "panic"}

JSON: Final = "json"
CONSOLE: Final = "console"

LONGEST_TEXT: Final = 16 * 1024
"""Characters of a field. Otherwise, a client could fill the disk with names of 2 MB (etcd: no bound)."""
REPEATED_LINE_BYTES: Final = 256 * 1024
"""What lines with one message may take in a second. Refused logins could write 10 MB (etcd: no bound)."""

type Fields = Mapping[str, object]


class Output(Protocol):
    """A destination of finished log lines. ``write`` must not raise and should not block."""

    def write(self, level: int, line: bytes) -> None:
        """Write one line, which includes its newline. ``level`` is for outputs with their own priorities."""


def parse_level(name: str) -> int:
    """Return the level called ``name``, in any case. Raises ValueError with etcd's text."""
    try:
        return LEVEL_NAMES.index(_OTHER_LEVEL_NAMES.get(name.lower(), name.lower()))
    except ValueError:
        raise ValueError(f"unrecognized level: {quote(name)}") from None


def parse_format(name: str) -> str:
    """Return ``json`` or ``console``; an empty name means ``json``. Raises ValueError with etcd's text."""
    if name in (JSON, CONSOLE, ""):
        return name or JSON
    raise ValueError(f"unknown log format: {name}, supported values json, console")


def hex_id(number: int) -> str:
    """Return a member's or cluster's ID as etcd prints it: hexadecimal without leading zeros."""
    return f"{number:x}"


@final
class Sampler:
    """Drops repeated lines: of each level and message, the first 100 in a second pass, then every 100th.

    None passes after they have taken REPEATED_LINE_BYTES in that second.

    Invariant: ``_counts`` and ``_bytes`` hold only lines of the second ``_second``.
    """

    __slots__ = ("_bytes", "_counts", "_second")

    def __init__(self) -> None:
        self._second = -1
        self._counts: dict[tuple[int, str], int] = {}
        self._bytes: dict[tuple[int, str], int] = {}

    def admit(self, now_seconds: float, level: int, message: str) -> bool:
        """Return whether to write this line, and count it."""
        second = int(now_seconds)
        if second != self._second:
            self._second = second
            self._counts.clear()
            self._bytes.clear()
        key = (level, message)
        if self._bytes.get(key, 0) >= REPEATED_LINE_BYTES:
            return False
        count = self._counts.get(key, 0) + 1
        self._counts[key] = count
        if count <= LOG_SAMPLE_FIRST:
            return True
        return (count - LOG_SAMPLE_FIRST) % LOG_SAMPLE_THEREAFTER == 0

    def count_bytes(self, level: int, message: str, size: int) -> None:
        self._bytes[level, message] = self._bytes.get((level, message), 0) + size


@final
class _Sink:
    """The state that a logger shares with all loggers derived from it: level, format, outputs, clock."""

    __slots__ = ("clock", "dropped", "format", "level", "outputs", "sampler", "second", "stamp", "zone")

    def __init__(
        self, outputs: Iterable[Output], level: int, form: str, clock: Callable[[], float], sample: bool
    ) -> None:
        self.outputs = tuple(outputs)
        self.level = level
        self.format = form
        self.clock = clock
        self.sampler = Sampler() if sample else None
        self.second = -1
        self.stamp = ""
        self.zone = "Z"
        self.dropped = 0

    def timestamp(self, now_seconds: float) -> str:
        """Return ISO 8601 with milliseconds in local time, with ``Z`` for UTC (zap's ISO8601TimeEncoder)."""
        second, milliseconds = divmod(int(now_seconds * 1000), 1000)
        if second != self.second:
            local = time.localtime(second)
            self.stamp = time.strftime("%Y-%m-%dT%H:%M:%S", local)
            self.zone = time.strftime("%z", local) if local.tm_gmtoff else "Z"
            self.second = second
        return f"{self.stamp}.{milliseconds:03d}{self.zone}"


@final
class Logger:
    """Writes log lines.

    Deriving a logger (`named`, `with_fields`) is cheap; derived loggers share level and outputs. All methods
    are safe to call from several threads, because each line is one write.
    """

    __slots__ = ("_fields", "_name", "_sink")

    def __init__(
        self,
        outputs: Iterable[Output],
        *,
        level: int = INFO,
        format: str = JSON,  # noqa: A002 - the flag's name
        clock: Callable[[], float] = time.time,
        sample: bool = True,
    ) -> None:
        self._sink = _Sink(outputs, level, format, clock, sample)
        self._name = ""
        self._fields: dict[str, object] = {}

    @property
    def outputs(self) -> tuple[Output, ...]:
        return self._sink.outputs

    @property
    def dropped(self) -> int:
        """Number of lines that could not be formatted or written."""
        return self._sink.dropped

    def enabled(self, level: int) -> bool:
        """Return whether a line of this level would be written, to avoid computing fields in vain."""
        return level >= self._sink.level

    def named(self, name: str) -> Logger:
        """Return a logger whose lines carry ``"logger": name`` (joined by dots, as etcd's ``raft``)."""
        child = self._derive()
        child._name = f"{self._name}.{name}" if self._name else name
        return child

    def with_fields(self, mapping: Fields | None = None, /, **fields: object) -> Logger:
        """Return a logger that adds these fields to every line."""
        child = self._derive()
        child._fields = {**self._fields, **_named_fields(mapping, fields)}
        return child

    def debug(self, message: str, mapping: Fields | None = None, /, **fields: object) -> None:
        if self._sink.level <= DEBUG:
            self._write(DEBUG, message, mapping, fields)

    def info(self, message: str, mapping: Fields | None = None, /, **fields: object) -> None:
        if self._sink.level <= INFO:
            self._write(INFO, message, mapping, fields)

    def warn(self, message: str, mapping: Fields | None = None, /, **fields: object) -> None:
        if self._sink.level <= WARN:
            self._write(WARN, message, mapping, fields)

    def error(self, message: str, mapping: Fields | None = None, /, **fields: object) -> None:
        if self._sink.level <= ERROR:
            self._write(ERROR, message, mapping, fields)

    def fatal(self, message: str, mapping: Fields | None = None, /, **fields: object) -> None:
        """Log why the process exits. This only writes; the calling code exits with code 1."""
        self._write(FATAL, message, mapping, fields)

    def log(
        self,
        level: int,
        message: str,
        mapping: Fields | None = None,
        /,
        *,
        caller: str = "",
        **fields: object,
    ) -> None:
        """Log at a level known only at run time. ``caller`` replaces the calling code's location."""
        if self._sink.level <= level:
            self._write(level, message, mapping, fields, caller)

    def _derive(self) -> Logger:
        child = Logger.__new__(Logger)
        child._sink, child._name, child._fields = self._sink, self._name, self._fields
        return child

    def _write(
        self, level: int, message: str, mapping: Fields | None, fields: dict[str, object], caller: str = ""
    ) -> None:
        sink = self._sink
        now = sink.clock()
        if sink.sampler is not None and level < PANIC and not sink.sampler.admit(now, level, message):
            return
        if not caller:
            frame = sys._getframe(2)
            caller = _caller(frame.f_code.co_filename, frame.f_lineno)
        try:
            named = self._fields | _named_fields(mapping, fields)
            if level >= ERROR:
                _add_stacktrace(named)
            shown = without_credentials(message)
            form = _console_line if sink.format == CONSOLE else _json_line
            line = form(LEVEL_NAMES[level], sink.timestamp(now), self._name, caller, shown, named)
            data = line.encode("utf-8", "backslashreplace")  # a lone surrogate becomes a valid JSON escape
            if sink.sampler is not None:
                sink.sampler.count_bytes(level, message, len(data))
            for output in sink.outputs:
                output.write(level, data)
        except Exception:  # a line that cannot be formatted must not fail the operation that logs it
            sink.dropped += 1


@lru_cache(maxsize=4096)  # the program has fewer places that log
def _caller(file: str, line: int) -> str:
    return f"{'/'.join(file.rsplit('/', 2)[-2:])}:{line}"


def _named_fields(mapping: Fields | None, fields: dict[str, object]) -> dict[str, object]:
    named = dict(mapping) if mapping else {}
    for key, value in fields.items():
        named[key.replace("_", "-")] = value
    return named


def _add_stacktrace(fields: dict[str, object]) -> None:
    for value in fields.values():
        if isinstance(value, BaseException) and value.__traceback__ is not None:
            lines = "".join(traceback.format_exception(value)).rstrip("\n")
            fields["stacktrace"] = without_credentials(lines)
            return


def _json_line(level: str, stamp: str, name: str, caller: str, message: str, fields: Fields) -> str:
    logger = f'"logger":{_encode_string(name)},' if name else ""
    context = "".join(f",{_encode_string(key)}:{encode_value(value)}" for key, value in fields.items())
    return (
        f'{{"level":"{level}","ts":"{stamp}",{logger}"caller":{_encode_string(caller)},'
        f'"msg":{_encode_string(message)}{context}}}\n'
    )


def _console_line(level: str, stamp: str, name: str, caller: str, message: str, fields: Fields) -> str:
    # Message and stack trace are not escaped here, as in zap's console format.
    parts = [stamp, level, name, caller, message] if name else [stamp, level, caller, message]
    shown = [
        f"{_encode_string(key)}: {encode_value(value, ', ')}"
        for key, value in fields.items()
        if key != "stacktrace"
    ]
    if shown:
        parts.append("{" + ", ".join(shown) + "}")
    tail = f"\n{fields['stacktrace']}" if "stacktrace" in fields else ""
    return "\t".join(parts) + tail + "\n"


def encode_value(value: object, comma: str = ",") -> str:
    """Return one field's value as JSON, in zap's format for values of its type."""
    if isinstance(value, str):
        return _encode_text(value)
    if value is None or isinstance(value, bool):
        return "null" if value is None else "true" if value else "false"
    if isinstance(value, Duration):
        return f'"{value}"'
    if isinstance(value, int):
        return int.__repr__(value)
    if isinstance(value, float):
        return repr(value) if math.isfinite(value) else f'"{value}"'
    if isinstance(value, (bytes, bytearray, memoryview)):
        return _encode_text(bytes(value).decode("utf-8", "replace"))
    if isinstance(value, BaseException):
        return _encode_text(str(value) or type(value).__name__)
    if isinstance(value, timedelta):
        return f'"{format_duration(round(value.total_seconds() * 1e9))}"'
    if isinstance(value, Mapping):
        pairs = (f"{_encode_string(str(key))}:{encode_value(item, comma)}" for key, item in value.items())
        return "{" + comma.join(pairs) + "}"
    if isinstance(value, (list, tuple, set, frozenset)):
        return "[" + comma.join(encode_value(item, comma) for item in value) + "]"
    return _encode_text(str(value))


def _encode_text(text: str) -> str:
    """Return a text as JSON, without credentials, and cut if it is very long."""
    if len(text) > 2 * LONGEST_TEXT:
        # The cut may divide a URL before the host. With this end, its password is still recognized.
        text = text[: 2 * LONGEST_TEXT] + "@x"
    shown = without_credentials(text)
    return _encode_string(shown if len(shown) <= LONGEST_TEXT else shown[:LONGEST_TEXT] + "...")


_OWN_ATTRIBUTES: Final = {*vars(standard_logging.makeLogRecord({})), "message", "asctime", "taskName"}
"""Attributes that every log record has. Any other attribute came from ``extra`` and becomes a field."""


@final
class _StandardHandler(standard_logging.Handler):
    """Passes records of Python's ``logging`` (asyncio, libraries, warnings) to a `Logger`."""

    def __init__(self, log: Logger) -> None:
        super().__init__()
        self._log = log

    def emit(self, record: standard_logging.LogRecord) -> None:
        try:
            message = record.getMessage()
        except Exception as error:  # a library's broken format string must not lose the record
            message = f"{record.msg} ({error})"
        fields = {name: value for name, value in vars(record).items() if name not in _OWN_ATTRIBUTES}
        if record.exc_info and record.exc_info[1] is not None:  # ``exc_info=False`` stays as it is
            fields["error"] = record.exc_info[1]
        caller = _caller(record.pathname, record.lineno)
        self._log.named(record.name).log(_standard_level(record.levelno), message, fields, caller=caller)


def _standard_level(number: int) -> int:
    if number >= standard_logging.ERROR:
        return ERROR
    if number >= standard_logging.WARNING:
        return WARN
    return INFO if number >= standard_logging.INFO else DEBUG


def capture_standard_logging(log: Logger) -> Callable[[], None]:
    """Redirect to ``log`` what Python prints to stderr: ``logging``, ``warnings`` and uncaught errors.

    Returns:
        A function that restores the previous handlers.
    """
    root = standard_logging.getLogger()
    handler = _StandardHandler(log)
    before, level = list(root.handlers), root.level
    root.handlers = [handler]
    root.setLevel(standard_logging.DEBUG if log.enabled(DEBUG) else standard_logging.INFO)
    standard_logging.captureWarnings(True)
    hooks = sys.excepthook, threading.excepthook, sys.unraisablehook

    def log_end_of_thread(ended: threading.ExceptHookArgs) -> None:
        if ended.exc_type is not SystemExit:
            log.error("uncaught error in a thread", error=ended.exc_value)

    sys.excepthook = lambda kind, error, trace: log.fatal("uncaught error", error=error)
    threading.excepthook = log_end_of_thread
    sys.unraisablehook = lambda ignored: log.error("Python ignored an error", error=ignored.exc_value)

    def restore() -> None:
        standard_logging.captureWarnings(False)
        sys.excepthook, threading.excepthook, sys.unraisablehook = hooks
        root.handlers = before
        root.setLevel(level)

    return restore
