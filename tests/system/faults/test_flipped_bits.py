"""A member whose database has a flipped bit gives the right answer or DATA_LOSS, and never a wrong one."""

import base64
import json
import random
import urllib.error
from contextlib import closing, suppress

import grpc
import pytest

from kvorum.proto import rpc_pb2 as pb
from kvorum.storage.damage import REMEDY, DamageError
from kvorum.storage.mvcc.maintenance.check import check_database
from kvorum.storage.mvcc.store import Store
from tests.support import process
from tests.support.client import Client, op_put, op_range
from tests.support.clients.streams import WatchCall
from tests.support.cluster import LOOSE, forming
from tests.support.database import flipped, overwrite, stored_records
from tests.system.operating.support import ask, refusal, slow

pytestmark = pytest.mark.long

ALL = (b"\0", b"\0")
LOST = "DATA_LOSS"
TABLES = b"alarm auth authRoles authUsers cluster key lease members members_removed meta".split()


def database_of(member):
    return member.data_dir / "member/snap/db"


def call(client, method, request):
    """Make a call whose response has the name of its request."""
    response = getattr(pb, type(request).__name__.replace("Request", "Response"))
    return client.call(f"etcdserverpb.{method}", request, response)


def fill(member, client):
    """Give each table a record. Returns the number of events."""
    lease = client.grant(3600).ID
    for number in range(60):
        client.put(b"key%02d" % (number % 20), b"amount=%04d" % number, lease=lease)
    client.delete(b"key07")
    call(client, "Auth/RoleAdd", pb.AuthRoleAddRequest(name="reader"))
    call(client, "Auth/UserAdd", pb.AuthUserAddRequest(name="anna", options={"no_password": True}))
    call(client, "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="anna", role="reader"))
    ask(member, "/v2/keys/dir/file", b"value=of version two", "PUT")
    client.member_remove(client.member_add("http://127.0.0.1:1", learner=True).member.ID)
    call(client, "Maintenance/Alarm", pb.AlarmRequest(action="ACTIVATE", memberID=1, alarm="NOSPACE"))
    client.hash()  # it commits
    return 61


def history(client, count):
    with WatchCall(client) as watch:
        watch.create(*ALL, start_revision=1, prev_kv=True)
        events = []
        while len(events) < count and not (response := watch.take()).canceled:
            events += response.events
        assert len(events) == count or "DataLoss" in response.cancel_reason
        return events


def backup(client):
    return b"".join(
        part.blob
        for part in client.stream(
            "etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest(), pb.SnapshotResponse
        )
    )


def outcome(question):
    try:
        return question()
    except grpc.RpcError as error:
        return error.code().name
    except urllib.error.HTTPError as error:
        with error:
            return LOST if json.load(error)["code"] == 15 else error


def answers(member, client):
    everything = json.dumps(dict.fromkeys(("key", "range_end"), base64.b64encode(b"\0").decode())).encode()
    same = pb.Compare(key=b"key03", target="VALUE", value=b"amount=0043")
    questions = [
        *(lambda number=number: client.get(b"key%02d" % number) for number in range(20)),
        *(lambda at=at: list(client.range(*ALL, revision=at).kvs) for at in (0, 21, 41)),
        lambda: list(client.range(*ALL, sort_target="VALUE", sort_order="DESCEND", limit=3).kvs),
        lambda: list(client.range(*ALL, keys_only=True).kvs),
        lambda: [kv for part in client.range_stream(*ALL) for kv in part.range_response.kvs],
        lambda: list(client.txn([same], [op_range(*ALL)]).responses[0].response_range.kvs),
        lambda: ask(member, "/v3/kv/range", everything, "POST")["kvs"],
        lambda: client.hash_kv().hash,
        lambda: client.leases(),
        lambda: list(client.member_list().members),
        lambda: ask(member, "/v2/keys/dir/file")["node"],
        lambda: client.hash().hash,
    ]
    return [outcome(question) for question in questions]


def random_flips(path, seed, each):
    """Yield a table, the key and the stored value of one of its records, and a bit in them."""
    draw, tables = random.Random(seed), stored_records(path)
    assert all(tables[name] for name in TABLES)
    assert any(records for name, records in tables.items() if name.startswith(b"v2"))
    for name, records in tables.items():
        for _ in range(each * (8 if name == b"key" else 1) if records else 0):
            record = b"".join(draw.choice(records))
            yield name, record, draw.randrange(8 * len(record))


@pytest.mark.parametrize("seed", [1, *map(slow, range(2, 8))])
def test_flipped_bits_in_each_table_never_give_a_wrong_answer(start_member, connect, seed):
    member = start_member(process.kvorum(), flags=["--enable-v2"])
    client, path = connect(member), database_of(member)
    count = fill(member, client)
    right, events = answers(member, client), history(client, count)
    assert LOST not in right
    for table, record, bit in random_flips(path, seed, 1 if seed == 1 else 4):
        with flipped(path, record, bit):
            now, seen = answers(member, client), history(client, count)
        assert all(one in (expected, LOST) for one, expected in zip(now, right, strict=True)), (table, bit)
        assert seen == events[: len(seen)]
        assert table != b"key" or (now[-1] == LOST and len(seen) < count and now[:20].count(LOST) < 20)
    assert answers(member, client) == right
    member.stop()
    for _, record, bit in random_flips(path, seed, 4):
        with flipped(path, record, bit):
            with pytest.raises(DamageError):
                Store.open(str(path), clock=float)
            with pytest.raises(DamageError):
                check_database(str(path))
    overwrite(path, b"amount=0010", b"amount=9010")
    said = refusal(member)
    assert f"{path} is damaged: the record of revision 12.0 in its table key has a wrong checksum" in said
    assert REMEDY in said


@pytest.fixture
def damaged(kvorum, connect):
    """A client of a running member in whose file the value of ``account`` has changed."""
    client = connect(kvorum)
    for key, value in ((b"a", b"1"), (b"b", b"2"), (b"account", b"amount=1000"), (b"c", b"3"), (b"d", b"4")):
        client.put(key, value)
    client.hash()
    overwrite(database_of(kvorum), b"amount=1000", b"amount=9000")
    return client


@pytest.mark.parametrize(
    "work", [backup, lambda client: call(client, "Maintenance/Defragment", pb.DefragmentRequest())]
)
def test_a_helper_process_reports_damage_to_its_member(kvorum, damaged, work):
    assert outcome(lambda: work(damaged)) == LOST
    line = kvorum.wait_log("the record of revision 4.0 in its table key has a wrong checksum")
    assert line.count(REMEDY) == line.count(f"{database_of(kvorum)} is damaged") == 1
    assert (outcome(lambda: damaged.get(b"account")), damaged.get(b"d")) == (LOST, b"4")


def test_only_the_watches_that_need_a_damaged_record_end(damaged):
    with WatchCall(damaged) as previous, WatchCall(damaged) as plain, WatchCall(damaged) as old:
        previous.create(b"account", prev_kv=True)
        plain.create(b"account")
        old.create(*ALL, start_revision=2)
        assert [event.kv.key for event in old.events(1)] == [b"a"]
        damaged.put(b"account", b"amount=5")  # it does not read the old value
        for watch in (previous, old):
            end = watch.take()
            assert (end.canceled, end.compact_revision, list(end.events)) == (True, 0, [])
            assert "code = DataLoss" in end.cancel_reason
            watch.create(b"other")
            watch.nothing_before_progress()
        assert plain.events(1)[0].kv.value == damaged.get(b"account") == b"amount=5"


@pytest.mark.parametrize(
    "write",
    [
        lambda client: client.put(b"account", b"", ignore_value=True),
        lambda client: client.txn([], [op_put(b"x", b"y"), op_range(b"account")]),
        slow(lambda client: client.delete(b"account", prev_kv=True)),
        slow(
            lambda client: client.txn(
                [pb.Compare(key=b"account", target="VALUE", value=b"amount=1000")], [op_put(b"x", b"y")]
            )
        ),
    ],
)
def test_an_entry_that_needs_a_damaged_record_stops_the_member(kvorum, damaged, write):
    with suppress(grpc.RpcError), Client(kvorum.endpoint, wait_for_ready=False) as client:
        pytest.fail(f"the member has answered {write(client)}")
    assert kvorum.wait_exit() == 1
    assert "revision 4.0 in its table key has a wrong checksum" in kvorum.log_tail(3)
    overwrite(database_of(kvorum), b"amount=9000", b"amount=1000")
    with closing(Client(kvorum.start().endpoint)) as client:
        assert client.range(b"a").header.revision == 7  # the entry was not skipped


def test_a_damaged_record_does_not_reach_another_member(tmp_path):
    with forming(tmp_path, [process.kvorum()], ("--snapshot-count=10", *LOOSE)) as cluster:
        (leader,) = cluster.members
        for number in range(30):
            cluster.client(leader).put(b"account", b"amount=%04d" % number)
        leader.wait_log("saved snapshot")
        leader.restart()  # its log now begins after a snapshot
        overwrite(database_of(leader), b"amount=0005", b"amount=9005")
        learner = cluster.announce(process.kvorum(), learner=True).start(wait=False)
        leader.wait_log("The member's files are damaged")
        overwrite(database_of(leader), b"amount=9005", b"amount=0005")
        learner.wait_ready()
        assert cluster.client(learner).get(b"account", revision=7, serializable=True) == b"amount=0005"
