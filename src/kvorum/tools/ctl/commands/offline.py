"""The commands on files that etcdctl has up to 3.5. Installers call them, and ``kvorumutl`` does the work."""

import sys
from collections.abc import Sequence
from typing import Final

from kvorum.config.flags import STRING, Flag
from kvorum.runtime.system.platforms import NOT_ON_WINDOWS
from kvorum.tools.cli.arguments import ParsedCommand, values_of
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.tool import Command, Tool
from kvorum.tools.ctl.commands.endpoints import ENDPOINT_FLAGS
lazy from kvorum.tools.utl.main import TOOL

DEFRAG_FLAGS: Final = [
    *ENDPOINT_FLAGS,
    Flag("data-dir", STRING, "", "work on this directory of a stopped member"),
]
"""The flags of ``defrag``, which works on endpoints or on files."""


def options(name: str) -> Sequence[Flag]:
    """Return the flags that a command has in ``kvorumutl``."""
    return _find(name.split())[1].options()


def run(line: ParsedCommand) -> int | None:
    """Run the same command of ``kvorumutl``. Flags about connections have no effect."""
    tool, command = _find(line.path)
    known = [*command.options(), *tool.options()]
    names = {flag.name for flag in known}
    given = [(name, value) for name, value in line.flags if name in names]
    return tool.call(command, line, values_of(given, known))


def _find(path: Sequence[str]) -> tuple[Tool, Command]:
    if sys.platform != "win32":
        return TOOL, next(command for command in TOOL.commands if command.name == " ".join(path))
    raise CtlError(EXIT_ERROR, f"this command works on a member's files: {NOT_ON_WINDOWS}")
