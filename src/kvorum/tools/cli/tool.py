"""A tool with a table of commands: finds a command, parses its flags, runs it and returns the exit code."""

import atexit
import errno
import os
import signal
import sys
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from kvorum.config.flags import BOOL, Flag
from kvorum.runtime import garbage
from kvorum.runtime.system.standard_streams import open_standard_streams
from kvorum.telemetry.redaction import HIDDEN, without_credentials, without_secrets
from kvorum.tools.cli.arguments import CommandNode, ParsedCommand, find_command, parse, values_of
from kvorum.tools.cli.completion import COMPLETE, candidates
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import coloured, harmless_text
lazy from kvorum.runtime.system.process_name import show_command_line
lazy from kvorum.tools.cli.help import help_of

type Options = Callable[[], Sequence[Flag]]


class Command(NamedTuple):
    """One command. A name with two words belongs to a group. ``words`` describes its arguments."""

    name: str
    words: str
    help: str
    run: Callable[..., int | None]
    options: Options = list
    is_legacy: bool = False
    """Whether only older releases of etcd's tool have it. Its name cannot be abbreviated."""
    needs_full_name: bool = False
    """Whether its name cannot be abbreviated, so that the abbreviations of etcd's commands stay valid."""


class Group(NamedTuple):
    """The commands whose names begin with the same word. Its options may stand before the second word."""

    help: str
    options: Options = list


class Tool(NamedTuple):
    """A command line tool. ``main`` runs it."""

    names: tuple[str, ...]
    """Its own name, and those of links to it."""
    help: str
    groups: Mapping[str, Group]
    commands: Sequence[Command]
    options: Options
    """Returns the flags that all commands have."""
    call: Callable[[Command, ParsedCommand, dict[str, Any]], int | None]
    """Runs a command with the values of its flags, and of the flags that all commands have."""
    prepare: Callable[[ParsedCommand], None] = lambda _: None
    """Called before the flags are converted."""
    examples: Mapping[str, Sequence[str]] = {}
    """Shell commands for the help, by the name of the command."""
    details: Mapping[str, str] = {}
    """Longer explanations for the help, by the name of the command."""
    brief_commands: Container[str] = ()
    """Commands and groups that end after a few calls. All their imports are lazy, even those of libraries.

    Other commands import at their start, so that no import can fail or wait while a lock or a lease is held.
    """

    def main(self, argv: Sequence[str] | None = None) -> int:
        """Run a command. Returns the exit code.

        Args:
            argv: The command line without the program's name, or None for the process's own.
        """
        open_standard_streams(buffered=argv is None)
        if argv is None:
            signal.signal(signal.SIGTERM, _terminate)
            garbage.own_process()
            garbage.collect_seldom()
            atexit.register(garbage.freeze, None)  # the last collections take a sixth of a short command
        try:
            code = self._run(list(sys.argv[1:] if argv is None else argv), owns_process=argv is None)
            sys.stdout.flush()
        except CtlError as error:
            if error.message:
                _say_error(error.message)
            return error.code
        except OSError as error:
            if error.errno not in (errno.EPIPE, errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
                raise
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # avoids a second error when Python flushes at exit
            if error.errno != errno.EPIPE:
                _say_error(f"cannot write the output: {os.strerror(error.errno).lower()}")
            return EXIT_ERROR
        except _Terminated:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.raise_signal(signal.SIGTERM)
            return 128 + signal.SIGTERM  # process 1 of a container ignores the signal
        except KeyboardInterrupt:
            return 130
        return code

    def _run(self, arguments: list[str], *, owns_process: bool = False) -> int:
        program = program_name(self.names)
        if arguments[:1] == [COMPLETE]:
            sys.stdout.writelines(f"{line}\n" for line in candidates(arguments[1:], self.root))
            return 0
        if arguments[:1] == ["help"]:
            arguments = [*arguments[1:], "--help"]
        node, path, rest = find_command(arguments, self.root, program)
        if (
            owns_process
            and path
            and (path[0] in self.brief_commands or " ".join(path) in self.brief_commands)
        ):
            sys.set_lazy_imports("all")
        line = parse(rest, node, path)
        if not path and not line.help and values_of(line.flags, node.options)["version"]:
            return self._run(["version"])
        if line.help or node.commands:
            sys.stdout.write(help_of(self, node, program, " ".join(path)))
            return 0
        command = next(command for command in self.commands if command.name == " ".join(path))
        _hide_secrets(line.words if "PASSWORD" in command.words else ())
        self.prepare(line)
        paths = line.words if "BACKUP" in command.words or "DIRECTORY" in command.words else []
        _choose_temporary_directory([*paths, *(text for name, text in line.flags if name == "data-dir")])
        return self.call(command, line, values_of(line.flags, node.options)) or 0

    @property
    def root(self) -> CommandNode:
        """All commands, those with two words in groups."""
        groups = [
            CommandNode(
                name, partial(self._options, group.options), self._commands(name), help_text=group.help
            )
            for name, group in self.groups.items()
        ]
        options = partial(self._options, lambda: [Flag("version", BOOL, "false", "print the version")])
        return CommandNode(self.names[0], options, [*groups, *self._commands("")], help_text=self.help)

    def _commands(self, group: str) -> list[CommandNode]:
        """Return the commands of a group, or those of no group if its name is empty."""
        found = []
        for command in self.commands:
            of, _, name = command.name.rpartition(" ")
            if of == group:
                options = partial(self._options, command.options)
                is_exact = command.is_legacy or command.needs_full_name
                node = CommandNode(
                    name, options, help_text=command.help, words=command.words, needs_full_name=is_exact
                )
                found.append(node)
        return found

    def _options(self, own: Options) -> list[Flag]:
        return [*own(), *self.options()]


class _Terminated(KeyboardInterrupt):
    """SIGTERM has arrived. As after Ctrl-C, the command removes temporary files, which may hold secrets."""


def _terminate(_number: int, _frame: object) -> None:
    raise _Terminated


def _hide_secrets(words: Sequence[str]) -> None:
    """Remove these words, and the values of secret flags, from the process list."""
    shown = [HIDDEN if word in words else word for word in without_secrets(sys.argv[1:])]
    if shown != sys.argv[1:]:
        show_command_line(shown)


def _choose_temporary_directory(paths: Sequence[str]) -> None:
    """Set TMPDIR if the usual places are read-only, as in many containers. etcd's tools need no such place.

    The volume with the command's files is preferred to shared memory, which is often small.
    """
    usual = (*map(os.environ.get, ("TMPDIR", "TEMP", "TMP")), "/tmp", "/var/tmp")  # noqa: S108
    given = (path if os.path.isdir(path) else os.path.dirname(path) for path in _existing(paths))
    for folder in chain(usual, given, (os.curdir, "/dev/shm")):  # noqa: S108
        if folder and os.access(folder, os.W_OK | os.X_OK):
            if folder not in usual:
                os.environ["TMPDIR"] = os.path.abspath(folder)
            return


def _existing(paths: Sequence[str]) -> Iterator[str]:
    """Yield the files, and the directories with content. The target of a restore must stay empty."""
    for path in paths:
        with suppress(OSError, ValueError):
            if os.path.isfile(path) or os.listdir(path):
                yield os.path.realpath(path)


def program_name(names: Sequence[str]) -> str:
    """Return the name by which the program was called, if it is one of these, or the first one."""
    called = os.path.basename(sys.argv[0])
    return called if called in names else names[0]


def _say_error(text: str) -> None:
    say(f"{coloured('Error:', 'red', sys.stderr)} {harmless_text(without_credentials(text), sys.stderr)}\n")


def say(text: str) -> None:
    """Write to stderr, after everything written to stdout so far."""
    sys.stdout.flush()
    sys.stderr.write(text)
