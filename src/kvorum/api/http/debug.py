"""The endpoints below ``/debug``, for people who look into a running member.

- ``/debug/vars``: the state of Raft and a few limits, as JSON.
- ``/debug/pprof/`` with ``--enable-pprof``: what the process does. ``profile`` counts the stacks of the event
  loop's thread for some seconds. Tools such as speedscope and flamegraph.pl draw its output. ``goroutine``
  shows the stacks of all threads and tasks.

Source: etcd ``etcdhttp/debug.go``, ``pkg/debugutil/pprof.go``.
"""

import asyncio
import json
import resource
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Mapping
from types import FrameType
from typing import Final, final

from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import TEXT_PLAIN, HttpRequest, HttpResponse, error_response
from kvorum.telemetry.redaction import without_secrets

PATH: Final = "/debug/pprof/"
_JSON: Final = ("Content-Type", "application/json; charset=utf-8")
_DEFAULT_SECONDS: Final = 30.0
_MAX_SECONDS: Final = 300.0
_SAMPLE_SECONDS: Final = 0.01
_TASKS_AT_ONCE: Final = 10
"""Tasks whose stacks are formatted in one turn of the loop: about a millisecond."""
_MAX_TASKS: Final = 1000
_INDEX: Final = b"""cmdline              the command line
goroutine            the stacks of all threads and tasks
profile?seconds=30   the stacks of the event loop, with the number of samples of each
"""


def install_vars(http: HttpServer, raft_status: Callable[[], Mapping[str, object]]) -> None:
    """Register ``/debug/vars``. ``raft_status`` returns the fields of etcd's ``raft.Status``."""

    def variables(request: HttpRequest) -> HttpResponse:
        found = {
            "cmdline": _command_line(),
            "file_descriptor_limit": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
            "raft.status": raft_status(),
        }
        lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(value)}" for name, value in found.items())
        return HttpResponse(200, f"{{\n{lines}\n}}\n".encode(), (_JSON,))

    http.route("GET", "/debug/vars", variables)


def _command_line() -> list[str]:
    """Return the program's name and arguments, without secrets."""
    return [sys.argv[0], *without_secrets(sys.argv[1:])]


@final
class Profiles:
    """The handlers below ``/debug/pprof/``. Create it on the event loop's thread."""

    def __init__(self) -> None:
        self._thread: Final = threading.get_ident()
        self._is_sampling = False

    def install(self, http: HttpServer) -> None:
        http.route("GET", PATH, lambda request: HttpResponse(200, _INDEX, (TEXT_PLAIN,)))
        http.route("GET", f"{PATH}cmdline", self.command_line)
        http.route("GET", f"{PATH}goroutine", self.stacks)
        http.route("GET", f"{PATH}profile", self.profile)

    def command_line(self, request: HttpRequest) -> HttpResponse:
        """Return the arguments, separated by zero bytes, as Go does."""
        return HttpResponse(200, "\0".join(_command_line()).encode("utf-8", "surrogateescape"), (TEXT_PLAIN,))

    async def stacks(self, request: HttpRequest) -> HttpResponse:
        """Return the stacks of all threads, and of up to _MAX_TASKS tasks."""
        parts = []
        names = {thread.ident: thread.name for thread in threading.enumerate()}
        for ident, stack in _thread_stacks().items():
            lines = traceback.StackSummary.extract(stack).format()
            parts.append(f"thread {names.get(ident, ident)}:\n{''.join(lines)}\n")
        tasks = list(asyncio.all_tasks())
        for at, task in enumerate(tasks[:_MAX_TASKS]):
            lines = [line for frame in task.get_stack() for line in traceback.format_stack(frame, 1)]
            parts.append(f"task {task.get_name()}:\n{''.join(lines)}\n")
            if at % _TASKS_AT_ONCE == 0:
                await asyncio.sleep(0)
        parts.append(f"{len(tasks)} tasks\n")
        return HttpResponse(200, "".join(parts).encode(), (TEXT_PLAIN,))

    async def profile(self, request: HttpRequest) -> HttpResponse:
        """Sample the event loop's thread, and return a line for each stack: its functions and a count."""
        try:
            seconds = float(request.query().get("seconds", [_DEFAULT_SECONDS])[0])
        except ValueError:
            seconds = 0.0
        if not 0 < seconds <= _MAX_SECONDS:
            return error_response(400, f"seconds must be between 0 and {_MAX_SECONDS:g}")
        if self._is_sampling:
            return error_response(500, "Could not enable CPU profiling: cpu profiling already in use")
        self._is_sampling = True
        stopped = threading.Event()
        try:
            counts = await asyncio.to_thread(self._sample, time.monotonic() + seconds, stopped)
        finally:
            stopped.set()  # the client may have gone
            self._is_sampling = False
        lines = "".join(f"{stack} {count}\n" for stack, count in counts.most_common())
        return HttpResponse(200, lines.encode(), (TEXT_PLAIN,))

    def _sample(self, until: float, stopped: threading.Event) -> Counter[str]:
        counts: Counter[str] = Counter()
        while time.monotonic() < until:
            stack = _thread_stacks().get(self._thread)
            if stack is None:
                break
            counts[";".join(_name(frame) for frame, _ in stack)] += 1
            del stack
            if stopped.wait(_SAMPLE_SECONDS):
                break
        return counts


def _thread_stacks() -> dict[int, list[tuple[FrameType, int]]]:
    """Return the frames of each thread with their line numbers, the outermost first."""
    return {ident: [*traceback.walk_stack(top)][::-1] for ident, top in sys._current_frames().items()}


def _name(frame: FrameType) -> str:
    return f"{frame.f_globals.get('__name__', '?')}.{frame.f_code.co_qualname}"
