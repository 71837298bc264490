"""Parses command lines as etcdctl's libraries (cobra, pflag) do.

Global flags may stand before and after the command, booleans may have a value (``--prefix=false``), and
commands may be abbreviated. ``find_command`` finds the command, ``parse`` its flags and words, and
``add_environment`` adds ``ETCDCTL_*`` variables. ``values_of`` then converts the flags. Unlike those
libraries, ``parse`` refuses the words that a command would ignore.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import islice
from typing import Any, Final, final

from kvorum.base.golang import MAX_INT64, MAX_UINT64, MIN_INT64, quote
from kvorum.config.flags import BOOL, LIST, Flag
from kvorum.telemetry.redaction import HIDDEN
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
lazy from kvorum.config.stray_text import stray_text_warnings
lazy from kvorum.config.typos import character_hint, flag_hint
lazy from kvorum.telemetry.logging import Logger

HELP_FLAGS = ("-h", "--help")
_NEAR: Final = 2
_NOT_FLAGS: Final = ("ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END")


@final
class ParsedCommand:
    """A command's path, its flags in the order given, and its words."""

    def __init__(self, path: list[str]) -> None:
        self.path: Final = path
        self.flags: list[tuple[str, str]] = []
        self.words: list[str] = []
        self.help = False
        self.before_dashes: int | None = None
        """Number of words before ``--``, or None without ``--``."""


@final
class CommandNode:
    """A command with its flags. It has either further ``commands``, or words, which ``words`` describes.

    Each name in ``words`` permits one word, and ``...`` any number. ``[-- COMMAND]`` is all after ``--``.
    """

    def __init__(
        self,
        name: str,
        options: Callable[[], Sequence[Flag]],
        commands: Sequence[CommandNode] = (),
        *,
        help_text: str = "",
        words: str = "",
        needs_full_name: bool = False,
    ) -> None:
        self.name: Final = name
        self.help: Final = help_text
        self.words: Final = words
        self.needs_full_name: Final = needs_full_name
        self.commands: Final = {command.name: command for command in commands}
        self._make_options: Final = options

    @cached_property
    def options(self) -> Sequence[Flag]:
        """The flags. They are made when they are used, because most commands of a tool are not."""
        return self._make_options()


def find_command(
    arguments: Sequence[str], root: CommandNode, program: str
) -> tuple[CommandNode, list[str], list[str]]:
    """Return the command, the names that lead to it, and the arguments without those names.

    Raises:
        CtlError: There is no such command.
    """
    node, path, rest = root, list[str](), list[str]()
    waiting = iter(arguments)
    previous = ""
    for word in waiting:
        may_be_value, previous = _is_unknown_flag(previous, node), word
        if word == "--":
            rest += [word, *waiting]
        elif word.startswith("-") and len(word) > 1:
            rest.append(word)
            if takes_next(word, node):
                rest += islice(waiting, 1)
        elif node.commands:
            child = _child(node, word)
            # If the word is the value of a mistyped flag, a command follows, and ``parse`` names the flag.
            if child is None and may_be_value and not _is_mistyped_command(node, word, arguments):
                rest.append(word)
                continue
            if child is None:
                where = " ".join([program, *path])
                near = "".join(f"\t{name}\n" for name in _suggestions(node, word))
                hint = f"\nDid you mean this?\n{near}\n" if near else ""
                problem = f'unknown command "{word}" for "{where}"{character_hint(word)}'
                raise CtlError(EXIT_ERROR, f"{problem}\n{hint}Run '{where} --help' for usage.")
            node = child
            path.append(child.name)
        else:
            rest.append(word)
    return node, path, rest


def _is_unknown_flag(word: str, group: CommandNode) -> bool:
    """Return whether a word is a flag without a value that the group does not have."""
    if not word.startswith("-") or "=" in word or word in HELP_FLAGS:
        return False
    return _option(group, word if word.startswith("--") else word[:2]) is None


def _is_mistyped_command(group: CommandNode, word: str, arguments: Sequence[str]) -> bool:
    return bool(_suggestions(group, word)) and not any(other in group.commands for other in arguments)


def _flag_hint(word: str, command: CommandNode) -> str:
    typed = word.lstrip("-").partition("=")[0]
    return flag_hint(typed, ["help", *(option.name for option in command.options)])


def _suggestions(group: CommandNode, word: str) -> list[str]:
    """Return the commands near a word. Short added ones, such as ``ls``, would resemble most short words."""
    names = (name for name, node in group.commands.items() if name[0] == word[:1] or not node.needs_full_name)
    return [name for name in names if _resembles(name, word)]


def _child(group: CommandNode, word: str) -> CommandNode | None:
    if word in group.commands:
        return group.commands[word]
    found = [
        name for name, node in group.commands.items() if name.startswith(word) and not node.needs_full_name
    ]
    return group.commands[found[0]] if len(found) == 1 else None


def _resembles(name: str, word: str) -> bool:
    """Return whether the word begins the name, or becomes it by changing at most two letters."""
    if name.startswith(word.lower()):
        return True
    row = list(range(len(name) + 1))  # Levenshtein's distances between the word's start and the name's starts
    for typed, letter in enumerate(word.lower(), 1):
        above, row = row, [typed]
        for at, other in enumerate(name):
            row.append(min(above[at + 1] + 1, row[at] + 1, above[at] + (letter != other)))
    return row[-1] <= _NEAR


def parse(arguments: Sequence[str], command: CommandNode, path: Sequence[str] = ()) -> ParsedCommand:
    """Parse the flags and words of one command.

    Raises:
        CtlError: A flag is wrong, with pflag's text, or there are too many words.
    """
    line = ParsedCommand(list(path))
    waiting = iter(arguments)
    for word in waiting:
        if word == "--":
            line.before_dashes = len(line.words)
            line.words += waiting
        elif word in HELP_FLAGS:
            line.help = True
        elif word.startswith("--"):
            _long(word, command, waiting, line)
        elif word.startswith("-") and len(word) > 1:
            _short(word, command, waiting, line)
        else:
            line.words.append(word)
    if not line.help:
        _refuse_further_words(line, command)
    return line


def _refuse_further_words(line: ParsedCommand, command: CommandNode) -> None:
    """Raise CtlError for words that the command has no place for. Empty ones hold nothing to lose.

    The error does not repeat them, because they may be the rest of a password.
    """
    usage, dashes, _ = command.words.partition("[-- ")
    words, most = line.words[: line.before_dashes] if dashes else line.words, len(usage.split())
    if "..." not in usage and any(words[most:]):
        takes = f"{command.words}; quote an argument that has spaces" if most else "no arguments"
        problem = f"too many arguments ({len(words)}): {' '.join(line.path) or command.name} takes {takes}"
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)


def _long(word: str, command: CommandNode, waiting: Iterator[str], line: ParsedCommand) -> None:
    name, equals, value = word[2:].partition("=")
    if not name or name[0] in "-=":
        raise CtlError(EXIT_ERROR, f"bad flag syntax: {word}")
    option = _option(command, f"--{name}")
    if option is None:
        raise CtlError(EXIT_ERROR, f"unknown flag: --{name}{_flag_hint(word, command)}")
    if not equals:
        value = "true" if option.kind == BOOL else _next(waiting, f"--{name}")
    line.flags.append((name, value))


def _short(word: str, command: CommandNode, waiting: Iterator[str], line: ParsedCommand) -> None:
    letters = word[1:]
    while letters:
        letter, letters = letters[0], letters[1:]
        option = _option(command, f"-{letter}")
        if option is None:
            if letter == "h":
                line.help = True
                continue
            hint = _flag_hint(word, command)
            raise CtlError(EXIT_ERROR, f"unknown shorthand flag: '{letter}' in {word}{hint}")
        name = option.name
        if letters.startswith("="):
            value, letters = letters[1:], ""
        elif option.kind == BOOL:
            value = "true"
        elif letters:
            value, letters = letters, ""
        else:
            value = _next(waiting, f"'{letter}' in {word}")
        line.flags.append((name, value))


def _next(waiting: Iterator[str], what: str) -> str:
    value = next(waiting, None)
    if value is None:
        raise CtlError(EXIT_ERROR, f"flag needs an argument: {what}")
    return value


def takes_next(word: str, command: CommandNode) -> bool:
    """Return whether a word is a flag of the command whose value is the next word."""
    if "=" in word or (len(word) > 2 and not word.startswith("--")):
        return False
    option = _option(command, word)
    return option is not None and option.kind != BOOL


def _option(command: CommandNode, name: str) -> Flag | None:
    return next((option for option in command.options if name in option.names), None)


def add_environment(
    line: ParsedCommand,
    inherited: Sequence[Flag],
    environment: Mapping[str, str],
    logger: Callable[[], Logger],
) -> None:
    """Add ``ETCDCTL_*`` variables for global flags that are not given. Log unknown ones to ``logger()``.

    Raises:
        CtlError: A variable and its flag are both given.
    """
    given = {name for name, _ in line.flags}
    known = {f"ETCDCTL_{option.key.upper()}": option.name for option in inherited}
    for variable, value in environment.items():
        known_name = known.get(variable)
        if known_name is not None and known_name in given:
            logger().fatal(
                "conflicting environment variable is shadowed by corresponding command-line flag"
                " (either unset environment variable or disable flag))",
                {"environment-variable": variable},
            )
            raise CtlError(EXIT_ERROR)
        if known_name is not None and value:
            line.flags.append((known_name, value))
            for warning in stray_text_warnings({variable: value}, "variable "):
                logger().warn(warning)
        elif variable.startswith("ETCDCTL_") and known_name is None and variable not in _NOT_FLAGS:
            logger().warn(
                "unrecognized environment variable", {"environment-variable": f"{variable}={HIDDEN}"}
            )


def values_of(given: Iterable[tuple[str, str]], flags: Sequence[Flag]) -> dict[str, Any]:
    """Return the values of all flags by ``Flag.key``. A repeated list adds to the earlier ones.

    Raises:
        CtlError: A given text is invalid.
    """
    known = {flag.name: flag for flag in flags}
    values: dict[str, Any] = {flag.key: flag.default_value for flag in flags}
    for name, text in given:
        flag = known[name]
        try:
            value = flag.parse(text, full_error=True)
        except ValueError as error:
            names = quote(", ".join(flag.names))
            raise CtlError(EXIT_ERROR, f"invalid argument {quote(text)} for {names} flag: {error}") from None
        values[flag.key] = values[flag.key] + value if flag.kind == LIST else value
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
