"""Run h2load and check that the server did what was asked."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from tests.support.client import Client
from tests.support.waiting import wait_until

from bench.harness.load import h2load, messages
from bench.harness.load.h2load import Load, LoadError, Report
from bench.harness.model import Bench, Sample


def read(bench: Bench, load: Load, body: bytes, url: str = "") -> Report:
    """Send range requests to the member or to ``url``, and check that each got the complete response."""
    with Client((url or bench.member.url).removeprefix("http://"), h2load.RUN_SECONDS) as client:
        size = replace(bench, client=client).answer(messages.RANGE_PATH, body)
    report = h2load.run(load, url or bench.member.url, messages.RANGE_PATH, body, bench.scratch)
    if report.data_bytes != size * load.requests:
        raise LoadError(f"{report.data_bytes} bytes came, {size} x {load.requests} were expected")
    return report


def write(bench: Bench, load: Load, path: str, body: bytes) -> Report:
    """Send writes, and check that each made one revision."""
    bench.answer(path, body)
    before = bench.revision()
    report = h2load.run(load, bench.member.url, path, body, bench.scratch)
    check_revision(bench, before, load.requests)
    return report


@contextmanager
def endless_puts(bench: Bench, first: int) -> Iterator[subprocess.Popen[bytes]]:
    """Keep 1,024 puts in flight. Yields the process of h2load when the ``first`` puts are applied."""
    body = bench.scratch / "body"
    body.write_bytes(messages.put(0))
    command = ["h2load", f"-D{h2load.RUN_SECONDS:.0f}", "-c16", "-m64", "-t1", f"--data={body}"]
    command += [*(f"-H{header}" for header in h2load.HEADERS), bench.member.url + messages.PUT_PATH]
    warm = bench.revision() + first
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as load:
        try:
            wait_until(lambda: bench.revision() > warm, "the first puts")
            yield load
        finally:
            load.kill()


def check_revision(bench: Bench, before: int, writes: int) -> None:
    """Raise LoadError unless each write since ``before`` made one revision."""
    grown = bench.revision() - before
    if grown != writes:
        raise LoadError(f"{writes} writes were answered, the revision grew by {grown}")


def rate(report: Report) -> Sample:
    """Return the rate as a sample."""
    return Sample(report.per_second, report.p50_ms, report.p99_ms)


def latency(report: Report) -> Sample:
    """Return the median latency as a sample."""
    return Sample(report.p50_ms, report.p50_ms, report.p99_ms)


def single(bench: Bench) -> Load:
    """Return the load with one request in flight."""
    return Load(bench.sizes.single, clients=1, streams=1)


def for_seconds(bench: Bench, first: int, send: Callable[[int], Sample]) -> Sample:
    """Return the rate of a load that takes the bench's seconds. ``send`` gets the number of requests.

    A run with ``first`` requests warms the server up, and shows how many it needs.
    """
    return send(max(first, int(send(first).value * bench.sizes.seconds)))


def _saturated(bench: Bench, send: Callable[[Load], Report]) -> Sample:
    return for_seconds(bench, bench.sizes.many // 6, lambda count: rate(send(Load(count, 16, 64))))


# --- measurements ------------------------------------------------------------------------------------------


def put_one(bench: Bench) -> Sample:
    return latency(write(bench, single(bench), messages.PUT_PATH, messages.put(0)))


def put_many(bench: Bench) -> Sample:
    return _saturated(bench, lambda load: write(bench, load, messages.PUT_PATH, messages.put(0)))


def get_one(bench: Bench) -> Sample:
    return latency(read(bench, single(bench), messages.get(0)))


def get_many(bench: Bench) -> Sample:
    return _saturated(bench, lambda load: read(bench, load, messages.get(0)))
