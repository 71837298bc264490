"""Rows of the v2 API, compared with etcd 3.4.23 (Debian's, with ``--enable-v2``).

The load comes from wrk, which needs little CPU. Values have 256 bytes, on one key. The benchmark makes the
long polls itself: 1,000 connections wait for one key. It measures the time from a put until the last of them
has received the event.
"""

import http.client
import math
import re
import select
import socket
import statistics
import subprocess
import time
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, RATE, Bench, Row, Sample

FLAGS: Final = ("--enable-v2",)
POLLS: Final = 1_000
_WAKES: Final = 15
_WAIT_SECONDS: Final = 30.0
_KEY: Final = "/v2/keys/bench"
_PUT: Final = """wrk.method = "PUT"
wrk.body = "value=" .. string.rep("x", 256)
wrk.headers["Content-Type"] = "application/x-www-form-urlencoded"
"""
_RATE: Final = re.compile(r"Requests/sec:\s+([\d.]+)")
_POLL: Final = f"GET {_KEY}?wait=true HTTP/1.1\r\nHost: x\r\n\r\n".encode()
_WAKE: Final = (
    f"PUT {_KEY} HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-www-form-urlencoded\r\n"
    "Content-Length: 10\r\n\r\nvalue=wake"
).encode()


def write_key(bench: Bench) -> None:
    """Write the key that the gets read."""
    with closing(http.client.HTTPConnection(*bench.address, timeout=_WAIT_SECONDS)) as connection:
        connection.request("PUT", f"{_KEY}?value={'x' * 256}")
        connection.getresponse().read()


def _put(connections: int, bench: Bench) -> Sample:
    script = bench.scratch / "put.lua"
    script.write_text(_PUT)
    return _wrk(connections, bench, script)


def _get(connections: int, bench: Bench) -> Sample:
    return _wrk(connections, bench, None)


def _wrk(connections: int, bench: Bench, script: Path | None) -> Sample:
    seconds = math.ceil(bench.sizes.seconds)
    scripted = () if script is None else ("-s", str(script))
    command = (
        "wrk",
        "-t1",
        f"-c{connections}",
        f"-d{seconds}s",
        *scripted,
        f"http://{bench.member.endpoint}{_KEY}",
    )
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=_WAIT_SECONDS)
    rate = _RATE.search(done.stdout)
    if rate is None or "Non-2xx" in done.stdout or "Socket errors" in done.stdout:
        raise LoadError(f"wrk was answered with errors:\n{done.stdout}")
    return Sample(float(rate[1]))


def _woken(bench: Bench) -> Sample:
    polls = [socket.create_connection(bench.address, _WAIT_SECONDS) for _ in range(POLLS)]
    writer = socket.create_connection(bench.address, _WAIT_SECONDS)
    try:
        times = [_wake(polls, writer) for _ in range(_WAKES)]
    finally:
        for one in (*polls, writer):
            one.close()
    return Sample(statistics.median(times) * 1000)


def _wake(polls: list[socket.socket], writer: socket.socket) -> float:
    for poll in polls:
        poll.sendall(_POLL)
    for poll in polls:
        if not poll.recv(4096).startswith(b"HTTP/1.1 200"):
            raise LoadError("a long poll was refused")
    began = time.perf_counter()
    writer.sendall(_WAKE)
    left = {poll.fileno(): poll for poll in polls}
    events = select.epoll()
    for number in left:
        events.register(number, select.EPOLLIN)
    answers = dict.fromkeys(left, b"")
    while left:
        ready = events.poll(_WAIT_SECONDS)
        if not ready:
            raise LoadError(f"{len(left)} of {POLLS} long polls got no event")
        for number, _ in ready:
            answers[number] += left[number].recv(4096)
            if answers[number].endswith(b"0\r\n\r\n"):
                events.unregister(number)
                del left[number]
    seconds = time.perf_counter() - began
    events.close()
    if not writer.recv(4096).startswith(b"HTTP/1.1 20"):
        raise LoadError("the put was refused")
    return seconds


_WRK: Final = ("wrk",)
MANY: Final = (
    Row(
        "v2-put-64",
        "Throughput: v2 puts, 64 connections (etcd 3.4)",
        RATE,
        "/s",
        1 / 0.9,
        partial(_put, 64),
        _WRK,
    ),
    Row(
        "v2-get-64",
        "Throughput: v2 gets, 64 connections (etcd 3.4)",
        RATE,
        "/s",
        1.5,
        partial(_get, 64),
        _WRK,
    ),
)
SINGLE: Final = (
    Row("v2-put-1", "Throughput: v2 puts, 1 connection (etcd 3.4)", RATE, "/s", 0.8, partial(_put, 1), _WRK),
    Row("v2-get-1", "Throughput: v2 gets, 1 connection (etcd 3.4)", RATE, "/s", 0.8, partial(_get, 1), _WRK),
    Row(
        "v2-wake", "Latency: a v2 put wakes the last of 1,000 long polls (etcd 3.4)", COST, "ms", None, _woken
    ),
)
