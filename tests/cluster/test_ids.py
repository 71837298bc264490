"""Member, cluster and request IDs are computed as in etcd."""

from pathlib import Path

from kvorum.cluster import request_ids
from kvorum.proto.wire import varint
from kvorum.raft.types import ENTRY_NORMAL
from kvorum.server import requests
from kvorum.state import request_numbers
from kvorum.storage.layout import member_folder
from kvorum.telemetry.logging import hex_id
from tests.support.client import Client
from tests.support.inside import running_inside
from tests.support.replaying import read_start


def test_the_default_member_and_cluster_have_etcds_well_known_ids() -> None:
    member = request_ids.member_id(["http://localhost:2380"], "etcd-cluster")
    assert hex_id(member) == "8e9e05c52164694d"
    assert hex_id(request_ids.cluster_id([member])) == "cdf818194e3a8c32"


def test_the_order_of_urls_and_members_does_not_matter() -> None:
    urls = ["http://b:2380", "http://a:2380"]
    assert request_ids.member_id(urls, "t") == request_ids.member_id(urls[::-1], "t")
    assert request_ids.cluster_id([3, 1, 2]) == request_ids.cluster_id([1, 2, 3])


def test_a_member_added_later_gets_another_id() -> None:
    assert request_ids.member_id(["http://a:2380"], "", 1) != request_ids.member_id(["http://a:2380"], "", 2)


def test_request_ids_are_unique_across_restarts(tmp_path: Path) -> None:
    for _ in range(2):
        with running_inside(tmp_path / "data") as inside, Client(inside.endpoint) as client:
            for _ in range(10):
                client.put(b"k", b"v")
    entries = read_start(member_folder(tmp_path / "data") / "wal", tmp_path).entries
    decoded = [requests.decode(entry.data) for entry in entries if entry.type == ENTRY_NORMAL and entry.data]
    assert len({request_id for request_id, number, _, _ in decoded if number == request_numbers.PUT}) == 20


def test_the_varint_of_an_id_is_the_ids_varint_beyond_every_carry() -> None:
    for start in (0, 5_000_000_000, (1 << 63) - 20_000):
        generator, twin = request_ids.RequestIdGenerator(start), request_ids.RequestIdGenerator(start)
        given = [twin.next() for _ in range(40_000)]
        assert all(1 << 63 <= identifier < 1 << 64 for identifier in given)
        assert [generator.next_varint() for _ in given] == list(map(varint, given))
