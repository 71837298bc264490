"""A member whose database is full accepts writes again after a compaction."""

from pathlib import Path

import grpc
import pytest

from kvorum import errors
from kvorum.member.serving.metrics import NodeHealth
from kvorum.proto import rpc_pb2 as pb
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support.client import Client, op_delete, op_put, op_range, refused_with
from tests.support.inside import running_inside

QUOTA = 4_000_000


def fill(client: Client, value: bytes) -> int:
    """Overwrite a few keys until there is no space. Returns the last revision."""
    for number in range(1000):
        try:
            client.put(b"k%d" % (number % 4), value)
        except grpc.RpcError as error:
            if error.details() != errors.ERR_NO_SPACE.message:
                raise
            return client.status().header.revision
    raise AssertionError("it is never full")


def disarm(client: Client) -> None:
    listed = client.call("etcdserverpb.Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
    (alarm,) = listed.alarms
    request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm)
    client.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)


def test_the_size_covers_what_is_not_committed_yet(tmp_path: Path) -> None:
    flags = ("--backend-batch-interval=1h",)
    with running_inside(tmp_path / "data", flags) as inside, Client(inside.endpoint, 30) as client:
        client.put(b"k", bytes(100_000))
        status = client.status()
        assert status.dbSize >= status.dbSizeInUse > 100_000


@pytest.mark.long
def test_writes_succeed_after_a_compaction(tmp_path: Path) -> None:
    value = bytes(10_000)  # small, so that a late commit does not add many megabytes at once
    flags = (f"--quota-backend-bytes={QUOTA}",)
    with running_inside(tmp_path / "data", flags) as inside, Client(inside.endpoint, 30) as client:
        for _ in range(3):
            client.compact(fill(client, value), physical=True)
            with refused_with(errors.ERR_NO_SPACE()):
                client.put(b"k", b"while the alarm is raised")
            disarm(client)
            client.put(b"k", b"afterwards")
        assert client.status().dbSize < 3 * QUOTA, "the file grows by what one commit may add, and no more"


def test_a_full_member_executes_transactions_without_a_put(tmp_path: Path) -> None:
    with running_inside(tmp_path / "data") as inside, Client(inside.endpoint, 30) as client:
        client.put(b"k", bytes(100_000))
    flags = ("--quota-backend-bytes=50000",)
    with running_inside(tmp_path / "data", flags) as inside, Client(inside.endpoint, 30) as client:
        with refused_with(errors.ERR_NO_SPACE()):
            client.txn([], [op_put(b"k", b"")])
        client.txn([], [op_range(b"k")])
        client.txn([], [op_delete(b"k")])
        assert client.get(b"k") is None


def test_a_quota_of_a_few_pages_leaves_room_for_keys(tmp_path: Path) -> None:
    """etcd's own tests use 13 pages."""
    flags = (f"--quota-backend-bytes={13 * 4096}",)
    with running_inside(tmp_path / "data", flags) as inside, Client(inside.endpoint, 30) as client:
        client.compact(fill(client, bytes(1000)), physical=True)
        disarm(client)
        client.put(b"k", b"afterwards")


def test_health_checks_read_each_type_of_alarm_once(tmp_path: Path) -> None:
    """Clients may raise a thousand alarms, and hundreds of checks may run in one turn of the loop."""
    with running_inside(tmp_path) as inside, Client(inside.endpoint) as client:
        for member in (1, 2, 3):
            request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=member, alarm=pb.NOSPACE)
            client.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)
        assert inside.call(NodeHealth(inside.node, 1.0, None).alarms) == ["NOSPACE"]


@pytest.mark.parametrize("size", [0, QUOTA // 50])
def test_puts_that_keep_their_values_take_turns(tmp_path: Path, size: int) -> None:
    """Each stores the value again. The quota is checked before they are proposed, and cannot count that."""
    flags = (f"--quota-backend-bytes={QUOTA}", f"--max-request-bytes={1 << 27}")  # 64 may be proposed
    keys = [b"%d" % number for number in range(32)]
    keep = pb.TxnRequest(success=[op_put(key, b"", ignore_value=True) for key in keys])
    flags += ("--backend-batch-interval=1h",)  # the values count before they are committed
    with running_inside(tmp_path, flags) as inside, Client(inside.endpoint) as client:
        client.txn(success=[op_put(key, bytes(size)) for key in keys])
        with RawClient(int(inside.endpoint.rpartition(":")[2])) as raw:
            calls = [raw.add("/etcdserverpb.KV/Txn", prefixed(keep.SerializeToString())) for _ in range(40)]
            raw.flush()
            texts = [raw.finish(call).get("grpc-message", "") for call in calls]
        assert texts[0] == ""
        # The first one fills the quota, and only the second can be proposed before that.
        assert texts[2:] == [errors.ERR_NO_SPACE.message if size else ""] * 38
        assert client.range(b"0").kvs[0].version == 1 + texts.count("")
        assert inside.call(lambda: inside.node.memory.waiting_calls.used) == 0
