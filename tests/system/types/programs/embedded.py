"""Right uses and mistakes of embedded members, also as fixtures of pytest. Nothing runs this file."""

from pathlib import Path
from typing import assert_type

from kvorum import embed
from kvorum.client import AsyncClient, Client
from kvorum.embed import Cluster, LoopMember, Member, MemberDiedError


def members() -> str:
    with Cluster(3, in_memory=True) as cluster:
        assert_type(cluster.leader(), Member)
        cluster.partition(cluster.members[0], cluster.members[1:])
        cluster.kill("m1")  # mistake
    embed.Membr()  # mistake
    Member(data_dir=1)  # mistake
    with embed.Member({"log-level": "debug"}, data_dir=Path("data"), quota_backend_bytes=2**30) as member:
        assert_type(member.restart().client(), Client)
        return member.endpoint


def node() -> None:
    peers = {"a": "10.0.0.1:2380", "b": "10.0.0.2:2380", "c": "10.0.0.3:2380"}
    member = Member(name="a", peers=peers, data_dir="data", start_timeout=None, on_failure=repr)
    assert_type(member.wait_failure(1), MemberDiedError | None)
    Member(peers=3)  # mistake
    Member(on_failure=lambda: None)  # mistake


async def in_a_loop() -> str:
    with LoopMember():  # mistake
        pass
    async with Member() as member, LoopMember() as own:
        assert_type(own.async_client(), AsyncClient)
        return member.endpoint
