"""Members of etcd and Kvorum, for tests that compare them; and a member with and without a gRPC proxy."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.proxy.support import grpc_proxy
from tests.support import process
from tests.support.client import Client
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


@pytest.fixture(scope="module", params=["member", pytest.param("proxy", marks=pytest.mark.long)])
def via(request: pytest.FixtureRequest) -> str:
    """What the clients connect to. They must get the same from both."""
    return str(request.param)


@pytest.fixture(scope="module")
def member(
    via: str, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Member]:
    """A member with the module's ``FLAGS``. It is empty when the tests begin, for each value of ``via``."""
    flags = getattr(request.module, "FLAGS", ())
    with Member(process.kvorum(), tmp_path_factory.mktemp(via) / "m.etcd", flags=flags) as started:
        yield started


@pytest.fixture(scope="module")
def endpoint(via: str, member: Member) -> Iterator[str]:
    """The address of the member, or of a gRPC proxy in front of it."""
    if via == "member":
        yield member.endpoint
    else:
        with grpc_proxy(process.kvorum(), member.data_dir.parent, member.endpoint) as address:
            yield address


@pytest.fixture
def client(endpoint: str) -> Iterator[Client]:
    with Client(endpoint) as connected:
        yield connected
