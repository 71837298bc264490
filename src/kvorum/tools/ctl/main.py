"""The ``kvorumctl`` command."""

import os
import sys
from typing import Any, Final

from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.telemetry.redaction import HIDDEN
from kvorum.tools.cli.arguments import ParsedCommand, add_environment, values_of
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, CtlError
from kvorum.tools.cli.tool import Command, Tool, say
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.examples import DETAILS, EXAMPLES
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.settings import GLOBAL_FLAGS, GLOBAL_NAMES, NAMES, Settings, settings_of
from kvorum.tools.ctl.streams import StandardStreams
from kvorum.tools.ctl.table import COMMANDS, GROUPS
lazy from kvorum.config.client_dir import folder_variables
lazy from kvorum.telemetry.log_outputs import FdOutput
lazy from kvorum.telemetry.logging import Logger
lazy from kvorum.tools.ctl.commands import offline

_BRIEF_COMMANDS: Final = (
    "get", "put", "del", "txn", "compaction", "move-leader", "alarm", "auth", "endpoint", "member", "role",
    "user", "lease grant", "lease list", "lease revoke", "lease timetolive",
)  # fmt: skip
_NAMES_OF_STDIN: Final = ("/dev/stdin", "/dev/fd/0", "/proc/self/fd/0")


def _prepare(line: ParsedCommand) -> None:
    if line.path != ["version"]:
        add_environment(line, GLOBAL_FLAGS, os.environ, _logger)


def _logger() -> Logger:
    return Logger([FdOutput(2)])


def _call(command: Command, line: ParsedCommand, params: dict[str, Any]) -> int | None:
    """Run a command with a session, the words and the command's own flags."""
    if command.is_legacy or params.get("data_dir"):
        return offline.run(line)
    given = frozenset(name.replace("-", "_") for name, _ in line.flags)
    has_folder = "client_dir" in given or ("ETCDCTL_CLIENT_DIR" in os.environ and line.path != ["version"])
    from_folder = _folder_values(params["client_dir"], given) if has_folder else {}
    params, given = params | from_folder, given.union(from_folder)
    streams = StandardStreams()
    streams.passwords.stdin_has_data = any(text in _NAMES_OF_STDIN for _, text in line.flags)
    settings = settings_of({key: params.pop(key) for key in GLOBAL_NAMES}, given)
    words = [os.fsencode(word) for word in line.words]
    if settings.debug:
        _print_flags(settings)
    session = Session(settings, streams, line.before_dashes, given=given, from_folder=frozenset(from_folder))
    try:
        command.run(session, words, params)
    except CallError as error:
        if error.status == DEADLINE_EXCEEDED:
            error.message += session.client.unreachable()
        raise
    finally:
        session.close()
    return None


def _folder_values(folder: str, given: frozenset[str]) -> dict[str, Any]:
    """Return the values of the global flags that ``--client-dir`` adds to the given ones."""
    options = {f"ETCDCTL_{option.key.upper()}": option for option in GLOBAL_FLAGS}
    try:
        found = folder_variables(folder, [name for name in options if options[name].key in given])
    except ValueError as error:
        raise CtlError(EXIT_BAD_ARGUMENTS, str(error)) from None
    return values_of([(options[name].name, found[name]) for name in found], [options[name] for name in found])


def _print_flags(settings: Settings) -> None:
    for name in sorted(Settings._fields):
        value = getattr(settings, name)
        if name == "user":
            value = str(value).partition(":")[0]
        elif name in ("password", "auth_jwt_token") and value:
            value = HIDDEN
        say(f"ETCDCTL_{name.upper()}={value}\n")


TOOL: Final = Tool(
    names=NAMES,
    help="A client for etcd and Kvorum clusters.",
    groups=GROUPS,
    commands=COMMANDS,
    options=lambda: GLOBAL_FLAGS,
    call=_call,
    prepare=_prepare,
    examples=EXAMPLES,
    details=DETAILS,
    brief_commands=_BRIEF_COMMANDS,
)
main: Final = TOOL.main

if __name__ == "__main__":
    sys.exit(main())
