"""The endpoints of members that are not ready."""

import asyncio
import threading
from contextlib import closing

import pytest

from kvorum.embed import Cluster, LoopMember, Member
from kvorum.embed.options import START_SECONDS
from tests.support.ports import free_port
from tests.support.waiting import NEVER_SECONDS, wait_until

ANY_PORT = "http://127.0.0.1:0"


def test_the_endpoints_of_a_flag_are_known_before_the_start() -> None:
    with closing(Member(listen_client_urls="http://127.0.0.1:2, http://127.0.0.1:1")) as member:
        assert member.endpoints == ("http://127.0.0.1:1", "http://127.0.0.1:2")


def test_a_member_with_port_0_has_no_client_before_it_is_ready() -> None:
    with closing(Member(listen_client_urls=ANY_PORT)) as member:
        for use in (member.client, member.async_client, lambda: member.endpoint):
            with pytest.raises(RuntimeError, match="wait_ready"):
                use()


def test_a_cluster_leaves_out_a_member_whose_port_is_not_known() -> None:
    with Cluster(3, listen_client_urls=ANY_PORT) as cluster:
        late = cluster.members[0]
        cluster.kill(late)
        cluster.partition(late)
        late.start(wait=False)
        cluster.leader()
        assert len(cluster.endpoints) == 2
        cluster.client().put("a", "1")


@pytest.mark.parametrize("kind", [Member, LoopMember])
@pytest.mark.parametrize("flag", ["advertise-client-urls", "listen-client-urls"])
def test_an_empty_list_of_urls_is_refused(kind: type[Member | LoopMember], flag: str) -> None:
    """The member would use port 2379, which may belong to another etcd."""
    with pytest.raises(ValueError, match=f"{flag} is empty"):
        kind({flag: ""})


@pytest.mark.parametrize(
    ("kind", "listen"),
    [(Member, {}), *((kind, {"listen-client-urls": "http://127.0.0.1:1"}) for kind in (Member, LoopMember))],
)
def test_port_0_cannot_be_advertised_for_another_port(
    kind: type[Member | LoopMember], listen: dict[str, str]
) -> None:
    with pytest.raises(ValueError, match="needs port 0 in listen-client-urls"):
        kind(listen, advertise_client_urls=ANY_PORT)


def test_a_member_in_the_loop_can_advertise_its_free_port_under_another_name() -> None:
    async def run() -> None:
        async with LoopMember(advertise_client_urls="http://localhost:0") as etcd:
            assert etcd.endpoint.startswith("http://localhost:")
            await etcd.async_client().put("a", "1")

    asyncio.run(run())


def check_that_a_timeout_ends_the_start(started: Member | Cluster, seconds: float) -> None:
    async def run() -> None:
        async with asyncio.timeout(seconds), started:
            pass

    with pytest.raises(TimeoutError):
        asyncio.run(run())


def test_a_timeout_ends_the_start_of_a_member_that_waits_for_its_peer() -> None:
    own = f"http://127.0.0.1:{free_port()}"
    peers = f"default={own},missing=http://127.0.0.1:1"
    member = Member(listen_peer_urls=own, initial_cluster=peers, start_timeout=NEVER_SECONDS)
    check_that_a_timeout_ends_the_start(member, 1)
    assert not member.running


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.long
def test_a_timeout_ends_a_start_that_waits_for_the_disk(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such a member does not react to SIGTERM."""
    monkeypatch.setattr("kvorum.embed.cluster.START_SECONDS", NEVER_SECONDS)
    started = Member(start_timeout=NEVER_SECONDS) if size == 1 else Cluster(size)
    members = [started] if isinstance(started, Member) else started.members
    for member in members:
        member.slow_disk(NEVER_SECONDS)
    check_that_a_timeout_ends_the_start(started, 2)
    assert not any(member.running for member in members)


def test_a_cancellation_ends_the_wait_for_the_first_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """The members are ready and then killed. The test only delays the start at that moment."""
    is_ready, leader = threading.Event(), Cluster.leader

    def late_leader(cluster: Cluster) -> Member:
        is_ready.set()
        wait_until(lambda: not any(member.running for member in cluster.members), "the members have ended")
        return leader(cluster, NEVER_SECONDS)

    async def run() -> None:
        starting = asyncio.create_task(Cluster(3).__aenter__())
        await asyncio.to_thread(is_ready.wait, START_SECONDS)
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting

    monkeypatch.setattr(Cluster, "leader", late_leader)
    asyncio.run(run())
