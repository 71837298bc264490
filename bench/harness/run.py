"""Run the parts of the benchmark in rounds, with the servers in turn."""

import compileall
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory

import grpc
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.process import Program

from bench.harness.load.h2load import RUN_SECONDS, LoadError
from bench.harness.model import HTTP_FLAG, METRICS_FLAG, Bench, Part, Row, Sample, Sizes
from bench.harness.servers import Server, with_slow_syncs

type Samples = dict[str, dict[str, list[Sample]]]
"""The samples by row name, then by server: one for each round."""


def turns(servers: Sequence[Server], round_number: int) -> Sequence[Server]:
    """Return the servers in the order of a round. Every second round has the opposite order."""
    return servers[::-1] if round_number % 2 else servers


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


def _with_own_flags(program: Program, part: Part, server: Server, folder: Path) -> Program:
    """Return a program with the flags that differ between the servers or their members."""
    flags = [f"{METRICS_FLAG}http://127.0.0.1:{free_port()}"] if part.has_metrics_port else []
    if not (part.has_one_port or part.is_v2):
        # On a shared port with TLS, etcd serves gRPC through Go's HTTP server, which is much slower.
        port = free_port() if part.has_json_port else 0
        flags.append(f"{HTTP_FLAG}{'https' if part.has_tls else 'http'}://127.0.0.1:{port}")
    if server.package is not None and part.kvorum_flags:
        (folder / "archive").mkdir(exist_ok=True)
        flags += [flag.format(archive=folder / "archive") for flag in part.kvorum_flags]
    return replace(program, command=(*program.command, *flags))


@contextmanager
def started(part: Part, server: Server, sizes: Sizes, folder: Path) -> Iterator[Bench]:
    """Start the members of a part in a folder, and kill them after the block."""
    flags, credentials, tls_flags = [*part.flags], None, ()
    if part.has_tls:
        authority, (own_cert, own_key), (cert, key) = _certificates(part, folder)
        credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in (authority, key, cert)))
        tls_flags = f"--cacert={authority}", f"--cert={cert}", f"--key={key}"
        files = f"cert-file={own_cert}", f"key-file={own_key}", f"trusted-ca-file={authority}"
        flags[:0] = [f"--{port}{flag}" for port in ("", "peer-") for flag in (*files, "client-cert-auth")]
    program = server.v2_program if part.is_v2 else server.program
    if not part.reads_log:
        # At the default level, a server that is behind also spends its time on a line for each slow request.
        flags.append("--log-level=error")
        program = replace(program, ready=())
    if part.write_files is not None:
        part.write_files(folder)
    programs = [with_slow_syncs(_with_own_flags(program, part, server, folder), ms) for ms in part.sync_ms]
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
    rounds: int,
    sizes: Sizes,
    work: Path,
    failed: Callable[[str], None],
) -> Iterator[tuple[Row, Server, Sample]]:
    """Yield each sample when it is measured. The data of the members is below ``work`` while they run.

    After a failure, ``failed`` gets its text. That server leaves the row, and the following rows get new
    members. A row also fails if one of the members is no longer running.
    """
    work.mkdir(parents=True, exist_ok=True)
    for part in parts:
        together = 1 if any(row.needs_new_members for row in part.rows) else rounds
        for first in range(0, rounds, together):
            rows = [*part.rows]
            while rows:
                with ExitStack() as stack:
                    contest = _Contest(part, range(first, first + together), failed, {})
                    contest.start(servers, sizes, work, stack)
                    serving = len(contest.benches)
                    while rows and len(contest.benches) == serving:
                        yield from contest.measure(rows.pop(0))


@dataclass(frozen=True, slots=True)
class _Contest:
    """The members of all servers for a part. ``benches`` has those that have not failed, for each round."""

    part: Part
    rounds: range
    failed: Callable[[str], None]
    benches: dict[Server, dict[int, Bench]]

    @contextmanager
    def _reporting(self, server: Server, step: str) -> Iterator[None]:
        try:
            yield
        except KeyboardInterrupt:
            raise
        # No failure may cost the rest of a long run. For a missing program, the tests' helpers raise a
        # BaseException.
        except BaseException as error:
            if benches := self.benches.pop(server, None):
                print(benches[self.rounds[0]].cluster.tails(5), file=sys.stderr)
            self.failed(f"the part {self.part.name} failed with {server.name}, in {step}: {error}")

    def start(self, servers: Sequence[Server], sizes: Sizes, work: Path, stack: ExitStack) -> None:
        """Start all servers at once. Then prepare one after the other, because some parts measure that."""

        def start(server: Server) -> Bench:
            folder = stack.enter_context(TemporaryDirectory(dir=work))
            return stack.enter_context(started(replace(self.part, prepare=None), server, sizes, Path(folder)))

        with ThreadPoolExecutor(len(servers)) as pool:
            starts = {server: pool.submit(start, server) for server in servers}
        for server in turns(servers, self.rounds[0]):
            with self._reporting(server, "its start"):
                bench = starts[server].result()
                if self.part.prepare is not None:
                    self.part.prepare(bench)
                self.benches[server] = {
                    number: replace(bench, kept={**bench.kept}, round_number=number) for number in self.rounds
                }

    def measure(self, row: Row) -> Iterator[tuple[Row, Server, Sample]]:
        """Yield the samples of a row in all rounds."""
        helpers: dict[Server, list[object]] = {server: [] for server in self.benches}

        def take_turn(number: int, server: Server) -> Sample | None:
            with self._reporting(server, f"the row {row.name}"):
                bench = replace(self.benches[server][number], cleanup=cleanup, helpers=helpers[server])
                sample = row.measure(bench)
                if not all(member.running for member in bench.cluster.members):
                    raise LoadError("a member has exited")
                return sample
            return None

        with ExitStack() as cleanup, ThreadPoolExecutor() as pool:
            for number in self.rounds:
                order = turns([*self.benches], number - self.rounds[0])
                samples = (pool.map if row.is_passive else map)(partial(take_turn, number), order)
                for server, sample in zip(order, samples, strict=True):
                    if sample is not None:
                        yield row, server, sample
