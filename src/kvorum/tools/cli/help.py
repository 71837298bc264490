"""The help of commands and their flags."""

import shutil
import textwrap
from collections.abc import Iterable, Sequence
from typing import Final

from kvorum.config.flags import BOOL, DURATION, INT, UINT, Flag
from kvorum.tools.cli.arguments import CommandNode
from kvorum.tools.cli.tool import Tool

_WIDEST: Final = 80
_LEFT_COLUMN: Final = 30
_VALUE_NAMES: Final = {BOOL: "", INT: " INT", UINT: " INT", DURATION: " DURATION"}


def help_of(tool: Tool, command: CommandNode, program: str, name: str) -> str:
    """Return the help of a command, such as ``member add``. The tool itself has an empty name."""
    where = f"{program} {name}".rstrip()
    rest = "COMMAND [ARGS]..." if command.commands else command.words
    text = f"Usage: {where} [OPTIONS] {rest}".rstrip() + f"\n\n  {command.help}\n\n"
    if name in tool.details:
        text += textwrap.indent(tool.details[name], "  ") + "\n\n"
    if name in tool.examples:
        text += "Examples:\n"
        for example in tool.examples[name]:  # the shell would not find the end of an indented here-document
            text += ("" if "\n" in example else "  ") + example.replace(tool.names[0], program) + "\n"
        text += "\n"
    inherited = tool.options() if name else []
    own = [option for option in command.options if option not in inherited]
    text += "Options:\n" + _columns([*_rows(own), ("--help", "print this help")])
    if command.commands:
        text += "\nCommands:\n"
        text += _columns(sorted((name, child.help) for name, child in command.commands.items()))
    if inherited:
        text += f"\nRun '{program} --help' for the options of all commands.\n"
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
