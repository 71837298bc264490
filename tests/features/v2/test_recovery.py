"""A member that missed v2 writes gets the v2 tree from another one: snapshots of etcd 3.7 have none."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

import grpc
import pytest

from kvorum.server.v2.recovery import STATE_PATH, TREE_PATH, V2_TREE_SECONDS
from kvorum.storage.layout import DATABASE_FILE
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.store import V2Store
from tests.state.auth.users import http_call
from tests.storage.v2.test_cluster import Keys, keys_of, same_everywhere
from tests.support.clients.workload import many
from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.process import Member, etcd, etcd37, kvorum
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FLAGS: Final = (*LOOSE, "--snapshot-count=100", "--snapshot-catchup-entries=20")
BEHIND: Final = 400
"""More entries than the members keep for followers."""


def read(member: Member, key: str) -> tuple[int, bytes]:
    """Read a v2 key linearizably."""
    with closing(Keys(member)) as keys:
        status, _, body = keys.ask("GET", key, quorum="true")
        return status, body


def write(member: Member, key: str) -> None:
    with closing(Keys(member)) as keys:
        status, _, body = keys.ask("PUT", key, value="x")
        assert status == 201, body


def add_etcd(cluster: Cluster) -> Member:
    """Add a member of etcd 3.7. It is a learner first, as the cluster may be unable to commit without it."""
    member = cluster.join(etcd37(), learner=True)
    number = cluster.id_of(member)

    def is_promoted() -> bool:
        try:
            cluster.client(cluster.wait_leader()).member_promote(number)
        except grpc.RpcError:  # the learner has not caught up yet
            return False
        return True

    wait_until(is_promoted, "the learner is a voter")
    return member


def miss_entries(cluster: Cluster, leader: Member) -> None:
    """Write so much through a member of etcd 3.7 that stopped members will need its snapshot."""
    cluster.lead(leader)
    many(leader, BEHIND)
    cluster.wait_level()


def refusal(member: Member) -> bytes:
    """Return the error that a member without a complete tree answers to reads and writes."""
    status, body = read(member, "/missed")
    assert status == 500
    with closing(Keys(member)) as keys:
        assert keys.ask("GET", "/before") == (500, 0, body)
        assert keys.ask("GET", "/", recursive="true") == (500, 0, body)
        assert keys.ask("GET", "/before", wait="true") == (500, 0, body)
        assert keys.ask("PUT", "/before", value="y") == (500, 0, body)
    for path in ("enable", "users", "roles/guest"):  # users are keys of the tree
        assert http_call("GET", f"{member.url}/v2/auth/{path}", None, {}) == (500, body)
    return body


def read_when_complete(member: Member, key: str) -> int:
    """Return the status of a linearizable read, as soon as the member does not refuse it."""

    def status() -> int | None:
        status, body = read(member, key)
        assert status != 500 or b"waits for the v2 tree of another member" in body, body
        return status if status != 500 else None

    return wait_until(status, "the v2 tree is complete")


@pytest.mark.slow
def test_a_member_gets_the_v2_writes_that_it_missed(tmp_path: Path) -> None:
    """While no member can send them, it helps to form a majority, and refuses to answer from its old tree."""
    with forming(tmp_path, [kvorum()] * 3, FLAGS) as cluster:
        first, second, late = cluster.members
        write(late, "/before")
        cluster.lead(first)
        cluster.wait_level()
        late.kill()
        write(first, "/missed")
        theirs = [add_etcd(cluster) for _ in range(2)]
        miss_entries(cluster, theirs[0])
        first.kill()
        second.kill()
        late.start()
        cluster.client(late).put(b"majority", b"with the late member")
        late.wait_log("applied snapshot")
        assert b'"errorCode":300' in refusal(late)
        late.kill()
        late.start()
        cluster.wait_leader()
        refusal(late)
        first.start()
        assert read_when_complete(late, "/missed") == 200


@pytest.mark.slow
def test_without_a_complete_tree_all_members_take_the_newest(tmp_path: Path) -> None:
    """The stopped members have the key only in their logs, not in their databases."""
    with forming(tmp_path, [kvorum()] * 3, (*FLAGS, "--backend-batch-interval=1m")) as cluster:
        older, newer, last = cluster.members
        write(newer, "/key")
        theirs = [add_etcd(cluster) for _ in range(2)]
        cluster.lead(theirs[0])
        older.kill()
        cluster.client(newer).put(b"a", b"b")
        newer.kill()
        miss_entries(cluster, theirs[0])
        cluster.remove(last)  # the only member with a complete tree
        newer.start()
        refusal(newer)  # the older member may have a newer tree
        older.start()
        assert read_when_complete(older, "/key") == 200
        assert read_when_complete(newer, "/key") == 200
        newer.wait_log("kept the v2 tree of this member")
        older.wait_log("got the v2 tree of another member")
        cluster.lead(newer)
        for member in theirs:
            cluster.remove(member)
        with keys_of((older, newer)) as clients:
            wait_until(lambda: clients[0].ask("PUT", "/after", value="x")[0] == 201, "v2 writes are allowed")
            same_everywhere(clients)
            many(newer, BEHIND)
            joined = cluster.join(kvorum())
            joined.wait_log("applied snapshot")
            with closing(Keys(joined)) as keys:
                same_everywhere([*clients, keys])


@pytest.mark.slow
def test_a_member_of_etcd_that_cannot_send_its_tree_may_have_a_newer_one(tmp_path: Path) -> None:
    flags, env = (*LOOSE, "--snapshot-count=100"), {"ETCD_SNAPSHOT_CATCHUP_ENTRIES": "20"}
    with forming(tmp_path, [kvorum(), kvorum(), etcd()], flags, env=env) as cluster:
        first, late, old = cluster.members
        cluster.lead(first)
        write(late, "/before")
        cluster.client(late).put(b"a", b"b")  # the log records a commit with the next entry
        cluster.wait_level()
        late.kill()
        write(first, "/missed")
        theirs = [add_etcd(cluster) for _ in range(2)]
        miss_entries(cluster, theirs[0])
        cluster.remove(first)
        late.start()
        late.wait_log("requests for v2 keys are refused")
        late.wait_log('"problem":"v2-tree"')
        refusal(late)
        cluster.remove(old)
        assert read_when_complete(late, "/missed") == 404
        assert read_when_complete(late, "/before") == 200


def forget_writes(member: Member) -> None:
    """Remove the members and the key ``/missed`` from the tree of a stopped member."""
    store = Store.open(str(member.data_dir / "member" / "snap" / DATABASE_FILE), clock=lambda: 0.0)
    tree = V2Store(store, lambda: 0)
    tree.delete("/0/members", recursive=True)
    tree.delete("/1/missed")
    store.close()


def test_a_directory_of_an_old_version_may_have_a_tree_that_lacks_writes(tmp_path: Path) -> None:
    """After a snapshot of etcd 3.7 it kept the tree without the members, and without a record of that."""
    with forming(tmp_path, [kvorum()] * 2, FLAGS) as cluster:
        first, late = cluster.members
        write(first, "/missed")
        cluster.wait_level()
        late.stop()
        forget_writes(late)
        late.start()
        assert read_when_complete(late, "/missed") == 200
        with keys_of((first, late)) as clients:
            same_everywhere(clients)
        late.stop()  # a kill may lose the commit of the new tree


@contextmanager
def hanging_source(port: int) -> Iterator[threading.Event]:
    """Offer a complete tree at a peer port, and answer nothing after the request for it. Yield that event.

    The transfer gets single bytes, so that it never times out. Only another request shows the hang.
    """
    asked, ended = threading.Event(), threading.Event()

    class Source(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path == TREE_PATH:
                asked.set()
                with suppress(OSError):
                    self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 100000\r\n\r\n")
                    while not ended.wait(1):
                        self.wfile.write(b"x")
            elif asked.is_set():
                ended.wait()
            elif self.path == STATE_PATH:
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 8\r\n\r\ncomplete")

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", port), Source) as server, ThreadPoolExecutor(1) as threads:
        threads.submit(server.serve_forever)
        try:
            yield asked
        finally:
            ended.set()
            server.shutdown()


@pytest.mark.slow
def test_a_member_takes_the_tree_of_another_one_if_the_source_hangs(tmp_path: Path) -> None:
    with forming(tmp_path, [kvorum()] * 3, FLAGS) as cluster:
        hung, other, late = sorted(cluster.members, key=cluster.id_of)  # the order in which they are asked
        cluster.lead(other)
        write(other, "/missed")
        cluster.wait_level()
        late.stop()
        forget_writes(late)
        hung.kill()
        with hanging_source(hung.peer_port) as asked:
            late.start()
            wait_until(asked.is_set, "the member asks for the tree")
            late.wait_log("got the v2 tree of another member", V2_TREE_SECONDS * 2)
        assert read_when_complete(late, "/missed") == 200
        late.stop()  # a kill may lose the commit of the new tree


@pytest.mark.slow
def test_a_tree_that_etcd_3_5_got_from_3_7_is_replaced(tmp_path: Path) -> None:
    """It has the cluster's members, but no keys."""
    flags, env = (*LOOSE, "--snapshot-count=100"), {"ETCD_SNAPSHOT_CATCHUP_ENTRIES": "20"}
    with forming(tmp_path, [kvorum(), kvorum(), etcd()], flags, env=env) as cluster:
        late, first, old = cluster.members
        cluster.lead(first)
        write(first, "/key")
        theirs = add_etcd(cluster)
        cluster.lead(theirs)
        old.kill()
        many(theirs, BEHIND)
        old.start()
        old.wait_log("applied snapshot")
        cluster.wait_level()
        cluster.lead(old)
        late.kill()
        many(old, 6000)  # more than the 5,000 entries that etcd 3.5 keeps
        late.start()
        late.wait_log("applied snapshot")
        assert read_when_complete(late, "/key") == 200
