"""Flags, and their values with the syntax and error texts of etcdctl's flag library (pflag)."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, final

from kvorum.base.duration import parse_duration
from kvorum.base.golang import (
    MAX_INT64,
    MAX_UINT64,
    MIN_INT64,
    GoRangeError,
    GoSyntaxError,
    parse_bool,
    parse_int,
    parse_uint,
    quote,
)
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError


@final
class GoType:
    """A kind of value in Go's notation. ``reader`` is the function that Go's error text names."""

    def __init__(self, name: str, read: Callable[[str], Any], reader: str = "") -> None:
        self.name: Final = name
        """What the help shows in place of the value."""
        self.read: Final = read
        self.reader: Final = reader


BOOL: Final = GoType("", parse_bool, "strconv.ParseBool")
INT64: Final = GoType("INT", parse_int, "strconv.ParseInt")
UINT64: Final = GoType("INT", parse_uint, "strconv.ParseUint")
DURATION: Final = GoType("DURATION", parse_duration)
TEXT: Final = GoType("TEXT", str)


@final
class Option:
    """A flag. One that may be given ``several`` times has a tuple of values."""

    def __init__(
        self, names: Sequence[str], kind: GoType, default: Any, help_text: str, *, several: bool = False
    ) -> None:
        self.names: Final = names
        """The short name, if there is one, and the long name."""
        self.kind: Final = kind
        self.default: Final = default
        """The value if the flag is not given. It may be text in Go's notation."""
        self.help: Final = help_text
        self.several: Final = several

    @property
    def name(self) -> str:
        """The long name without dashes."""
        return self.names[-1].removeprefix("--")

    @property
    def key(self) -> str:
        """The name in the values of a command."""
        return self.name.replace("-", "_")

    def parse(self, text: str) -> Any:
        """Return the value. Raises CtlError with etcdctl's text if the text is invalid."""
        try:
            return self.kind.read(text)
        except GoSyntaxError:
            problem = f"{self.kind.reader}: parsing {quote(text)}: invalid syntax"
        except GoRangeError:
            problem = f"{self.kind.reader}: parsing {quote(text)}: value out of range"
        except ValueError as error:
            problem = str(error)
        flag = quote(", ".join(self.names))
        raise CtlError(EXIT_ERROR, f"invalid argument {quote(text)} for {flag} flag: {problem}")


def option(names: Sequence[str] | str, kind: GoType, default: Any, help_text: str) -> Option:
    """Return a flag with one name, or with a short and a long one."""
    return Option([names] if isinstance(names, str) else names, kind, default, help_text)


def values_of(flags: Iterable[tuple[str, str]], options: Sequence[Option]) -> dict[str, Any]:
    """Return the values of all options, from the flags that are given by name and text.

    Raises:
        CtlError: A text is invalid.
    """
    known = {item.name: item for item in options}
    values = {
        item.key: item.parse(item.default) if isinstance(item.default, str) else item.default
        for item in options
    }
    for name, text in flags:
        item = known[name]
        value = item.parse(text)
        values[item.key] = (*values[item.key], value) if item.several else value
    return values


_DIGITS: Final = {10: frozenset("0123456789"), 16: frozenset("0123456789abcdefABCDEF")}


def parse_number(text: str, base: int, *, signed: bool = True) -> int:
    """Parse a 64-bit number without a prefix, in base 10 or 16.

    Raises:
        ValueError: With the text of Go's ``strconv.ParseInt`` or ``ParseUint``.
    """
    function, low, high = "ParseInt", MIN_INT64, MAX_INT64
    if not signed:
        function, low, high = "ParseUint", 0, MAX_UINT64
    digits = text[1:] if signed and text[:1] in ("+", "-") else text
    if not digits or not set(digits) <= _DIGITS[base]:
        problem = "invalid syntax"
    elif not low <= int(text, base) <= high:
        problem = "value out of range"
    else:
        return int(text, base)
    raise ValueError(f"strconv.{function}: parsing {quote(text)}: {problem}")
