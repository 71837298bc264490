"""The cost of ``--archive-url``, with MinIO on the same machine: ``python -m bench.archive``.

Two members take turns to receive 20 loads of puts each, with 1,024 in flight. The time for each put is the
member's CPU time. The restore includes its start and the download. The values in the snapshots have 2 kB.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.features.archive.support import metric, wait_archived
from tests.support.client import Client
from tests.support.process import Member
from tests.support.servers.minio import BUCKET, Minio

from bench.harness import servers
from bench.harness.load import generator, h2load, messages
from bench.harness.parts.large import FLAGS, anonymous_bytes

ROUNDS: Final = 20
PUTS: Final = 150_000
STORE_KEYS: Final = (100_000, 500_000)
"""Values of 2 kB in the stores whose full snapshots are compared."""


def _puts(member: Member, folder: Path, url: str) -> tuple[float, float]:
    """Return the rate, and the member's CPU time for a put, until the archive has the last one."""
    os.sync()
    load, used = h2load.Load(PUTS, clients=16, streams=64), servers.CpuTime(member.pid)
    rate = h2load.run(load, member.url, messages.PUT_PATH, messages.put(0), folder).per_second
    if url:
        wait_archived(url, _revision(member))
    return rate, used.per_request(PUTS)


def _revision(member: Member) -> int:
    with Client(member.endpoint) as client:
        return client.status().header.revision


def _puts_and_restore(server: servers.Server, folder: Path, env: dict[str, str]) -> list[tuple[str, str]]:
    """Load two members in turn, and then restore one of them."""
    url, samples = f"s3://{BUCKET}/puts", ([], [])
    with ExitStack() as stack:
        plain, archived = (
            stack.enter_context(Member(server.program, folder / name, flags=(*FLAGS, *flags), env=env))
            for name, flags in (("plain", []), ("archived", [f"--archive-url={url}"]))
        )
        wait_archived(url, 1)
        for number in range(ROUNDS):
            turns = [(plain, "", samples[0]), (archived, url, samples[1])]
            for member, its_url, measured in turns[:: 1 if number % 2 else -1]:
                measured.append(_puts(member, folder, its_url))
    began = time.perf_counter()
    command = [*server.utl, "archive", "restore", url, "--data-dir", str(folder / "restored")]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    replayed = ROUNDS * PUTS / (time.perf_counter() - began)
    cells = [
        "{:,.0f}/s, {:.1f} µs each".format(*map(statistics.median, zip(*each, strict=True)))
        for each in samples
    ]
    ratios = sorted(ours[0] / other[0] for other, ours in zip(*samples, strict=True))
    spread = f"{statistics.median(ratios):.0%} (from {ratios[0]:.0%} to {ratios[-1]:.0%})"
    return [
        ("throughput of puts without an archive", cells[0]),
        ("throughput of puts with an archive", cells[1]),
        ("relative throughput", spread),
        ("throughput of the replay in a restore", f"{replayed:,.0f}/s"),
    ]


def _snapshot_memory(server: servers.Server, folder: Path, env: dict[str, str], keys: int) -> tuple[str, str]:
    """Start a member with data twice: without an archive, and with a new one. Its log is short."""
    flags = (*FLAGS, "--snapshot-count=100")
    url, peak, done = f"s3://{BUCKET}/{keys}", 0, threading.Event()
    with Member(server.program, folder / str(keys), flags=flags, env=env) as member:
        value = os.urandom(2000)
        bodies = messages.txns(messages.scattered(keys), value, 24)
        generator.run(member.endpoint, messages.TXN_PATH, bodies, connections=8, in_flight=4)
        before = anonymous_bytes(member.restart())
        member.flags = (*flags, f"--archive-url={url}")
        member.restart()
        while not done.wait(0.02):
            peak = max(peak, anonymous_bytes(member))
            if not metric(member, "lag_seconds"):
                done.set()
    return f"more heap during a full snapshot of {keys:,} values", f"{(peak - before) / 2**20:.0f} MiB"


def main() -> int:
    """Run the benchmark, and print its results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", choices=servers.FOLDERS, default=servers.COMPILED)
    build = parser.parse_args().build
    server = servers.kvorum(build, servers.FOLDERS[build])
    with tempfile.TemporaryDirectory() as name, Minio(Path(name, "minio")) as minio:
        os.environ.update(minio.env)
        rows = _puts_and_restore(server, Path(name), minio.env)
        rows += [_snapshot_memory(server, Path(name), minio.env, keys) for keys in STORE_KEYS]
    for row in rows:
        print(": ".join(row))
    return 0


if __name__ == "__main__":
    sys.exit(main())
