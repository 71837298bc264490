"""The tree below /0 is the same in etcd 3.4.23 and here after the same membership changes."""

import http.client
import json
import re
from collections.abc import Iterable
from contextlib import closing
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.v2 import V2Members, is_rebuilt
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.snap_file import read_snap_file
from kvorum.storage.v2.dump import save_json
from kvorum.storage.v2.store import V2Store
from tests.storage.v2.clock import Clock
from tests.support.clients.etcdctl import Etcdctl
from tests.support.process import Member, Program, etcd34, kvorum
from tests.support.tables import MemoryTables

SNAPSHOT_COUNT = 10


def tree_below(state: bytes, prefix: str) -> list[tuple[str, str, int, int]]:
    """Return (path, value, created, modified) of etcd's JSON, with normalized IDs, ports and versions."""
    rows: list[tuple[str, str, int, int]] = []
    waiting: list[dict[str, Any]] = [json.loads(state)["Root"]]
    while waiting:
        node = waiting.pop()
        waiting += (node["Children"] or {}).values()
        if node["Path"].startswith(prefix):
            rows.append((node["Path"], node["Value"], node["CreatedIndex"], node["ModifiedIndex"]))
    rows.sort(key=lambda row: (row[2], row[0]))
    ids: dict[str, str] = {}
    return [
        (
            re.sub(r"(?<=members/)[0-9a-f]+", lambda m: ids.setdefault(m[0], f"<{len(ids)}>"), path),
            re.sub(r"127\.0\.0\.1:\d{4,}", "<host>", value) if path != "/0/version" else "<version>",
            created,
            modified,
        )
        for path, value, created, modified in rows
    ]


def saved_state(member: Member) -> bytes:
    """Return the JSON of a stopped member's store."""
    snap = member.data_dir / "member" / "snap"
    if member.program.name == "kvorum":
        with CommittedReader(str(snap / "db"), 1 << 30, None) as view:
            return save_json(view)
    return read_snap_file(str(max(snap.glob("*.snap")))).data


def live(program: Program, data_dir: Path) -> tuple[list[str], list[tuple[str, str, int, int]]]:
    """Run a cluster with membership changes. Returns the indexes that a client saw, and the tree below /0."""
    flags = ["--enable-v2=true", f"--snapshot-count={SNAPSHOT_COUNT}"]
    indices: list[str] = []
    with Member(program, data_dir, flags=flags) as member:
        ctl = Etcdctl(member.endpoint)
        with closing(http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=20)) as client:

            def look(method: str = "GET") -> None:
                client.request(method, "/v2/keys/k?value=x")
                response = client.getresponse()
                response.read()
                indices.append(str(response.getheader("X-Etcd-Index")))

            member.wait_log("enabled capabilities for version")
            look()
            for number in (10, 11):
                url = f"http://127.0.0.1:{number}"
                added = ctl.json("member", "add", "new", "--learner", f"--peer-urls={url}")
                look()
                member_id = f"{added['member']['ID']:x}"
                ctl.run("member", "update", member_id, "--peer-urls=http://127.0.0.1:2")
                look()
                ctl.run("member", "remove", member_id)
                look()
            ctl.run("member", "add", "stays", "--learner", "--peer-urls=http://127.0.0.1:3")
            for _ in range(SNAPSHOT_COUNT):
                look("PUT")
        member.wait_log("saved snapshot")
        member.stop()
        return indices, tree_below(saved_state(member), "/0")


@pytest.mark.long
def test_the_same_changes_create_the_same_tree_at_the_same_index(tmp_path: Path) -> None:
    etcds, ours = (live(program, tmp_path / program.name) for program in (etcd34(), kvorum()))
    assert ours[0] == etcds[0]
    assert ours[0][0] == "3", "a member, what it published, the version"
    assert ours[1] == etcds[1]
    assert any(path == "/0/removed_members/<1>" for path, *_ in ours[1])


def test_promoting_a_learner_updates_its_attributes() -> None:
    store = V2Store(MemoryTables(), Clock())
    members = V2Members(store)
    members.member_added(MemberInfo(0xABC, ("http://a:1", "http://b:2"), is_learner=True))
    path = "/0/members/abc/raftAttributes"
    assert store.get(path).node.value == '{"peerURLs":["http://a:1","http://b:2"],"isLearner":true}'
    members.raft_attributes_set(MemberInfo(0xABC, ("http://a:1",)))
    assert store.get(path).node.value == '{"peerURLs":["http://a:1"]}'
    members.attributes_set(MemberInfo(0xABC, ("http://a:1",), "<x>", ("http://c:3",)))
    assert store.get("/0/members/abc/attributes").node.value == (
        '{"name":"\\u003cx\\u003e","clientURLs":["http://c:3"]}'
    )
    assert store.index == 3


def test_missing_members_are_added_when_they_change() -> None:
    """The tree came from a member of etcd 3.6, which sends no members."""
    store = V2Store(MemoryTables(), Clock())
    members = V2Members(store)
    members.raft_attributes_set(MemberInfo(1, ("http://a:1",)))
    members.member_removed(2)
    members.attributes_set(MemberInfo(1, ("http://a:1",), "n"))
    members.member_added(MemberInfo(1, ("http://a:2",)))
    assert store.get("/0/members/1/raftAttributes").node.value == '{"peerURLs":["http://a:2"]}'
    assert store.get("/0/removed_members/2").node.value == ""


def tree_of(members: Iterable[MemberInfo], *, at_once: bool) -> V2Members:
    """Return a tree to which members were added, and then published unless ``at_once``."""
    tree = V2Members(V2Store(MemoryTables(), Clock()))
    for member in members:
        tree.member_added(member)
        if at_once:
            tree.attributes_set(member)
    return tree


def test_a_tree_that_was_built_for_a_snapshot_is_recognized() -> None:
    members = [MemberInfo(number, (f"http://127.0.0.1:{number}",)) for number in (1, 2, 3)]
    original = tree_of(members, at_once=False)
    before = original.added_at()
    for order in permutations(members):
        assert is_rebuilt(before, tree_of(order, at_once=True).added_at())
    original.member_added(MemberInfo(4, ("http://127.0.0.1:4",)))
    original.raft_attributes_set(members[0])
    original.member_removed(2)
    assert not is_rebuilt(before, original.added_at())


def test_files_in_place_of_directories_do_not_stop_changes_of_members() -> None:
    """A snapshot from etcd may contain such a tree."""
    store = V2Store(MemoryTables(), Clock(0))
    store.set("/0/members", False, "x")
    store.set("/0/version/below", False, "x")
    members, member = V2Members(store), MemberInfo(9, ("http://a:1",), "name")
    for change in (members.member_added, members.attributes_set, members.raft_attributes_set):
        change(member)
    members.version_set("3.5.0")
    members.member_removed(9)
    assert (store.peek("/0/members"), store.peek("/0/removed_members/9")) == ("x", "")
