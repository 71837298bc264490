"""Reads passwords: whole, without an echo, and never from the command's data.

A script may have a terminal without a user, as under ``ssh -tt``. So a password comes from stdin if a
script supplies that, unless stdin holds the command's data.
"""

import codecs
import os
import stat
import sys
from typing import Final, final
lazy import getpass
lazy import select

from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError

_TERMINAL: Final = "/dev/tty"
_CONSOLE_OF_WINDOWS: Final = "CONIN$"


@final
class Passwords:
    """Asks for the passwords of one command. Its methods raise CtlError."""

    def __init__(self) -> None:
        self.stdin_has_data = False
        """Whether stdin is for the command's data, so that only the terminal may be asked."""
        self._may_be_used_up = False
        """Whether stdin may have been meant only for a new password."""
        self._typed: Final[set[str]] = set()
        """The passwords that came from the terminal, and so may have a typo."""

    def login(self, user: str, password: str, prompt: str = "Password: ") -> tuple[str, str]:
        """Return the name and password of ``--user`` and ``--password``. Ask for a missing password."""
        if password or not user:
            return user, password
        name, colon, password = user.partition(":")
        return name, password if colon else self._ask(prompt, EXIT_ERROR)

    def new(self, name: str, *, interactive: bool) -> str:
        """Return a new password. Only a script may give it just once."""
        is_scripted = not interactive and _has_input()
        password = self._ask(f"Password of {name}: ", EXIT_BAD_ARGUMENTS, is_quiet=not interactive)
        self._may_be_used_up = is_scripted
        if password and not is_scripted:
            if password in self._typed:
                self.confirm(name, password)
            elif line := sys.stdin.buffer.readline():
                _compare(password, _password_of(line, EXIT_BAD_ARGUMENTS))
        return password

    def confirm(self, name: str, password: str) -> None:
        """Ask again for a password that is about to be stored, if it was typed."""
        if password in self._typed:
            again = f"Type password of {name} again for confirmation: "
            _compare(password, self._ask(again, EXIT_BAD_ARGUMENTS))

    def _ask(self, prompt: str, code: int, *, is_quiet: bool = False) -> str:
        has_terminal = _has_terminal()
        if not self.stdin_has_data and (_has_input() or not has_terminal):
            sys.stderr.write("" if is_quiet or self._may_be_used_up else prompt)
            sys.stderr.flush()
            line = sys.stdin.buffer.readline()
            if line or not (self._may_be_used_up and has_terminal):
                password = _password_of(line, code)
                if sys.stdin.isatty():
                    self._typed.add(password)
                return password
        if not has_terminal:
            problem = "--user has no password, and there is no terminal to ask at"
            advice = "standard input is for the command's data, so set ETCDCTL_PASSWORD"
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{problem}; {advice}")
        password = _ask_terminal(prompt, code)
        self._typed.add(password)
        return password


def _compare(password: str, again: str) -> None:
    if password != again:
        raise CtlError(EXIT_BAD_ARGUMENTS, "given passwords are different")


def _has_terminal() -> bool:
    """Return whether the user can be asked, even if stdin is a file or a pipe."""
    try:
        os.close(os.open(_CONSOLE_OF_WINDOWS if os.name == "nt" else _TERMINAL, os.O_RDWR))
    except OSError:
        return sys.stdin.isatty()
    return True


def _has_input() -> bool:
    """Return whether stdin is a pipe or a file, or a terminal with a line that getpass would discard."""
    if sys.stdin.isatty():
        return os.name != "nt" and bool(select.select([sys.stdin], [], [], 0)[0])
    try:
        return not stat.S_ISCHR(os.fstat(sys.stdin.fileno()).st_mode)  # xargs gives its commands /dev/null
    except OSError:  # the program that calls ``main`` has replaced stdin
        return True


def _ask_terminal(prompt: str, code: int) -> str:
    try:
        return getpass.getpass(prompt)
    except EOFError:
        raise CtlError(code, "failed to ask password: end of input") from None


def _password_of(line: bytes, code: int) -> str:
    if not line:
        raise CtlError(code, "failed to ask password: standard input is empty")
    password = line.removeprefix(codecs.BOM_UTF8).rstrip(b"\r\n")
    if b"\0" in password:
        raise CtlError(code, "the password on standard input has null bytes; save it as UTF-8, not UTF-16")
    if password != password.strip():
        problem = "the password on standard input begins or ends with white space, which may be unintended"
        raise CtlError(code, f"{problem}; remove it, or give the password as an argument")
    return password.decode("utf-8", "surrogateescape")
