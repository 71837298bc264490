"""A single member's leases during a long write. Its revision is visible before the leases have followed."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from kvorum.proto.lease_pb2 import LeaseInternalRequest, LeaseInternalResponse
from kvorum.proto.rpc_pb2 import LeaseTimeToLiveRequest
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.clients.streams import KeepAliveCall
from tests.support.process import Member
from tests.support.waiting import NEVER_SECONDS

pytestmark = pytest.mark.long

KEYS: Final = 30_000


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    """The election timeout extends the request timeout, which a long write may reach on a busy machine."""
    with Member(process.kvorum(), tmp_path / "m.etcd", flags=["--election-timeout=50000"]) as member:
        yield member


@pytest.fixture
def client(member: Member) -> Iterator[Client]:
    with Client(member.endpoint, NEVER_SECONDS) as client:
        client.grant(600, 7)
        yield client


def fill(client: Client, every: int) -> None:
    """Put many keys, and attach one in ``every`` to the lease."""
    for first in range(0, KEYS, 125):
        numbers = range(first, first + 125)
        client.txn(success=[op_put(b"k%06d" % n, b"", lease=0 if n % every else 7) for n in numbers])


@pytest.mark.slow
def test_a_lease_is_not_renewed_at_the_revision_of_its_revocation(client: Client) -> None:
    fill(client, 1)
    with ThreadPoolExecutor() as pool, KeepAliveCall(client, timeout_seconds=NEVER_SECONDS) as stream:
        revoking = pool.submit(client.revoke, 7)
        renewed_at = [0]
        while (answer := stream.renew(7)[0]).TTL:
            renewed_at.append(answer.header.revision)
        assert max(renewed_at) < revoking.result().header.revision


@pytest.mark.parametrize("every", [300, 10])
def test_a_lease_has_all_of_its_deleted_keys_or_none(client: Client, every: int) -> None:
    fill(client, every)
    with ThreadPoolExecutor() as pool:
        deleting = pool.submit(client.delete, b"k", b"l")
        while (answer := client.time_to_live(7, keys=True)).keys:
            assert len(answer.keys) == KEYS // every
        assert answer.header.revision == deleting.result().header.revision


def test_other_members_get_all_of_the_deleted_keys_or_none(member: Member, client: Client) -> None:
    """The queries wait for their turn among the long reads, so some of them begin during the deletion."""
    query = LeaseInternalRequest(LeaseTimeToLiveRequest=LeaseTimeToLiveRequest(ID=7, keys=True))

    def count_keys() -> int:
        while True:
            try:
                with urlopen(f"{member.peer_url}/leases/internal", query.SerializeToString()) as answer:
                    return len(LeaseInternalResponse.FromString(answer.read()).LeaseTimeToLiveResponse.keys)
            except HTTPError as error:
                error.close()
                if error.code != 408:  # the query has waited for the deletion for a second
                    raise

    def count_until_changed() -> int:
        while (count := count_keys()) == KEYS:
            pass
        return count

    fill(client, 1)
    with ThreadPoolExecutor(40) as pool:
        counts = [pool.submit(count_until_changed) for _ in range(40)]
        count_keys()
        client.delete(b"k", b"l")
        assert {count.result() for count in counts} == {0}
