"""A member of Kvorum and one of etcd, shared by the tests of this package."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from kvorum.client import Client, LeaseNotFoundError
from tests.support import process
from tests.support.cluster import Cluster, forming
from tests.support.process import Member


@pytest.fixture(scope="session", params=process.RELEASES)
def member(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    """A member that the tests share. Each test uses keys of its own."""
    directory: Path = tmp_path_factory.mktemp("client")
    started = Member(request.param(), directory / "member.etcd").start()
    yield started
    started.close()


@pytest.fixture(autouse=True)
def without_leases(request: pytest.FixtureRequest) -> None:
    """Revoke the leases that earlier tests left on the shared member, because an expiry makes a revision."""
    if "member" in request.fixturenames:
        with Client(request.getfixturevalue("member").endpoint) as client:
            for lease_id in client.leases.list():
                with suppress(LeaseNotFoundError):
                    client.leases.revoke(lease_id)


@pytest.fixture(scope="package")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three members, which the tests kill and pause. Each test leaves all of them running."""
    programs = [process.kvorum(), process.killable_etcd(), process.kvorum()]
    with forming(tmp_path_factory.mktemp("cluster"), programs) as formed:
        yield formed


@pytest.fixture
def client(member: Member) -> Iterator[Client]:
    """A blocking client of the shared member."""
    with Client(member.endpoint) as found:
        yield found
