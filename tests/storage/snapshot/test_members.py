"""The members of an etcd snapshot: the v2 tree takes precedence over the bucket."""

import json
from pathlib import Path

import pytest

from kvorum.storage.mvcc.lmdb.files import BulkWriter
from kvorum.storage.snapshot.import_members import adopt_members
from kvorum.storage.v2.store import V2Store

STALE = b'{"id":171,"peerURLs":["http://old"],"isLearner":true,"name":"a"}'
UNPUBLISHED = b'{"id":205,"peerURLs":["http://learner"],"isLearner":true,"name":"c"}'
"""A member of the first configuration that has not published its client URLs yet."""
TREE = {
    "/0/members": None,
    "/0/members/ab": None,
    "/0/members/ab/attributes": '{"name":"a","clientURLs":["http://client"]}',
    "/0/members/ab/raftAttributes": '{"peerURLs":["http://new"]}',
    "/0/members/cd": None,
    "/0/members/cd/raftAttributes": '{"peerURLs":["http://learner"],"isLearner":true}',
    "/0/removed_members": None,
    "/0/removed_members/ef": "",
    "/1/members/12/attributes": '{"name":"a key of a client"}',
}


def members_after(path: Path, tree: dict[str, str | None]) -> tuple[dict[bytes, bytes], set[bytes]]:
    writer = BulkWriter(str(path), 0)
    writer.append(b"members", [(b"ab", STALE), (b"cd", UNPUBLISHED), (b"ef", b'{"id":239,"peerURLs":[]}')])
    writer.append(b"members_removed", [(b"1", b"removed")])
    store = V2Store(writer, lambda: 0)
    for key, value in tree.items():
        store.set(key, value is None, value or "")
    adopt_members(writer)
    members = dict(writer.records(b"members"))
    removed = {key for key, _ in writer.records(b"members_removed")}
    writer.abandon()
    return members, removed


def test_members_are_taken_from_the_tree(tmp_path: Path) -> None:
    members, removed = members_after(tmp_path / "db", TREE)
    assert {key: json.loads(value) for key, value in members.items()} == {
        b"ab": {"id": 0xAB, "peerURLs": ["http://new"], "name": "a", "clientURLs": ["http://client"]},
        b"cd": {"id": 0xCD, "peerURLs": ["http://learner"], "isLearner": True, "name": "c"},
    }
    assert removed == {b"1", b"ef"}


def test_records_equal_those_that_members_write(tmp_path: Path) -> None:
    """Members compare these tables byte by byte."""
    members, _ = members_after(tmp_path / "db", TREE)
    assert members[b"ab"] == (
        b'{"id":171,"peerURLs":["http://new"],"name":"a","clientURLs":["http://client"]}'
    )


@pytest.mark.parametrize(
    "missing", ["/0/members/ab", "/0/members/ab/raftAttributes", "/0"], ids=["member", "URLs", "everything"]
)
def test_if_the_tree_lacks_a_member_the_bucket_is_unchanged(missing: str, tmp_path: Path) -> None:
    tree = {path: value for path, value in TREE.items() if not path.startswith(missing)}
    members, removed = members_after(tmp_path / "db", tree)
    assert members[b"ab"] == STALE
    assert len(members) == 3
    assert removed == {b"1"}
