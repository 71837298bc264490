"""The help of commands and their flags."""

import shutil
import textwrap
from collections.abc import Iterable, Sequence
from typing import Final

from kvorum.config.flags import BOOL, DURATION, INT, UINT, Flag
from kvorum.tools.cli.arguments import CommandNode

_WIDEST: Final = 80
_LEFT_COLUMN: Final = 30
_VALUE_NAMES: Final = {BOOL: "", INT: " INT", UINT: " INT", DURATION: " DURATION"}


def help_of(command: CommandNode, where: str) -> str:
    """Return the help of a command. ``where`` is the program and the names that lead to the command."""
    rest = "COMMAND [ARGS]..." if command.commands else command.words
    text = f"Usage: {where} [OPTIONS] {rest}".rstrip() + f"\n\n  {command.help}\n\nOptions:\n"
    text += _columns([*_rows(command.options), ("--help", "print this help")])
    if command.commands:
        text += "\nCommands:\n"
        text += _columns(sorted((name, child.help) for name, child in command.commands.items()))
    return text


def flags_help(options: Iterable[Flag]) -> str:
    """Return a line or more for each flag."""
    return _columns(_rows(options))


def _rows(options: Iterable[Flag]) -> list[tuple[str, str]]:
    rows = []
    for option in options:
        shown = option.default if option.kind == DURATION else option.default_value
        default = f"  [default: {shown}]" if shown else ""
        rows.append((", ".join(option.names) + _VALUE_NAMES.get(option.kind, " TEXT"), option.help + default))
    return rows


def _columns(rows: Sequence[tuple[str, str]]) -> str:
    """Return rows with two columns. The second one is as wide as the terminal permits."""
    width = min(shutil.get_terminal_size().columns, _WIDEST) - 2
    left = min(max(len(first) for first, _ in rows), _LEFT_COLUMN) + 2
    text = ""
    for first, second in rows:
        lines = textwrap.wrap(second, max(width - left - 2, 10)) or [""]
        if len(first) + 2 > left:
            text += f"  {first}\n"
            first = ""
        for line in lines:
            text += f"  {first:{left}}{line}".rstrip() + "\n"
            first = ""
    return text
