"""Reads passwords: whole, without an echo, and from the terminal if the process has one."""

import codecs
import os
import sys
from typing import Final

from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError

_TERMINAL: Final = "/dev/tty"
_CONSOLE_OF_WINDOWS: Final = "CONIN$"


def login(user: str, password: str, prompt: str = "Password: ") -> tuple[str, str]:
    """Return the name and password of ``--user`` and ``--password``. Ask for a missing password."""
    if lacks_password(user, password):
        return user, ask_password(prompt, EXIT_ERROR)
    if password:
        return user, password
    name, _, password = user.partition(":")
    return name, password


def lacks_password(user: str, password: str) -> bool:
    """Return whether `login` asks for the password."""
    return bool(user) and not password and ":" not in user


def has_terminal() -> bool:
    """Return whether the user can be asked, even if stdin is a file or a pipe."""
    try:
        os.close(os.open(_CONSOLE_OF_WINDOWS if os.name == "nt" else _TERMINAL, os.O_RDWR))
    except OSError:
        return sys.stdin.isatty()
    return True


def ask_password(prompt: str, code: int) -> str:
    """Ask for a password at the terminal, or read a line of stdin if there is none. Raises CtlError."""
    if not has_terminal():
        sys.stderr.write(prompt)
        return _line_of_stdin(code)
    import getpass  # imported late, because most commands ask for nothing

    try:
        return getpass.getpass(prompt)
    except EOFError:
        raise CtlError(code, "failed to ask password: end of input") from None


def new_password(name: str, *, interactive: bool) -> str:
    """Ask for a new password twice, or take it from stdin. Raises CtlError."""
    prompt = f"Password of {name}: "
    if not interactive:
        is_typed = sys.stdin.isatty() and not _has_input()
        return ask_password(prompt, EXIT_BAD_ARGUMENTS) if is_typed else _line_of_stdin(EXIT_BAD_ARGUMENTS)
    password = ask_password(prompt, EXIT_BAD_ARGUMENTS)
    again = f"Type password of {name} again for confirmation: "
    if password and password != ask_password(again, EXIT_BAD_ARGUMENTS):
        raise CtlError(EXIT_BAD_ARGUMENTS, "given passwords are different")
    return password


def _has_input() -> bool:
    """Return whether a script has already sent a line to the terminal, which getpass would discard."""
    import select  # imported late, because most commands ask for nothing

    return os.name != "nt" and bool(select.select([sys.stdin], [], [], 0)[0])


def _line_of_stdin(code: int) -> str:
    line = sys.stdin.buffer.readline()
    if not line:
        raise CtlError(code, "failed to ask password: standard input is empty")
    password = line.removeprefix(codecs.BOM_UTF8).rstrip(b"\r\n")
    if b"\0" in password:
        raise CtlError(code, "the password on standard input has null bytes; save it as UTF-8, not UTF-16")
    if password != password.strip():
        problem = "the password on standard input begins or ends with white space, which may be unintended"
        raise CtlError(code, f"{problem}; remove it, or give the password as an argument")
    return password.decode("utf-8", "surrogateescape")
