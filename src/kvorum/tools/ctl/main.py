"""The ``kvorumctl`` command."""

import os
import sys
from typing import Any, Final

from kvorum.errors import DEADLINE_EXCEEDED
from kvorum.telemetry.redaction import HIDDEN
from kvorum.tools.cli.arguments import ParsedCommand, add_environment
from kvorum.tools.cli.tool import Command, Tool, say
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.examples import DETAILS, EXAMPLES
from kvorum.tools.ctl.session import Session
from kvorum.tools.ctl.settings import GLOBAL_NAMES, NAMES, Settings, global_options, settings_of
from kvorum.tools.ctl.streams import StandardStreams
from kvorum.tools.ctl.table import COMMANDS, GROUPS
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
        add_environment(line, global_options(), os.environ, _logger)


def _logger() -> Logger:
    return Logger([FdOutput(2)])


def _call(command: Command, line: ParsedCommand, params: dict[str, Any]) -> int | None:
    """Run a command with a session, the words and the command's own flags."""
    if command.is_legacy or params.get("data_dir"):
        return offline.run(line)
    given = frozenset(name.replace("-", "_") for name, _ in line.flags)
    streams = StandardStreams()
    streams.passwords.stdin_has_data = any(text in _NAMES_OF_STDIN for _, text in line.flags)
    settings = settings_of({key: params.pop(key) for key in GLOBAL_NAMES}, given)
    words = [os.fsencode(word) for word in line.words]
    if settings.debug:
        _print_flags(settings)
    session = Session(settings, streams, line.before_dashes, given=given)
    try:
        command.run(session, words, params)
    except CallError as error:
        if error.status == DEADLINE_EXCEEDED:
            error.message += session.client.unreachable()
        raise
    finally:
        session.close()
    return None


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
    options=global_options,
    call=_call,
    prepare=_prepare,
    examples=EXAMPLES,
    details=DETAILS,
    brief_commands=_BRIEF_COMMANDS,
)
main: Final = TOOL.main

if __name__ == "__main__":
    sys.exit(main())
