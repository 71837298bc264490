"""Fixtures that form clusters: a shared one that each test leaves intact, and fresh ones to break."""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, Protocol

import pytest

from tests.support import process
from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.process import Program

KINDS: Final[dict[str, Callable[[], Program]]] = {
    "etcd": process.killable_etcd,
    "etcd-3.4": process.etcd34,
    "etcd-3.6": process.etcd36,
    "etcd-3.7": process.etcd37,
    "kvorum": process.kvorum,
}


def programs(count: int) -> list[Program]:
    """Return the programs that the members run: Kvorum, or those of KVORUM_TEST_CLUSTER in turn."""
    kinds = os.environ.get("KVORUM_TEST_CLUSTER", "kvorum").split(",")
    return [KINDS[kinds[at % len(kinds)]]() for at in range(count)]


class Form(Protocol):
    """Forms a cluster that is stopped at the end of the test."""

    def __call__(
        self,
        members: int | Sequence[Program] = 3,
        flags: Sequence[str] = (),
        *,
        failpoints: dict[int, str] | None = None,
    ) -> Cluster:
        """Return a cluster with a leader. ``members`` is their number, or the program of each."""
        ...


@pytest.fixture
def form(tmp_path: Path) -> Iterator[Form]:
    """Form clusters without the strict check, which delays membership changes by five seconds."""
    with ExitStack() as stack:

        def formed(
            members: int | Sequence[Program] = 3,
            flags: Sequence[str] = (),
            *,
            failpoints: dict[int, str] | None = None,
        ) -> Cluster:
            of = programs(members) if isinstance(members, int) else members
            cluster = stack.enter_context(forming(tmp_path, of, (*LOOSE, *flags), failpoints=failpoints))
            stack.callback(lambda: sys.stderr.write(cluster.tails() + "\n"))  # shown if the test has failed
            return cluster

        yield formed


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a cluster of three members for all tests of a module."""
    with forming(tmp_path_factory.mktemp("trio"), programs(3), LOOSE) as cluster:
        yield cluster


@pytest.fixture
def trio(shared: Cluster) -> Cluster:
    """Return the shared cluster with all members running and at the same revision."""
    shared.heal()
    shared.wait_leader()
    shared.wait_level()
    return shared
