"""Files of ``NAME=value`` lines, as systemd reads them for ``EnvironmentFile=`` (systemd.exec(5))."""

import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Final

CLIENT_SETTINGS: Final = "client.env"
"""The file in the folder of ``kvorumctl --client-dir``."""
_LINE: Final = re.compile(
    r"""^[ \t]*(\w+)[ \t]*=[ \t]*((?:'[^']*'|"(?:[^"\\]|\\.)*"|[ \t])*)((?:[^\n\\]|\\.)*?)[ \t]*$""",
    re.MULTILINE | re.DOTALL,
)
"""A name, the quoted parts of its value, and the rest, in which quotes and ``#`` are ordinary characters."""
_QUOTED: Final = re.compile(r"""'([^']*)'|"((?:[^"\\]|\\.)*)\"""", re.DOTALL)


def read_variables(path: Path) -> dict[str, str]:
    """Return the variables in a file. The last line for a name counts. Raises OSError."""
    text = path.read_text(encoding="utf-8-sig", errors="surrogateescape")
    return {name: _unquoted(quoted) + _unescaped(rest, ".") for name, quoted, rest in _LINE.findall(text)}


def _unquoted(text: str) -> str:
    return "".join(single + _unescaped(double, r'["\\`$]') for single, double in _QUOTED.findall(text))


def _unescaped(text: str, escapable: str) -> str:
    return re.sub(rf"\\(?:\n|({escapable}))", r"\1", text)


def lines_of(variables: Mapping[str, str]) -> str:
    """Return lines that systemd and a shell read alike."""
    return "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items())


def with_variables(text: str, variables: Mapping[str, str]) -> str:
    """Return the text of a file with other values for some variables. All other lines stay as they are."""

    def replaced(line: re.Match[str]) -> str:
        return lines_of({line[1]: variables[line[1]]}).rstrip("\n") if line[1] in variables else line[0]

    present = {line[1] for line in _LINE.finditer(text)}
    added = {name: value for name, value in variables.items() if name not in present}
    return _LINE.sub(replaced, text).rstrip("\n") + "\n" + lines_of(added)
