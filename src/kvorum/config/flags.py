"""The flag type of all commands, and Go's syntax: ``-name value``, ``--name=value``, and bare booleans.

The two tools have etcdctl's syntax instead (``tools/cli/arguments.py``).

A flag has a kind, which decides how its text is parsed. etcd's flags are in ``flag_table.py``, the ones
without full support in ``flag_support.py``. ``sources.py`` combines the values from all sources. This
module is pure. Source of behaviour and error texts: Go's ``flag`` package and etcd ``pkg/flags``.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from kvorum.base.duration import Duration, parse_duration
from kvorum.base.golang import (
    MAX_UINT32,
    GoRangeError,
    GoSyntaxError,
    parse_bool,
    parse_int,
    parse_uint,
    quote,
)
lazy from kvorum.base.urls import Url, parse_urls
lazy from kvorum.config.feature_gates import parse_gates
lazy from kvorum.config.typos import flag_hint

BOOL: Final = "bool"
UINT: Final = "uint"
UINT32: Final = "uint32"
INT: Final = "int"
DURATION: Final = "duration"
STRING: Final = "string"
CHOICE: Final = "choice"  # one of `Flag.choices`
CHOICES: Final = "choices"  # a comma-separated list of `Flag.choices`
URLS: Final = "urls"  # comma-separated member URLs; an empty text means the default
ORIGINS: Final = "origins"  # comma-separated URLs, or "*"
NAMES: Final = "names"  # comma-separated texts, sorted and without duplicates
LIST: Final = "list"  # comma-separated texts in their order
GATES: Final = "gates"  # feature gates; a repeated flag adds to the earlier ones
IGNORED: Final = "ignored"  # flags of etcd 0.4, accepted without effect

type Value = bool | int | Duration | str | tuple[str, ...] | tuple[Url, ...]


class FlagError(Exception):
    """The command line is invalid. The user gets one line, and the exit code is 2."""


class Flag(NamedTuple):
    name: str
    kind: str
    default: str
    help: str
    group: str = ""
    choices: tuple[str, ...] = ()
    shown_default: str = ""
    """The default in ``--help`` and in the documentation, if it depends on another flag."""
    short: str = ""
    """The letter that stands for the name in etcdctl's syntax."""
    adds: bool = False
    """Whether a repeated list adds to the earlier ones. In Go's syntax, it replaces them."""

    @property
    def names(self) -> tuple[str, ...]:
        """The short name, if there is one, and the long name, with their dashes."""
        return (f"-{self.short}", f"--{self.name}") if self.short else (f"--{self.name}",)

    @property
    def key(self) -> str:
        """The name with underscores."""
        return self.name.replace("-", "_")

    @property
    def environment(self) -> str:
        """The environment variable that sets the flag: ``ETCD_`` and the name in capitals."""
        return "ETCD_" + self.key.upper()

    @property
    def default_value(self) -> Value:
        """The default, parsed like any other value."""
        if not self.default:
            return () if self.kind in _LISTS else ""
        return self.parse(self.default)

    def parse(self, text: str, *, full_error: bool = False) -> Value:
        """Parse ``text`` as a value of this flag. With ``full_error``, errors have etcdctl's longer texts.

        Raises:
            ValueError: The text is invalid. The message is the part of Go's message after its last colon.
        """
        kind = self.kind
        if kind in _NUMBERS:
            return self._number(text, full_error or kind == UINT32)  # etcd's own type has the long text
        if kind == DURATION:
            try:
                return parse_duration(text)
            except ValueError as error:
                raise ValueError(str(error) if full_error else "parse error") from None
        if kind == URLS:
            return _parse_url_list(text) if text else self.default_value
        if kind == ORIGINS:
            return ("*",) if text in ("*", "") else tuple(str(url) for url in _parse_url_list(text))
        if kind == NAMES:
            return tuple(sorted(set(text.split(","))))
        if kind == LIST:
            return tuple(text.split(","))
        if kind == GATES:
            return parse_gates(text)
        if kind == CHOICE and text not in self.choices:
            raise ValueError("invalid value")
        if kind == CHOICES:
            wrong = [part for part in text.split(",") if part not in self.choices]
            if wrong:
                raise ValueError(f"invalid value {quote(wrong[0])}")
        return text

    def _number(self, text: str, full_error: bool) -> bool | int:
        read, go_name = _NUMBERS[self.kind]
        try:
            return read(text)
        except GoSyntaxError:
            problem = "parse error", "invalid syntax"
        except GoRangeError:
            problem = "value out of range", "value out of range"
        raise ValueError(
            f"strconv.{go_name}: parsing {quote(text)}: {problem[1]}" if full_error else problem[0]
        )


def _parse_url_list(text: str) -> tuple[Url, ...]:
    """Parse URLs that are separated by commas. A repeated one counts once. Raises ValueError."""
    parts = text.split(",")
    try:
        return tuple(dict.fromkeys(parse_urls(parts)))
    except ValueError:
        if any("@" in part and ":/" not in part for part in parts[1:]):
            raise ValueError("write a comma in a password as %2C") from None  # the error shows a part of it
        raise


_NUMBERS: Final[dict[str, tuple[Callable[[str], int], str]]] = {
    BOOL: (parse_bool, "ParseBool"),
    INT: (parse_int, "ParseInt"),
    UINT: (parse_uint, "ParseUint"),
    UINT32: (lambda text: parse_uint(text, MAX_UINT32), "ParseUint"),
}
_LISTS: Final = frozenset((URLS, NAMES, LIST, GATES))


class CommandLine(NamedTuple):
    """A parsed command line: values by flag name, the remaining words, and whether help was requested."""

    values: Mapping[str, Value]
    rest: tuple[str, ...] = ()
    help: bool = False


def parse_command_line(arguments: Sequence[str], table: Mapping[str, Flag]) -> CommandLine:
    """Parse ``arguments`` (without the program's name) up to the first word that is not a flag.

    Raises:
        FlagError: With the text of Go's ``flag`` package.
    """
    values: dict[str, Value] = {}
    words = list(arguments)
    while words:
        word = words[0]
        if len(word) < 2 or word[0] != "-":
            break
        del words[0]
        if word == "--":
            break
        name, equals, text = word[1:].removeprefix("-").partition("=")
        if not name or name[0] == "-":
            raise FlagError(f"bad flag syntax: {word}")
        flag = table.get(name)
        if flag is None:
            if name in ("help", "h"):
                return CommandLine(values, help=True)
            names = (known.name for known in table.values() if known.kind != IGNORED)
            raise FlagError(f"flag provided but not defined: -{name}{flag_hint(name, ['help', *names])}")
        if not equals and flag.kind in (BOOL, IGNORED):
            text = "true"
        elif not equals:
            if not words:
                raise FlagError(f"flag needs an argument: -{name}")
            text = words.pop(0)
        try:
            value, earlier = flag.parse(text), values.get(name)
        except ValueError as error:
            what, where = ("boolean value", "for") if flag.kind == BOOL else ("value", "for flag")
            raise FlagError(f"invalid {what} {quote(text)} {where} -{flag.name}: {error}") from None
        if (flag.kind == GATES or flag.adds) and isinstance(earlier, tuple) and isinstance(value, tuple):
            value = tuple(map(str, (*earlier, *value)))
        values[name] = value
    return CommandLine(values, tuple(words))
