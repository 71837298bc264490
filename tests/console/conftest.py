"""A member of each release with a console, shared by the tests of this package."""

from collections.abc import Iterator
from contextlib import suppress

import pytest

from kvorum.client import EVERYTHING, Client, LeaseNotFoundError
from tests.support import process
from tests.support.clients.console import Console
from tests.support.process import Member


@pytest.fixture(scope="package", params=process.RELEASES)
def member(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with Member(request.param(), tmp_path_factory.mktemp("console") / "member.etcd") as started:
        yield started


@pytest.fixture(scope="package")
def console(member: Member) -> Iterator[Console]:
    with Console("--endpoints", member.endpoint) as started:
        yield started


@pytest.fixture
def client(member: Member) -> Iterator[Client]:
    """A client of the shared member, which has no keys at the beginning of each test."""
    with Client(member.endpoint) as found:
        found.delete(EVERYTHING)
        yield found


@pytest.fixture
def leasing(client: Client) -> Iterator[Client]:
    """The same client. The member has no leases at the beginning and at the end of the test."""

    def revoke_all() -> None:
        for lease_id in client.leases.list():
            with suppress(LeaseNotFoundError):
                client.leases.revoke(lease_id)

    revoke_all()
    yield client
    revoke_all()
