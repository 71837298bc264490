"""Current answers, the limits of sizes, and clients that take turns: at a member and through a proxy."""

import re
from contextlib import ExitStack

import pytest

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto import v3election_pb2 as election
from kvorum.proto import v3lock_pb2 as lock
from kvorum.proxy.limits import PROXY_LENT_CONNECTIONS
from tests.proxy.support import ask, grpc_proxy
from tests.support import process
from tests.support.client import Client, op_put, op_range, refused_with
from tests.support.clients.streams import KeepAliveCall, WatchCall
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

MIB = 1 << 20


@pytest.fixture
def other(member):
    """A client that the proxy does not see."""
    with Client(member.endpoint) as connected:
        yield connected


# --- current answers --------------------------------------------------------------------------------------


@pytest.mark.parametrize("writer", ["client", "other"])
@pytest.mark.parametrize("change", ["put", "delete", "transaction", "revocation"])
def test_a_serializable_read_sees_a_change(client, writer, change, request):
    writer, lease = request.getfixturevalue(writer), client.grant(100).ID
    client.put(b"read", b"old", lease=lease)
    assert client.get(b"read") == client.get(b"read", serializable=True) == b"old"
    {
        "put": lambda: writer.put(b"read", b"new"),
        "delete": lambda: writer.delete(b"r", b"s"),
        "transaction": lambda: writer.txn(success=[op_put(b"read", b"new")]),
        "revocation": lambda: writer.revoke(lease),
    }[change]()
    assert client.get(b"read", serializable=True) != b"old"


def test_a_serializable_read_sees_locks_and_elections(client):
    def values():
        return [pair.value for pair in client.range(b"held/", b"held0", serializable=True).kvs]

    lease = client.grant(100).ID
    assert values() == []
    held = client.call("v3lockpb.Lock/Lock", lock.LockRequest(name=b"held", lease=lease), lock.LockResponse)
    assert values() == [b""]
    client.call("v3lockpb.Lock/Unlock", lock.UnlockRequest(key=held.key), lock.UnlockResponse)
    assert values() == []
    campaign = election.CampaignRequest(name=b"held", lease=lease, value=b"me")
    client.call("v3electionpb.Election/Campaign", campaign, election.CampaignResponse)
    assert values() == [b"me"]


def test_a_serializable_read_sees_a_compaction(client, other):
    revision = client.put(b"compacted", b"old").header.revision
    assert client.get(b"compacted", serializable=True, revision=revision) == b"old"
    other.compact(other.put(b"compacted", b"new").header.revision)
    with refused_with(errors.ERR_COMPACTED()):
        client.get(b"compacted", serializable=True, revision=revision)


def test_a_lease_that_another_client_has_revoked_is_not_renewed(client, other):
    lease = client.grant(100).ID
    with KeepAliveCall(client) as stream:
        assert stream.renew(lease)[0].TTL == 100
        other.revoke(lease)
        assert stream.renew(lease)[0].TTL == 0


@pytest.mark.parametrize("from_now", [True, False])
def test_progress_reaches_the_writes_of_other_keys(client, other, from_now):
    """Kubernetes waits for that before it serves a consistent list from its cache."""
    with WatchCall(client) as watch:
        first = other.put(b"elsewhere", b"").header.revision
        watch.create(b"quiet", start_revision=0 if from_now else first)
        revision = other.put(b"elsewhere", b"").header.revision
        wait_until(lambda: watch.nothing_before_progress().header.revision == revision, "the progress")


# --- sizes ------------------------------------------------------------------------------------------------


def test_the_default_limits_of_a_request(client):
    client.put(b"size", bytes(3 * MIB // 2 - 100))
    assert not client.range(bytes(2 * MIB - 100)).kvs
    with refused_with(errors.ERR_REQUEST_TOO_LARGE()):
        client.put(b"size", bytes(2 * MIB - 100))
    text = "grpc: received message larger than max (2097163 vs. 2097152)"
    with refused_with(errors.EtcdError(errors.RESOURCE_EXHAUSTED, text)):
        client.put(b"size", bytes(2 * MIB))


def test_flags_raise_the_limits(via, start_member, tmp_path):
    with ExitStack() as stack:
        endpoint = start_member(process.kvorum(), flags=[f"--max-request-bytes={6 * MIB}"]).endpoint
        if via == "proxy":
            flag = f"--max-send-bytes={6 * MIB}"
            endpoint = stack.enter_context(grpc_proxy(process.kvorum(), tmp_path, endpoint, flag))
        client, value = stack.enter_context(Client(endpoint)), bytes(5 * MIB)
        watch = stack.enter_context(WatchCall(client))
        watch.create(b"k")
        client.put(b"k", value)
        assert client.get(b"k") == watch.events(1)[0].kv.value == value
        assert client.range_stream(b"k")[0].range_response.kvs[0].value == value
        assert client.txn(success=[op_put(b"k", value, prev_kv=True)]).ByteSize() > len(value)


# --- turns ------------------------------------------------------------------------------------------------

BACKLOG = 900
OLDEST = {"key": b"job/", "range_end": b"job0", "limit": 1, "sort_order": "ASCEND", "sort_target": "CREATE"}
LOADS = {
    "Range": pb.RangeRequest(**OLDEST),
    "RangeStream": pb.RangeRequest(key=b"job/", range_end=b"job0", keys_only=True),
    "Txn": pb.TxnRequest(success=[op_range(**OLDEST)]),  # last, because a proxy does not cancel them
}


@pytest.fixture(scope="module")
def jobs(member):
    with Client(member.endpoint) as client:
        for first in range(0, 10_000, 125):
            client.txn(success=[op_put(b"job/%d" % number, b"") for number in range(first, first + 125)])


@pytest.mark.usefixtures("jobs")
@pytest.mark.parametrize(
    ("method", "busy"), [("Range", PROXY_LENT_CONNECTIONS + 1), *((one, 1) for one in LOADS)]
)
def test_a_list_does_not_wait_for_the_backlog_of_other_clients(member, endpoint, client, method, busy):
    lease, request = client.grant(100).ID, LOADS[method].SerializeToString()

    def served():
        return _calls(member, "handled", method)

    with ExitStack() as stack:
        started = _calls(member, "started", method)
        for _ in range(busy):
            send = stack.enter_context(Client(endpoint)).channel.unary_stream(f"/etcdserverpb.KV/{method}")
            for _ in range(BACKLOG // busy + 1):
                stack.callback(send(request).cancel)
        wait_until(lambda: _calls(member, "started", method) >= started + BACKLOG, "the backlog")
        before = served()
        assert client.range(**OLDEST).count == 10_000
        assert stack.enter_context(KeepAliveCall(client)).renew(lease)[0].TTL
        assert served() - before < BACKLOG / 2


def _calls(member, state, method):
    page = ask(f"{member.url}/metrics")[1].decode()
    return sum(map(float, re.findall(rf'^grpc_server_{state}_total.*"{method}".* (\S+)$', page, re.M)))
