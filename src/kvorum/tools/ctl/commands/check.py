"""``check perf`` and ``check datascale``: load a cluster, and judge its speed or its memory.

Both write keys below a prefix of their own and delete them at the end. This command can only send some
thousand writes a second, and says so if it was busy all the time. Source of behaviour: etcdctl
``command/check.go``.
"""

import os
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final
lazy import statistics

from kvorum.base.golang import quote
from kvorum.base.key_range import prefix_end
from kvorum.config.flags import BOOL, STRING, Flag
from kvorum.diagnosis import metric_lines
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.cli.errors import EXIT_BAD_FEATURE, EXIT_ERROR, EXIT_INVALID_INPUT, CtlError
from kvorum.tools.cli.terminal import ProgressLine, coloured
from kvorum.tools.ctl.client import tls_of
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.session import Session


@dataclass(frozen=True)
class Load:
    """One size of load: its clients, the rate of ``check perf``, and the keys of ``check datascale``."""

    clients: int
    writes_per_second: int
    pairs: int


LOADS: Final = {
    "s": Load(50, 150, 10_000),
    "m": Load(200, 1000, 100_000),
    "l": Load(500, 8000, 1_000_000),
    "xl": Load(1000, 15_000, 3_000_000),
}
_NAMES: Final = {"small": "s", "medium": "m", "large": "l", "xLarge": "xl"}

PERF_SECONDS = 60
_SLOWEST_SECONDS: Final = 0.5
_DEVIATION_SECONDS: Final = 0.1
_MEMORY: Final = "process_resident_memory_bytes"


def flags(prefix: str) -> list[Flag]:
    return [
        Flag("load", STRING, "s", "s(mall), m(edium), l(arge) or xl (xLarge)"),
        Flag("prefix", STRING, prefix, "prefix of the keys to write"),
        Flag("auto-compact", BOOL, "false", "compact the history afterwards"),
        Flag("auto-defrag", BOOL, "false", "defragment the endpoints afterwards"),
    ]


def run_perf(session: Session, words: Words, params: Params) -> None:
    """Write at a steady rate for a minute, and judge throughput and durations."""
    load, prefix = _begin(session, params)
    begin, processor = time.monotonic(), time.process_time()
    with ProgressLine("Writing", load.writes_per_second * PERF_SECONDS) as progress:
        times = _paced(load.writes_per_second)
        seconds, problems = _write(session, load.clients, times, prefix, (256, 1024), progress)
    took = time.monotonic() - begin
    if time.process_time() - processor > 0.8 * took:
        session.streams.error("This command was busy all the time. The cluster may be faster than shown.\n")
    _end(session, params)
    rate = len(seconds) / took
    slowest, deviation = max(seconds, default=0.0), statistics.pstdev(seconds or [0.0])
    fast, quick = rate > 0.9 * load.writes_per_second, slowest <= _SLOWEST_SECONDS
    steady = deviation <= _DEVIATION_SECONDS
    line = session.printer.line
    _print_problems(session, problems)
    line(f"{'PASS: Throughput is' if fast else 'FAIL: Throughput too low:'} {int(rate) + 1} writes/s")
    line(f"{'PASS: Slowest request took' if quick else 'Slowest request took too long:'} {slowest:f}s")
    line(f"{'PASS: Stddev is' if steady else 'Stddev too high:'} {deviation:f}s")
    passed = fast and quick and steady and not problems
    line(coloured("PASS", "green", sys.stdout) if passed else coloured("FAIL", "red", sys.stdout))
    if not passed:
        raise CtlError(EXIT_ERROR)


def run_datascale(session: Session, words: Words, params: Params) -> None:
    """Write many keys, and print by how much the first endpoint's memory grew."""
    load, prefix = _begin(session, params)
    before = _memory(session, "before")
    line = session.printer.line
    line(
        f"Start data scale check for work load [{load.pairs} key-value pairs, 1024 bytes per key-value,"
        f" {load.clients} concurrent clients]."
    )
    session.streams.flush()
    with ProgressLine("Writing", load.pairs) as progress:
        _, problems = _write(session, load.clients, iter([0.0] * load.pairs), prefix, (512, 512), progress)
    after = _memory(session, "after")
    _end(session, params)
    _print_problems(session, problems)
    if problems:
        raise CtlError(EXIT_ERROR)
    line(f"PASS: Approximate system memory used : {(after - before) / (1 << 20):.2f} MB.")


def _begin(session: Session, params: Params) -> tuple[Load, bytes]:
    """Return load and prefix. Raises CtlError if the load is unknown or the prefix is in use."""
    name: str = params["load"]
    prefix: str = params["prefix"]
    load = LOADS.get(_NAMES.get(name, name))
    if load is None:
        raise CtlError(EXIT_BAD_FEATURE, f"unknown load option {name}")
    key = os.fsencode(prefix)
    request = pb.RangeRequest(key=key, range_end=prefix_end(key) or b"\0", limit=1)
    if session.range(request).kvs:
        problem = f"prefix {quote(prefix)} has keys. Delete with 'etcdctl del --prefix {prefix}' first"
        raise CtlError(EXIT_INVALID_INPUT, problem)
    return load, key


def _paced(per_second: int) -> Iterator[float]:
    """Yield the times at which to write, for PERF_SECONDS. Times that were missed are not made up for."""
    at = time.monotonic()
    end = at + PERF_SECONDS
    while at < end:
        yield at
        at = max(at + 1 / per_second, time.monotonic())


def _write(
    session: Session,
    clients: int,
    times: Iterator[float],
    prefix: bytes,
    sizes: tuple[int, int],
    progress: ProgressLine,
) -> tuple[list[float], Counter[str]]:
    """Write a new key at each of the times, with one thread for each client.

    Returns how long each write took, and how often each error occurred. If the command is interrupted, it
    deletes the keys.
    """
    endpoints = session.settings.endpoints
    key_rest, value = bytes(sizes[0] - 8), bytes(sizes[1])
    seconds, problems = list[float](), list[str]()
    lock, stopped = threading.Lock(), threading.Event()

    def work(number: int) -> None:
        endpoint = endpoints[number % len(endpoints)]
        while not stopped.is_set():
            with lock:
                at = next(times, None)
            if at is None:
                return
            time.sleep(max(0.0, at - time.monotonic()))
            request = pb.PutRequest(key=prefix + os.urandom(8) + key_rest, value=value)
            begin = time.monotonic()
            try:
                session.call("KV/Put", request, pb.PutResponse, endpoint)
            except CallError as error:
                problems.append(error.message)
            else:
                seconds.append(time.monotonic() - begin)
            progress.add()

    with ThreadPoolExecutor(clients) as pool:
        try:
            for done in [pool.submit(work, number) for number in range(clients)]:
                done.result()
        except BaseException:
            stopped.set()
            pool.shutdown()
            _delete(session, prefix)
            raise
    return seconds, Counter(problems)


def _delete(session: Session, prefix: bytes) -> int:
    """Delete the keys. Returns the revision."""
    request = pb.DeleteRangeRequest(key=prefix, range_end=prefix_end(prefix) or b"\0")
    return session.call("KV/DeleteRange", request, pb.DeleteRangeResponse).header.revision


def _end(session: Session, params: Params) -> None:
    """Delete the keys, and compact and defragment if that is asked for."""
    line, revision = session.printer.line, _delete(session, os.fsencode(params["prefix"]))
    if params["auto_compact"]:
        line(f"Compacting with revision {revision}")
        compaction = pb.CompactionRequest(revision=revision, physical=True)
        session.call("KV/Compact", compaction, pb.CompactionResponse)
        line(f"Compacted with revision {revision}")
    for endpoint in session.settings.endpoints if params["auto_defrag"] else ():
        line(f"Defragmenting {quote(endpoint)}")
        session.call("Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse, endpoint)
        line(f"Defragmented {quote(endpoint)}")


def _print_problems(session: Session, problems: Counter[str]) -> None:
    if problems:
        session.printer.line("FAIL: too many errors")
    for text, count in problems.items():
        session.printer.line(f"FAIL: ERROR({text}) -> {count}")


def _memory(session: Session, when: str) -> float:
    """Return the resident memory of the first endpoint's process, from its metrics. Raises CtlError."""
    settings = session.settings
    try:
        metrics = session.client.run(metric_lines.read(settings.endpoints[0], tls_of(settings)))
        if memory := metrics.total(_MEMORY):
            return memory
        problem = f"could not find: {_MEMORY}"
    except NoResponseError as error:
        problem = f"fetch error: {error}"
    session.printer.line(problem)
    session.printer.line(f"FAIL: Could not read {_MEMORY} {when} the put operations.")
    raise CtlError(EXIT_ERROR)
