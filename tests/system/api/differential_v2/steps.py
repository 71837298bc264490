"""The steps of a program. ``@5@`` in a target or body stands for the server's index 5 after the start."""

import re
from dataclasses import dataclass
from typing import Final

FORM: Final = ("Content-Type", "application/x-www-form-urlencoded")
_RELATIVE: Final = re.compile(r"@(-?\d+)@")


@dataclass(frozen=True)
class Ask:
    """A request on one of the clients' connections. The next step waits for the response."""

    client: int
    method: str
    target: str
    body: str = ""
    headers: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True)
class Watch:
    """A long poll on its own connection. Its events are read at the end of the program."""

    target: str


@dataclass(frozen=True)
class Outlive:
    """Wait until these keys have expired on both servers."""

    targets: tuple[str, ...]


type Step = Ask | Watch | Outlive
type Program = tuple[Step, ...]


def absolute(text: str, base: int) -> str:
    """Replace the placeholders by a server's own indexes."""
    return _RELATIVE.sub(lambda match: str(base + int(match[1])), text)
