"""A member of etcd and one of Kvorum, for tests that compare them."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import process
from tests.support.process import Member, serving


@dataclass(frozen=True, slots=True)
class Both:
    """etcd 3.7 and Kvorum. Each is a cluster of its own."""

    etcd: Member
    kvorum: Member

    def __iter__(self) -> Iterator[Member]:
        yield self.etcd
        yield self.kvorum


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Both]:
    """Start both servers with default flags. They are empty when a module's tests begin."""
    folder: Path = tmp_path_factory.mktemp("both")
    pair = Both(
        Member(process.etcd37(), folder / "etcd.etcd"),
        Member(process.kvorum(), folder / "kvorum.etcd"),
    )
    with serving([*pair]):
        yield pair
