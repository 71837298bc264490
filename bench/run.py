"""Run the parts of the benchmark in rounds, with the servers in turn."""

import compileall
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, TypeAlias

import grpc
import psutil
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.cluster import forming

from bench.load.h2load import RUN_SECONDS, LoadError
from bench.model import Bench, Part, Row, Sample, Sizes
from bench.servers import Server, with_slow_syncs

Samples: TypeAlias = dict[str, dict[str, list[Sample]]]
"""The samples by row name, then by server: one for each round."""

_FAILURES: Final = (
    LoadError,
    AssertionError,
    OSError,
    grpc.RpcError,
    subprocess.SubprocessError,
    psutil.Error,
)
"""A member that does not start, or a wait that does not end, raises AssertionError."""


def turns(servers: Sequence[Server], rounds: int) -> Iterator[Server]:
    """Yield the servers of each round. Every second round has the opposite order."""
    for number in range(rounds):
        yield from reversed(servers) if number % 2 else servers


def missing(part: Part, row: Row, servers: Sequence[Server]) -> list[str]:
    """Return the programs that a row needs and that this machine lacks."""
    programs = [(server.v2_program if part.is_v2 else server.program).command[0] for server in servers]
    needs = (*row.needs, *programs, *(["strace"] if any(part.sync_ms) else []))
    needs += ("openssl",) if part.has_rsa_keys else ()
    return [Path(name).name for name in needs if shutil.which(name) is None]


def _certificates(part: Part, folder: Path) -> tuple[Path, tuple[Path, Path], tuple[Path, Path]]:
    """Write a CA's certificate, and a certificate and its key for the members and for the clients."""
    if part.has_rsa_keys:
        cert, key = folder / "rsa.pem", folder / "rsa-key.pem"
        request = (
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=all -addext subjectAltName=IP:127.0.0.1"
        )
        subprocess.run([*request.split(), "-out", cert, "-keyout", key], capture_output=True, check=True)
        return cert, (cert, key), (cert, key)
    authority = Authority(folder / "certificates")
    own, clients = authority.issue("member"), authority.issue("client")
    return authority.path, (own.cert, own.key), (clients.cert, clients.key)


@cache
def _cache_bytecode(package: Path) -> None:
    compileall.compile_dir(package, quiet=2)  # as an installation does


@contextmanager
def started(part: Part, server: Server, sizes: Sizes, folder: Path) -> Iterator[Bench]:
    """Start the members of a part in a folder, and kill them after the block."""
    flags, credentials, tls_flags = [*part.flags], None, ()
    if part.has_tls:
        authority, (own_cert, own_key), (cert, key) = _certificates(part, folder)
        credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in (authority, key, cert)))
        tls_flags = f"--cacert={authority}", f"--cert={cert}", f"--key={key}"
        files = f"cert-file={own_cert}", f"key-file={own_key}", f"trusted-ca-file={authority}"
        flags += [f"--{port}{flag}" for port in ("", "peer-") for flag in (*files, "client-cert-auth")]
    program = server.v2_program if part.is_v2 else server.program
    if not (part.has_one_port or part.is_v2):
        # On a shared port with TLS, etcd serves gRPC through Go's HTTP server, which is much slower.
        flags.append(f"--listen-client-http-urls={'https' if part.has_tls else 'http'}://127.0.0.1:0")
    if not part.reads_log:
        # At the default level, a server that is behind also spends its time on a line for each slow request.
        flags.append("--log-level=error")
        program = replace(program, ready=())
    if part.write_files is not None:
        part.write_files(folder)
    programs = [with_slow_syncs(program, sync_ms) for sync_ms in part.sync_ms]
    if server.package is not None:
        _cache_bytecode(server.package)
    os.sync()  # so that the writes of the previous server do not delay this one
    with forming(folder, programs, flags, credentials=credentials) as cluster:
        leader = cluster.wait_leader()
        with Client(leader.endpoint, RUN_SECONDS, credentials=credentials) as client:
            bench = Bench(server, cluster, leader, client, sizes, folder, tls_flags)
            if part.prepare is not None:
                part.prepare(bench)
            yield bench


def run(
    parts: Sequence[Part],
    servers: Sequence[Server],
    rounds: int | None,
    sizes: Sizes,
    work: Path,
    failed: Callable[[str], None],
) -> Iterator[tuple[Row, Server, Sample]]:
    """Yield each sample when it is measured. The data of the members is below ``work`` while they run.

    ``rounds`` replaces those of the parts. After a failure, ``failed`` gets its text, and the run
    continues with the next server. A row also fails if one of the members is no longer running.
    """
    work.mkdir(parents=True, exist_ok=True)
    for part in parts:
        # A start takes as long as an isolated row, so the servers of such a round start at the same time.
        order, together = [*turns(servers, rounds or part.rounds)], len(servers) if part.isolates_rows else 1
        for first in range(0, len(order), together):
            yield from _run_in_turn(part, order[first : first + together], sizes, work, failed)


def _run_in_turn(
    part: Part, servers: Sequence[Server], sizes: Sizes, work: Path, failed: Callable[[str], None]
) -> Iterator[tuple[Row, Server, Sample]]:
    """Start the members of these servers. When all serve, measure and end one server after the other."""

    def start(server: Server, cleanup: ExitStack) -> Bench:
        folder = cleanup.enter_context(TemporaryDirectory(dir=work))
        return cleanup.enter_context(started(part, server, sizes, Path(folder)))

    with ExitStack() as stack:
        cleanups = {server.name: stack.enter_context(ExitStack()) for server in servers}
        with ThreadPoolExecutor(len(servers)) as pool:
            starts = {server.name: pool.submit(start, server, cleanups[server.name]) for server in servers}
        for server in servers:
            step = "its start"
            try:
                with cleanups[server.name]:
                    bench = starts[server.name].result()
                    for row in part.rows:
                        step = f"the row {row.name}"
                        sample = row.measure(bench)
                        if not all(member.running for member in bench.cluster.members):
                            raise LoadError("a member has exited")
                        yield row, server, sample
            except _FAILURES as error:
                failed(f"the part {part.name} failed with {server.name}, in {step}: {error}")
