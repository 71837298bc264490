"""Requests that a member gets from others while leadership is transferred."""

import pytest

from kvorum.raft.types import MSG_PROP, Entry, Message
from kvorum.runtime.memory import MemoryBudget
from kvorum.server.forwarded import ForwardedRequests
from tests.raft.cluster import Cluster
from tests.support.memory import limit_pool


def request(data: bytes) -> Message:
    return Message(MSG_PROP, to=1, from_=2, entries=(Entry(0, 0, data=data),))


def test_requests_wait_for_the_next_leader_in_their_order() -> None:
    cluster = Cluster(3)
    cluster.campaign(1)
    forwarded = ForwardedRequests(cluster[1].raft, MemoryBudget().forwarded, 2.0)
    cluster[1].raft.transfer_leadership(3)
    forwarded.receive(request(b"first"), 0.0)
    cluster.settle()
    assert cluster.leader() == 3
    forwarded.receive(request(b"second"), 1.0)
    forwarded.retry(1.0)
    forwarded.retry(1.0)
    cluster.settle()
    assert cluster.agreed() == [b"first", b"second"]


def test_requests_wait_only_for_a_while() -> None:
    """Their clients have got an error by then."""
    cluster = Cluster(3)
    cluster.campaign(1)
    cluster.crash(3)
    forwarded = ForwardedRequests(cluster[1].raft, MemoryBudget().forwarded, 2.0)
    cluster[1].raft.transfer_leadership(3)
    forwarded.receive(request(b"early"), 0.0)
    forwarded.receive(request(b"late"), 1.0)
    forwarded.retry(2.0)
    cluster.tick(11)  # the transfer is given up
    forwarded.retry(2.0)
    cluster.settle()
    assert cluster.agreed() == [b"late"]


def test_the_limit_counts_the_memory_of_tiny_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    limit_pool(monkeypatch, "forwarded", 2000)
    cluster = Cluster(3)
    cluster.campaign(1)
    forwarded = ForwardedRequests(cluster[1].raft, MemoryBudget().forwarded, 2.0)
    cluster[1].raft.transfer_leadership(3)
    for _ in range(100):
        forwarded.receive(request(b"x"), 0.0)
    cluster.settle()
    forwarded.retry(1.0)
    cluster.settle()
    assert 0 < len(cluster.agreed()) < 20
