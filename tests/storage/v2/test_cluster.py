"""A cluster of etcd 3.4.23, etcd 3.5.1 and Kvorum members has one v2 store, whichever member leads."""

import http.client
import random
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, final
from urllib.parse import urlencode

import pytest

from tests.storage.v2.test_dump import without_what_is_not_kept
from tests.support.clients.workload import many
from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.process import Member, Program, etcd, etcd34, etcd36, etcd37, kvorum, kvorum_as
from tests.support.waiting import wait_until
from tests.system.migration.test_releases import wait_version

pytestmark = [pytest.mark.long, pytest.mark.memory]

FLAGS: Final = (*LOOSE, "--enable-v2=true", "--snapshot-count=100")
BEHIND: Final = 6000
"""More entries than etcd keeps for followers after a snapshot (5,000)."""
FORM: Final = {"Content-Type": "application/x-www-form-urlencoded"}


@final
class Keys:
    """A client of ``/v2/keys`` at one member."""

    def __init__(self, member: Member) -> None:
        self.member: Final = member
        self._connection: Final = http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=30)

    def ask(self, method: str, key: str, **form: str) -> tuple[int, int, bytes]:
        """Send a request. Returns status, index and body."""
        body = urlencode(form)
        if method == "PUT" or method == "POST":
            self._connection.request(method, "/v2/keys" + key, body, FORM)
        else:
            self._connection.request(method, f"/v2/keys{key}?{body}")
        response = self._connection.getresponse()
        content = response.read()
        return response.status, int(response.getheader("X-Etcd-Index") or 0), content

    def has(self, key: str) -> bool:
        """Return whether a read with quorum finds a key."""
        return self.ask("GET", key, quorum="true")[0] == 200

    def everything(self) -> bytes:
        """Return the whole tree by a quorum read."""
        return self.ask("GET", "/", recursive="true", sorted="true", quorum="true")[2]

    def close(self) -> None:
        self._connection.close()


@contextmanager
def keys_of(members: Sequence[Member]) -> Iterator[list[Keys]]:
    clients = [Keys(member) for member in members]
    try:
        yield clients
    finally:
        for client in clients:
            client.close()


def write(clients: Sequence[Keys], seed: int, rounds: int = 40) -> None:
    """Send random writes to random members. Each result depends on all earlier writes."""
    dice = random.Random(seed)
    for _ in range(rounds):
        client = dice.choice(clients)
        key = "/" + "/".join(dice.choices("abc", k=dice.randint(1, 3)))
        kind = dice.randrange(6)
        if kind == 0:
            client.ask("POST", key, value="in order")
        elif kind == 1:
            client.ask("DELETE", key, recursive="true")
        elif kind == 2:
            client.ask("PUT", key, dir="true", ttl="86400")
        elif kind == 3:
            client.ask("PUT", key, value="swapped", prevExist="true", ttl="86400")
        else:
            client.ask("PUT", key, value=str(dice.random()))


def expire(clients: Sequence[Keys]) -> None:
    """Let a directory expire. All members remove it at the same index."""
    _, index, _ = clients[0].ask("PUT", "/mortal", dir="true", ttl="1")
    clients[-1].ask("PUT", "/mortal/with/it", value="x")
    seen = [client.ask("GET", "/mortal", wait="true", waitIndex=str(index + 1)) for client in clients]
    assert b'"action":"expire"' in seen[0][2]
    assert len({without_what_is_not_kept(body) for _, _, body in seen}) == 1


def same_everywhere(clients: Sequence[Keys]) -> None:
    answers = {without_what_is_not_kept(client.everything()) for client in clients}
    assert len(answers) == 1, answers


def test_members_of_all_kinds_have_the_same_store_under_each_leader(tmp_path: Path) -> None:
    with (
        forming(tmp_path, [etcd34(), kvorum(), etcd()], FLAGS) as cluster,
        keys_of(cluster.members) as clients,
    ):
        for seed, leader in enumerate(cluster.members):
            cluster.lead(leader)
            write(clients, seed)
            expire(clients)
            same_everywhere(clients)


def test_members_beside_etcd_3_5_keep_the_expiry_of_directories(tmp_path: Path) -> None:
    """etcd 3.5 refuses to change it, unlike 3.4. Otherwise the members would count writes differently."""
    with forming(tmp_path, [kvorum(), etcd()], FLAGS) as cluster, keys_of(cluster.members) as clients:
        wait_version(cluster, "3.5.0")
        for client in clients:
            client.ask("PUT", "/directory", dir="true")
            status, _, body = client.ask("PUT", "/directory", dir="true", prevExist="true", ttl="86400")
            assert (status, b"Not a file" in body) == (500, True)
        same_everywhere(clients)
        assert len({client.ask("GET", "/")[1] for client in clients}) == 1


def test_a_key_that_looks_like_the_attributes_of_a_member(tmp_path: Path) -> None:
    """etcd takes it for those attributes, and panics at every start if the value is not JSON."""
    with forming(tmp_path, [kvorum(), etcd()], FLAGS) as cluster, keys_of(cluster.members) as clients:
        ours, theirs = clients
        key = "/app/0/members/1/attributes"
        status, _, body = ours.ask("PUT", key, value="x")
        assert (status, b"prevExist" in body) == (400, True)
        assert ours.ask("PUT", key, value="x", prevExist="false")[0] == 201
        assert ours.ask("PUT", key, value="y", prevExist="true")[0] == 200
        member_id = cluster.id_of(cluster.members[1])
        with suppress(http.client.RemoteDisconnected):  # etcd has no response to that request
            theirs.ask("PUT", f"/app/0/members/{member_id:x}/attributes", value='{"name":"other"}')
        theirs.close()
        write(clients, 0, rounds=5)
        same_everywhere(clients)


def join_by_snapshot(cluster: Cluster, program: Program, flags: Sequence[str] = ()) -> Member:
    member = cluster.join(program, flags)
    assert any(record["msg"] == "applied snapshot" for record in member.log_records())
    return member


@pytest.mark.slow
@pytest.mark.parametrize(
    ("host", "guests"),
    [(kvorum_as("3.5.1"), [etcd()]), (etcd(), [kvorum()])],
    ids=["kvorum", "etcd"],
)
def test_a_member_that_joins_by_snapshot_has_the_tree_and_its_history(
    tmp_path: Path, host: Program, guests: list[Program]
) -> None:
    with forming(tmp_path, [host], FLAGS) as cluster, closing(Keys(cluster.members[0])) as first:
        write([first], seed=1)
        _, index, _ = first.ask("PUT", "/watched", value="<&>")
        first.ask("PUT", "/mortal", value="x", ttl="86400")
        many(cluster.wait_leader(), BEHIND)
        for guest in guests:
            joined = join_by_snapshot(cluster, guest)
            with closing(Keys(joined)) as keys:
                same_everywhere([first, keys])
                past = [k.ask("GET", "/watched", wait="true", waitIndex=str(index)) for k in (first, keys)]
                assert past[0][2] == past[1][2]
                write([first, keys], seed=2)
                expire([first, keys])
                same_everywhere([first, keys])


@pytest.mark.slow
def test_a_member_of_etcd_3_7_makes_the_store_read_only(tmp_path: Path) -> None:
    """It ignores the requests in the log, and its snapshots have no v2 store. The others keep theirs."""
    with forming(tmp_path, [kvorum()] * 2, (*LOOSE, "--snapshot-count=100")) as cluster:
        ours = cluster.members[1]
        with closing(Keys(ours)) as keys:
            assert keys.ask("PUT", "/before", value="x")[0] == 201
            theirs = cluster.join(etcd37())
            status, _, body = keys.ask("PUT", "/after", value="x")
            assert (status, b"etcd 3.6 or later" in body) == (500, True)
        cluster.lead(theirs)
        ours.kill()
        many(theirs, BEHIND)
        ours.start()
        cluster.wait_level()
        with closing(Keys(ours)) as keys:
            wait_until(lambda: keys.ask("GET", "/before", quorum="true")[0] == 200, "the v2 tree is complete")
            cluster.lead(ours)
            cluster.remove(theirs)
            assert keys.ask("PUT", "/after", value="x")[0] == 201


def test_a_member_of_etcd_3_6_that_is_down_gets_no_v2_requests(tmp_path: Path) -> None:
    """It would panic at them, at every start. So the others must know its release after their own restart."""
    with forming(tmp_path, [kvorum(), kvorum(), etcd36()], LOOSE) as cluster:
        first, second, theirs = cluster.members
        cluster.lead(first)
        theirs.kill()
        first.stop()
        second.stop()
        first.start(wait=False)
        second.start()
        first.wait_ready()
        with closing(Keys(first)) as keys:
            status, _, body = keys.ask("PUT", "/key", value="x")
            assert (status, b"etcd 3.6 or later" in body) == (500, True)
        theirs.start()
        cluster.wait_level()


def test_snapshots_for_etcd_3_6_have_no_v2_keys(tmp_path: Path) -> None:
    """A member that got some would end, and could not start again."""
    env = {"ETCD_SNAPSHOT_CATCHUP_ENTRIES": "20"}
    with forming(tmp_path, [kvorum_as("3.6.0")], (*LOOSE, "--snapshot-count=100"), env=env) as cluster:
        with closing(Keys(cluster.members[0])) as keys:
            assert keys.ask("PUT", "/key", value="x")[0] == 201
        many(cluster.members[0], 200)
        joined = cluster.join(etcd36())
        joined.wait_log("applied snapshot")
        cluster.check_equal()
        joined.restart()
        cluster.check_equal()


@pytest.mark.slow
def test_a_deep_key_of_etcd_takes_little_memory(tmp_path: Path) -> None:
    """The paths of its directories have 100 MB, which only etcd keeps."""
    deep = "/a" * 10_000
    with forming(tmp_path, [etcd(), kvorum()], FLAGS) as cluster:
        member = cluster.members[1]
        before = member.rss_bytes()
        with keys_of(cluster.members) as (theirs, ours):
            # etcd closes a connection whose first line is long.
            assert theirs.ask("PUT", "/first", value="x")[0] == 201
            status, _, body = theirs.ask("PUT", deep, value="x")
            assert status in (201, 500), body  # on a busy machine, etcd applies it after its timeout
            for keys in (theirs, ours):
                wait_until(partial(keys.has, "/a/a"), "the deep key")
            assert ours.ask("GET", "/a/a", quorum="true") == theirs.ask("GET", "/a/a")
        assert member.rss_bytes() < before + 50_000_000
        member.restart()
        cluster.wait_leader()
        assert member.rss_bytes() < before + 50_000_000
        with keys_of(cluster.members) as clients:
            assert clients[1].ask("DELETE", "/a", recursive="true")[0] == 200
            same_everywhere(clients)
