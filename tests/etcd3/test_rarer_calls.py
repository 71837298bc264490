"""The names of python-etcd3 that few programs use."""

import queue

import pytest

from kvorum import etcd3
from kvorum.etcd3 import etcdrpc, events, exceptions, transactions, watch
from kvorum.proto import kv_pb2
from tests.support import process
from tests.support.cluster import forming
from tests.support.ports import free_port
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.long


def test_sorted_responses(client):
    for key, value in zip("abc", "231", strict=True):
        client.put(key, value)
    everything = client.get_all_response(sort_order="descend", sort_target="value", keys_only=True)
    assert [(one.key, one.value) for one in everything.kvs] == [(b"b", b""), (b"a", b""), (b"c", b"")]
    some = client.get_range_response("b", "d", sort_order="ascend", sort_target="value")
    assert [one.key for one in some.kvs] == [b"c", b"b"]


def test_a_comparison_of_a_range_and_a_put_with_the_former_value(client):
    client.put("a", "same")
    client.put("b", "other")
    put = transactions.Put("a", "new", prev_kv=True)
    succeeded, (result,) = client.transaction([transactions.Value("a", range_end="c") == "same"], [], [put])
    assert (succeeded, result.response_put.prev_kv.value) == (False, b"same")


def test_the_information_about_a_lease(client):
    lease = client.lease(600)
    assert client.put_if_not_exists("key", "value", lease=lease)
    info = client.get_lease_info(lease.id)
    assert (info.grantedTTL, info.keys) == (600, [b"key"])


def test_each_kind_of_watch_for_a_prefix(client):
    called = queue.SimpleQueue()
    watch_id = client.add_watch_prefix_callback("p/", called.put)
    responses, cancel = client.watch_prefix_response("p/")
    first = client.put("outside", "0").header.revision
    client.put("p/a", "1")
    once = client.watch_prefix_once_response("p/", timeout=WAIT_SECONDS, start_revision=first)
    for response in (called.get(timeout=WAIT_SECONDS), next(responses), once):
        assert [(one.key, one.value) for one in response.events] == [(b"p/a", b"1")]
    cancel()
    watch.Watch(watch_id, iterator=iter(()), etcd_client=client).cancel()
    assert repr(client.watcher) == "<Watcher with 0 watches>"


def test_another_watcher_reports_the_former_key_value(client):
    lease, called, watcher = client.lease(600), queue.SimpleQueue(), client.get_watcher()
    created, changed = (client.put("key", value, lease).header.revision for value in "12")
    watcher.add_callback("k", called.put, range_end="l", filters=["NOPUT"], prev_kv=True)
    client.put("kin", "left out")
    client.delete("key")
    (event,) = called.get(timeout=WAIT_SECONDS).events
    watcher.close()
    assert (event.prev_key, event.prev_value, event.prev_lease) == (b"key", b"2", lease.id)
    assert (event.prev_create_revision, event.prev_mod_revision) == (created, changed)


def test_an_event_is_made_of_a_message():
    event = events.new_event(kv_pb2.Event(type=kv_pb2.Event.DELETE, kv=kv_pb2.KeyValue(key=b"key")))
    assert (type(event), event.key) == (events.DeleteEvent, b"key")


def test_a_program_may_define_a_comparison(client):
    class LeaseOf(transactions.BaseCompare):
        def build_compare(self, compare):
            compare.target, compare.lease = etcdrpc.Compare.LEASE, self.value

    lease = client.lease(600)
    revision = client.put("key", "value", lease).header.revision
    unchanged = transactions.Mod("key") == revision
    assert unchanged.build_message().mod_revision == revision
    succeeded, [[(value, _)]] = client.transaction(
        [unchanged, LeaseOf("key") == lease.id], [etcd3.Transactions.get("key")]
    )
    assert (succeeded, value) == (True, b"value")
    succeeded, results = client.transaction([LeaseOf("key") == 0], [], [transactions.Get("missing")])
    assert (succeeded, results) == (False, [[]])


def test_a_subclass_may_move_the_keys_of_locks(client):
    class Moved(etcd3.Lock):
        lock_prefix = "/moved/"

    with Moved("name", ttl=60, etcd_client=client):
        assert [metadata.key for _, metadata in client.get_all()] == [b"/moved/name"]


def test_alarms_are_listed_and_disarmed_by_member(client):
    member_id = client.status().leader.id
    client.create_alarm(member_id)
    listed = [(one.alarm_type, one.member_id) for one in client.list_alarms()]
    assert len(client.disarm_alarm(member_id=member_id)) == 1
    assert listed == [(etcdrpc.NOSPACE, member_id)]
    assert list(client.list_alarms()) == []


def test_members_are_added_updated_and_removed(tmp_path):
    first, second = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    with (
        forming(tmp_path, [process.kvorum()] * 2, ["--strict-reconfig-check=false"]) as cluster,
        etcd3.client("127.0.0.1", cluster.wait_leader().client_port, timeout=WAIT_SECONDS) as client,
    ):
        added = client.add_member([first])
        client.update_member(added.id, [second])
        assert [list(one.peer_urls) for one in client.members if one.id == added.id] == [[second]]
        client.remove_member(added.id)
        assert len(client.clusterstub.MemberList(etcdrpc.MemberListRequest()).members) == 2


def test_the_error_of_a_stub(client):
    with pytest.raises(etcd3.RpcError) as raised:
        client.auth_stub.UserGet(etcdrpc.AuthUserGetRequest(name="missing"))
    error = raised.value
    assert error.debug_error_string() == "StatusCode.FAILED_PRECONDITION: etcdserver: user name not found"
    assert error.initial_metadata() == error.trailing_metadata() == ()


def test_the_status_internal_has_its_own_exception(client):
    def fail(*_, **__):
        raise exceptions.RpcError(13, "broken")

    client.kvstub.Put = fail  # a healthy member never answers with this status
    with pytest.raises(exceptions.InternalServerError, match="broken"):
        client.put("key", "value")


def test_an_endpoint_has_options_and_remembers_a_failure(client, member):
    client.put("key", "v" * 1000)
    options = [("grpc.max_receive_message_length", 500)]
    endpoint = etcd3.Endpoint("127.0.0.1", member.client_port, secure=False, time_retry=600, opts=options)
    with etcd3.MultiEndpointEtcd3Client([endpoint]) as limited, pytest.raises(etcd3.RpcError) as raised:
        limited.get("key")
    assert raised.value.code() == etcd3.StatusCode.RESOURCE_EXHAUSTED
    assert not endpoint.is_failed()
    endpoint.fail()
    assert endpoint.is_failed()
    with pytest.raises(ValueError, match="within the last 600 seconds"):
        endpoint.use()
