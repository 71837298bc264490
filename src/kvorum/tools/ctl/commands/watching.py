"""``watch``: print the events of a key or a range as they occur, and run a command for each if one is given.

A broken stream is reopened at any endpoint, and continues where it ended. Source of behaviour: etcdctl
``command/watch_command.go``.
"""

import os
import shlex
import threading
import time
from collections.abc import Iterator, Sequence
from typing import Final, final

from kvorum.base.golang import MAX_INT64, quote
from kvorum.base.key_range import prefix_end
from kvorum.config.flags import BOOL, INT, Flag
from kvorum.errors import DEADLINE_EXCEEDED, UNAVAILABLE
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.arguments import CommandNode, parse, values_of
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_INTERRUPTED, EXIT_INVALID_INPUT, CtlError
from kvorum.tools.ctl.child import run_child
from kvorum.tools.ctl.client import ResponseStream
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.response_format import enum_name
from kvorum.tools.ctl.session import Session

_BAD_NUMBER: Final = "bad number of arguments"
_KEY: Final = "ETCDCTL_WATCH_KEY"
_RANGE_END: Final = "ETCDCTL_WATCH_RANGE_END"
_RETRY_SECONDS: Final = 0.2


def watch_options() -> list[Flag]:
    """Return the flags of ``watch``."""
    return [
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
    if params["interactive"]:
        _interactive(session)
        return
    keys, command = _split(words, session.before_dashes, [part for part in environment if part])
    print_watch(session, LastingWatch(session, _request(keys, params)), command)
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
    key, range_end = keys[0], b""
    if len(keys) == 2:
        if params["prefix"]:
            raise CtlError(EXIT_BAD_ARGUMENTS, "`range_end` and `--prefix` are mutually exclusive")
        range_end = keys[1]
    elif params["prefix"]:
        key, range_end = (key, prefix_end(key) or b"\0") if key else (b"\0", b"\0")
    return pb.WatchCreateRequest(
        key=key,
        range_end=range_end,
        start_revision=params["rev"],
        prev_kv=params["prev_kv"],
        progress_notify=params["progress_notify"],
    )


@final
class LastingWatch:
    """A watch that survives broken connections: the stream is reopened where it ended, at any endpoint."""

    def __init__(self, session: Session, request: pb.WatchCreateRequest) -> None:
        self._session: Final = session
        self._request: Final = request
        self._lock: Final = threading.Lock()
        self._stream: ResponseStream[pb.WatchResponse] | None = None
        self._asked = 0
        """Requests for progress that wait for a stream."""

    def __iter__(self) -> Iterator[pb.WatchResponse]:
        """Yield the responses until the member cancels the watch. The last one says why."""
        while True:
            stream = None
            request = pb.WatchRequest(create_request=self._request)
            try:
                stream = self._session.client.stream(
                    "Watch/Watch", request, pb.WatchResponse, several=True, require_leader=True
                )
                self._use(stream)
                for response in stream:
                    self._request.start_revision = next_start(self._request.start_revision, response)
                    yield response
                    if response.canceled:
                        return
            except CallError as error:
                if error.status not in (UNAVAILABLE, DEADLINE_EXCEEDED):  # the second: no endpoint connects
                    raise
            finally:
                self._use(None)
                if stream is not None:
                    stream.cancel()
            time.sleep(_RETRY_SECONDS)  # a member without a leader refuses every stream at once

    def ask_progress(self) -> None:
        """Request a progress notification, as soon as there is a stream."""
        with self._lock:
            self._asked += 1
            self._send_asked()

    def _use(self, stream: ResponseStream[pb.WatchResponse] | None) -> None:
        with self._lock:
            self._stream = stream
            self._send_asked()

    def _send_asked(self) -> None:
        while self._stream is not None and self._asked:
            self._stream.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
            self._asked -= 1


def print_watch(session: Session, watch: LastingWatch, command: Words) -> None:
    """Print the responses of a watch as they arrive, and run the command for each event."""
    for response in watch:
        if response.created and not response.canceled:
            continue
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


def next_start(start_revision: int, response: pb.WatchResponse) -> int:
    """Return the revision at which to continue if the stream breaks after this response.

    With events, the header's revision is not usable, because it may be newer than events that are still to
    come.
    """
    if response.events:
        return _after(response.events[-1].kv.mod_revision)
    if response.created and start_revision:
        return start_revision
    return max(start_revision, _after(response.header.revision))


def _after(revision: int) -> int:
    return min(revision + 1, MAX_INT64)  # a broken member may send any number


def _reason(response: pb.WatchResponse) -> str:
    if response.compact_revision:
        return "etcdserver: mvcc: required revision has been compacted"
    return response.cancel_reason or "etcdserver: mvcc: required revision is a future revision"


def _interactive(session: Session) -> None:
    """Run ``watch ...`` and ``progress`` commands from stdin until it ends."""
    watches: list[LastingWatch] = []
    command = CommandNode("watch", watch_options)
    while True:
        line = session.streams.read_line()
        if not line.endswith(b"\n"):
            raise CtlError(EXIT_INVALID_INPUT, "error reading watch request line: EOF")
        text = os.fsdecode(line[:-1])
        words = shlex.split(text)
        if not words:
            session.streams.error(f"Invalid command: {text} (watch and progress supported)\n")
        elif words[0] == "progress":
            for watch in watches:
                watch.ask_progress()
        elif words[0] != "watch":
            session.streams.error(f"Invalid command {text} (only support watch)\n")
        else:
            watches.append(_begin(session, words[1:], command))


def _begin(session: Session, words: Sequence[str], command: CommandNode) -> LastingWatch:
    line = parse(words, command)
    raw = [os.fsencode(word) for word in line.words]
    keys, executed = _split(raw, line.before_dashes, ())
    watch = LastingWatch(session, _request(keys, values_of(line.flags, command.options)))
    threading.Thread(target=print_watch, args=(session, watch, executed), daemon=True).start()
    return watch
