"""``watch``: print the events of a key or a range as they occur, and run a command for each if one is given.

A broken stream is reopened at any endpoint, and continues where it ended. Source of behaviour: etcdctl
``command/watch_command.go``.
"""

import os
import sys
import threading
from collections.abc import Sequence
from typing import Final

from kvorum.base.golang import quote
from kvorum.config.flags import BOOL, INT, Flag
from kvorum.errors import CANCELLED
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.arguments import CommandNode, parse, values_of
from kvorum.tools.cli.errors import (
    EXIT_BAD_ARGUMENTS,
    EXIT_ERROR,
    EXIT_INTERRUPTED,
    EXIT_INVALID_INPUT,
    CtlError,
)
from kvorum.tools.ctl.child import run_child
from kvorum.tools.ctl.commands.keys import Params, Words, key_range
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.line_words import split_words
from kvorum.tools.ctl.response_format import enum_name
from kvorum.tools.ctl.session import Session
lazy from kvorum.tools.ctl.watch import ResponseWatch

_BAD_NUMBER: Final = "bad number of arguments"
_KEY: Final = "ETCDCTL_WATCH_KEY"
_RANGE_END: Final = "ETCDCTL_WATCH_RANGE_END"

WATCH_FLAGS: Final = [
    Flag("interactive", BOOL, "false", "read watch commands from stdin, line by line", short="i"),
    Flag("prefix", BOOL, "false", "watch all keys with this prefix"),
    Flag("rev", INT, "0", "start at this revision"),
    Flag("prev-kv", BOOL, "false", "print the previous key-values, too"),
    Flag("progress-notify", BOOL, "false", "get periodic progress notifications"),
]


def run_watch(session: Session, words: Words, params: Params) -> None:
    """Watch until the member cancels the watch."""
    environment = [os.fsencode(os.environ.get(name, "")) for name in (_KEY, _RANGE_END)]
    if environment[1] and not environment[0]:
        told = quote(os.environ[_RANGE_END])
        raise CtlError(EXIT_BAD_ARGUMENTS, f"{_KEY} is empty but got {_RANGE_END}={told}")
    environment = [part for part in environment if part]
    if params["interactive"]:
        if any(words) or any(value for name, value in params.items() if name != "interactive"):
            problem = "watch --interactive reads keys, flags and commands only from its input"
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{problem}, in lines such as: watch KEY --prefix")
        _interactive(session, environment)
        return
    keys, command = _split(words, session.before_dashes, environment)
    print_watch(session, session.client.watch(_request(keys, params)), command)
    raise CtlError(EXIT_INTERRUPTED, "watch is canceled by the server")


def _split(words: Words, before_dashes: int | None, environment: Words) -> tuple[Words, Words]:
    """Return key and range_end, and the command after ``--``."""
    keys: Words = words
    command: Words = ()
    if before_dashes is not None:
        keys, command = words[:before_dashes], words[before_dashes:]
        if not command:
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{_BAD_NUMBER} (found separator --, but no commands)")
    if environment:
        if keys:
            raise CtlError(EXIT_BAD_ARGUMENTS, f"{_BAD_NUMBER} (found conflicting environment key)")
        keys = environment
    return keys, command


def _request(keys: Words, params: Params) -> pb.WatchCreateRequest:
    if not keys:
        raise CtlError(EXIT_BAD_ARGUMENTS, _BAD_NUMBER)
    if len(keys) > 1 and params["prefix"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "`range_end` and `--prefix` are mutually exclusive")
    key, range_end = key_range(keys, {"prefix": params["prefix"], "from_key": False})
    return pb.WatchCreateRequest(
        key=key,
        range_end=range_end,
        start_revision=params["rev"],
        prev_kv=params["prev_kv"],
        progress_notify=params["progress_notify"],
    )


def print_watch(session: Session, watch: ResponseWatch, command: Words) -> None:
    """Print the responses of a watch as they arrive, and run the command for each event."""
    for response in session.client.responses(watch):
        if response.canceled:
            session.streams.error(f"watch was canceled ({_reason(response)})\n")
        elif not response.events and not response.compact_revision:
            session.printer.line(f"progress notify: {response.header.revision}")
        session.printer.events(response)
        session.streams.flush()
        if command:
            for event in response.events:
                _execute(session, command, response, event)


def _execute(session: Session, command: Words, response: pb.WatchResponse, event: mvccpb.Event) -> None:
    environment = {
        "ETCD_WATCH_REVISION": str(response.header.revision),
        "ETCD_WATCH_EVENT_TYPE": quote(enum_name(mvccpb.Event.EventType, event.type)),
        "ETCD_WATCH_KEY": quote(event.kv.key),
        "ETCD_WATCH_VALUE": quote(event.kv.value),
    }
    try:
        run_child(command, {**os.environ, **environment})
    except CtlError as error:
        shown = " ".join(quote(word) for word in command)
        session.streams.error(f"command [{shown}] error ({error.message})\n")
        raise CtlError(1) from None


def _reason(response: pb.WatchResponse) -> str:
    if response.compact_revision:
        return "etcdserver: mvcc: required revision has been compacted"
    return response.cancel_reason or "etcdserver: mvcc: required revision is a future revision"


def _interactive(session: Session, environment: Words) -> None:
    """Run ``watch ...`` and ``progress`` commands from stdin until it ends."""
    watches: list[ResponseWatch] = []
    session.ask_password_before_data()
    while True:
        line = session.streams.read_line()
        if not line.endswith(b"\n"):
            where = "within a line" if line else "and the watches end with it"
            problem = f"EOF (standard input has ended {where}; --interactive needs it to stay open)"
            raise CtlError(EXIT_INVALID_INPUT, f"error reading watch request line: {problem}")
        text = os.fsdecode(line[:-1])
        try:
            words = split_words(text)
        except CtlError as error:
            session.streams.error(f"Invalid command: {text} ({error})\n")
            continue
        if not words:
            session.streams.error(f"Invalid command: {text} (watch and progress supported)\n")
        elif words == ["progress"]:
            for watch in watches:
                session.client.run(watch.ask_progress())
        elif words[0] != "watch":
            session.streams.error(f"Invalid command {text} (only support watch)\n")
        else:
            watches.append(_start(session, words[1:], environment))


def _start(session: Session, words: Sequence[str], environment: Words) -> ResponseWatch:
    command = CommandNode("watch", lambda: WATCH_FLAGS, words="[KEY] [RANGE_END] [-- COMMAND]")
    line = parse(words, command)
    raw = [os.fsencode(word) for word in line.words]
    keys, executed = _split(raw, line.before_dashes, () if raw[: line.before_dashes] else environment)
    watch = session.client.watch(_request(keys, values_of(line.flags, command.options)))

    def follow() -> None:
        try:
            print_watch(session, watch, executed)
        except CallError as error:
            if error.status != CANCELLED:  # the input has ended
                session.streams.error(f"watch was canceled ({error.message})\n")
        except (CtlError, OSError) as error:  # the command or the output has failed
            if isinstance(error, OSError):
                print(f"Error: cannot write the output: {error}", file=sys.stderr, flush=True)
            os._exit(EXIT_ERROR)  # nothing else interrupts the main thread's read on every system

    threading.Thread(target=follow, daemon=True).start()
    return watch
