"""The search for older keys, which the deletion of a key that was put again needs."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from kvorum.api.gate import Gate
from kvorum.base import limits
from kvorum.features.locks.local_client import CreatedKey, LocalClient
from kvorum.features.locks.queues import Queues
from tests.support.client import Client, op_put
from tests.support.inside import Inside, running_inside
from tests.support.logs import silent_log
from tests.support.waiting import wait_until


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    with running_inside(tmp_path, ["--strict-reconfig-check=false"]) as inside:
        yield inside


@pytest.fixture
def client(inside: Inside) -> Iterator[Client]:
    with Client(inside.endpoint) as client:
        yield client


def queues_of(inside: Inside) -> Queues:
    return Queues(
        LocalClient(
            inside.node,
            Gate(
                inside.node.auth,
                inside.node.position,
                inside.node.cluster,
                inside.node.lessor,
                inside.node.timers,
                silent_log(),
            ),
            limits.MAX_TXN_OPS,
        )
    )


def create(client: Client, *keys: bytes) -> list[CreatedKey]:
    revision = client.txn(success=[op_put(key, b"") for key in keys]).header.revision
    return [(key, revision) for key in keys]


@pytest.mark.long
def test_one_read_serves_all_keys_of_a_queue(inside: Inside, client: Client) -> None:
    """The keys of many queues arrive in turns. Each read may take long, and other queues wait for it."""
    names = [b"q%d/" % number for number in range(100)]
    create(client, *(name + b"first" for name in names))
    keys = [key for lease in range(5) for key in create(client, *(name + b"%d" % lease for name in names))]
    queues, search = queues_of(inside), LocalClient.first_created

    def leave() -> None:
        for key in keys:
            queues.exit(queues.enter(key, key[1], is_new=False), delete=True)

    with mock.patch.object(LocalClient, "first_created", autospec=True, side_effect=search) as counted:
        inside.call(leave)
        wait_until(lambda: client.range(b"q", b"r", count_only=True).count == len(names))
    assert counted.call_count == len(names)


def test_the_search_ends_without_a_quorum(inside: Inside, client: Client) -> None:
    """The oldest key cannot be deleted now, and the key before it is gone."""
    (gone,), (oldest,), (newest,) = (create(client, b"q/%d" % lease) for lease in range(3))
    client.delete(gone[0])
    client.member_add("http://127.0.0.1:1")
    queues = queues_of(inside)

    def leave() -> None:
        first = queues.enter(oldest, oldest[1], is_new=True)
        first.older = gone
        second = queues.enter(newest, newest[1], is_new=False)
        queues.exit(first, delete=True)
        queues.exit(second, delete=True)

    inside.call(leave)
    wait_until(lambda: queues._search is not None and queues._search.done(), deadline_seconds=10)
