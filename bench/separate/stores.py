"""A member whose large store is written directly, which is faster than puts, and others that join it."""

import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from tests.support.client import Client
from tests.support.cluster import Cluster
from tests.support.process import Member, clean_environment
from tests.support.waiting import wait_until

from bench.harness.load import messages
from bench.harness.load.h2load import LoadError
from bench.harness.model import FULL, Bench
from bench.harness.parts import large
from bench.harness.servers import COMPILED, FOLDERS, Server, kvorum
from kvorum.storage.mvcc import keyvalue
from kvorum.storage.mvcc.checksum import KEY_TABLE
from kvorum.storage.mvcc.revision import pack_revision
from kvorum.storage.snapshot.import_bbolt import write_database
from kvorum.tools.utl.backup import Restore

AUTO_JOIN: Final = "--auto-join"
WAIT_SECONDS: Final = 3600.0


def server_of(build: str) -> Server:
    """Return a build of Kvorum, or exit if it is missing."""
    if build == COMPILED and not any(FOLDERS[build].glob("kvorum/raft/*.so")):
        raise SystemExit("bench: the compiled build is missing: run `make dist/server`")
    return kvorum(build, FOLDERS[build])


def require_space(folder: Path, needed: int) -> None:
    """Exit unless the file system of a folder has so many free bytes."""
    folder.mkdir(parents=True, exist_ok=True)
    if (free := shutil.disk_usage(folder).free) < needed:
        raise SystemExit(
            f"bench: this needs {needed / 1e9:,.0f} GB in {folder}, but {free / 1e9:,.0f} are free"
        )


def run_tool(*command: str) -> None:
    """Run a tool without a time limit and without input. Raises LoadError with its output if it fails."""
    done = subprocess.run(
        command,
        env=clean_environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise LoadError(f"{' '.join(command[-3:])} ended with {done.returncode}:\n{done.stdout}{done.stderr}")


def scrub(bench: Bench) -> None:
    """Scrub the member with the ``kvorumctl`` of its build. It must be found intact."""
    python = bench.server.utl[:-2]
    run_tool(*python, "-m", "kvorum.tools.ctl.main", f"--endpoints={bench.member.url}", "scrub")


def _records(keys: int, value: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records that the transactions of ``large.load`` would store."""
    numbers = messages.scattered(keys)
    for main, first in enumerate(range(0, keys, large.KEYS_IN_TXN), 2):
        revisions = keyvalue.revisions_field(main, main, 1)
        for sub, number in enumerate(numbers[first : first + large.KEYS_IN_TXN]):
            yield (
                pack_revision(main, sub << 1),
                keyvalue.encode_around(messages.key(number), revisions, value, b""),
            )


def _write(member: Member, keys: int, value: bytes) -> None:
    def make_database(target: Path) -> str:
        write_database(str(target), keys * len(value), [(KEY_TABLE, _records(keys, value))], None, b"")
        return ""

    flags = {"name": member.name, "initial_cluster": member.initial_cluster, "peer_urls": member.peer_url}
    Restore(make_database, member.data_dir, bump_revision=0, **flags).run()


@contextmanager
def written(server: Server, folder: Path, keys: int, value: bytes, flags: Sequence[str]) -> Iterator[Bench]:
    """Write the directory of a cluster's only member, which admits others. The caller starts it."""
    cluster = Cluster(folder, flags)
    member = cluster.make(server.program, [AUTO_JOIN])
    cluster.members.append(member)
    _write(member, keys, value)
    try:
        with Client(member.endpoint, WAIT_SECONDS) as client:
            yield Bench(server, cluster, member, client, replace(FULL, keys=keys), folder)
    finally:
        cluster.close()


def add_blank(bench: Bench) -> Member:
    """Return a further member with ``--auto-join``, which has no data and is not started."""
    members = bench.cluster.members
    members.append(bench.cluster.make(bench.server.program, [AUTO_JOIN]))
    members[-1].initial_cluster = ",".join(f"{member.name}={member.peer_url}" for member in members)
    return members[-1]


def join(bench: Bench, member: Member) -> float:
    """Start a blank member. Returns the seconds until it serves clients and votes under a new ID."""

    def votes() -> bool:
        listed = bench.client.member_list(linearizable=False).members
        return any(one.name == member.name and not one.isLearner and one.ID not in old for one in listed)

    old = {one.ID for one in bench.client.member_list().members}
    began = time.perf_counter()
    member.start(wait=False).wait_ready(WAIT_SECONDS)
    wait_until(votes, f"{member.name} votes")
    return time.perf_counter() - began
