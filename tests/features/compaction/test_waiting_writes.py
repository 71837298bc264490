"""Writes wait while the quota is full. These tests choose when the compaction comes."""

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.features.compaction.waiting import WaitingWrites
from kvorum.proto import rpc_pb2 as pb
from tests.net.grpc.grpc_kit import RawClient, prefixed
from tests.support.client import Client, op_put
from tests.support.inside import running_inside
from tests.support.waiting import NEVER_SECONDS, wait_until

QUOTA = 1_000_000
KEYS = [b"%d" % number for number in range(64)]
KEEP = pb.TxnRequest(success=[op_put(key, b"", ignore_value=True) for key in KEYS])
PUT = pb.TxnRequest(success=[op_put(b"new", bytes(5000))])


class Scene:
    """A member whose live keys take 60% of the quota, so that one ``KEEP`` fills it."""

    def __init__(self, inside, client, raw):
        self.inside, self.client, self.raw = inside, client, raw
        node = inside.node
        self.pool = node.memory.waiting_calls
        self.waiting = WaitingWrites(node, lambda: None, node.quota.log)
        node.quota.delay = self.waiting.delay
        client.txn(success=[op_put(key, bytes(QUOTA * 6 // 10 // len(KEYS))) for key in KEYS])

    def send(self, *requests):
        calls = [self.raw.add("/etcdserverpb.KV/Txn", prefixed(one.SerializeToString())) for one in requests]
        self.raw.flush()
        return calls

    def errors_of(self, calls):
        return [self.raw.finish(call).get("grpc-message", "") for call in calls]

    def compact(self):
        self.client.compact(self.client.status().header.revision, physical=True)

    def used_bytes(self):
        return self.inside.call(lambda: self.pool.used)


@pytest.fixture
def scene(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "QUOTA_WAIT_SECONDS", NEVER_SECONDS)
    flags = (f"--quota-backend-bytes={QUOTA}", f"--max-request-bytes={1 << 27}")  # one KEEP at a time
    with (
        running_inside(tmp_path, flags) as inside,
        Client(inside.endpoint, 30) as client,
        RawClient(int(inside.endpoint.rpartition(":")[2])) as raw,
    ):
        made = Scene(inside, client, raw)
        yield made
        assert made.used_bytes() == 0
        assert not client.status().errors


@pytest.mark.parametrize(("pool_bytes", "admitted"), [(50_000, 3), (1, 1)])
@pytest.mark.parametrize("is_compacted", [True, False])
def test_the_memory_budget_limits_the_writes_that_wait(scene, pool_bytes, admitted, is_compacted):
    scene.pool.limit, scene.pool.loan = pool_bytes, lambda: 0
    scene.client.txn(success=KEEP.success)
    calls = scene.send(*[PUT] * 5)
    assert set(scene.errors_of(calls[admitted:])) == {errors.ERR_REQUEST_TOO_MANY_REQUESTS.message}
    assert scene.used_bytes() > admitted * 2 * PUT.ByteSize()
    if is_compacted:
        scene.compact()
    else:
        scene.inside.skip(NEVER_SECONDS)
    assert set(scene.errors_of(calls[:admitted])) == {"" if is_compacted else errors.ERR_NO_SPACE.message}
    assert [kv.version for kv in scene.client.range(b"new").kvs] == [admitted] * is_compacted


def test_puts_that_keep_their_values_wait_like_other_writes(scene):
    *earlier, last = scene.send(KEEP, KEEP, KEEP)
    for version, call in enumerate(earlier, 2):
        assert scene.errors_of([call]) == [""]
        wait_until(lambda: scene.inside.call(lambda: scene.waiting.needed_bytes > 0), "a waiting write")
        assert scene.client.range(b"0").kvs[0].version == version
        scene.compact()
    assert scene.errors_of([last]) == [""]


def test_a_write_whose_client_has_left_is_not_applied(scene):
    first, second = scene.send(KEEP, KEEP)
    assert scene.errors_of([first]) == [""]
    wait_until(lambda: scene.inside.call(lambda: scene.waiting.needed_bytes > 0), "a waiting write")
    for call in (second, *scene.send(PUT)):
        scene.raw.h2.reset_stream(call)
    assert scene.errors_of(scene.send(pb.TxnRequest())) == [""]  # so the member has read the resets
    scene.compact()
    assert scene.errors_of(scene.send(KEEP)) == [""]
    assert scene.client.range(b"0").kvs[0].version == 3
    assert scene.client.get(b"new") is None
