"""Keys, transactions, leases, stubs and maintenance have python-etcd3's results and errors."""

import io
import pickle
import queue

import grpc
import pytest

from kvorum import etcd3
from kvorum.etcd3 import etcdrpc, exceptions


def keys(pairs):
    return [metadata.key for _, metadata in pairs]


def test_put_get_and_delete(client):
    assert client.get("a") == (None, None)
    first = client.put("a", "é").header.revision
    assert client.put(b"a", b"2", prev_kv=True).prev_kv.value == "é".encode()
    value, metadata = client.get("a")
    assert (value, metadata.key, metadata.version, metadata.lease_id) == (b"2", b"a", 2, 0)
    assert (metadata.create_revision, metadata.response_header.revision) == (first, first + 1)
    assert client.get("a", revision=first)[0] == "é".encode()
    assert client.get("a", max_mod_revision=first) == (None, None)
    assert client.get_response("a", True).count == 1
    assert (client.put_if_not_exists("a", "3"), client.put_if_not_exists("b", "3")) == (False, True)
    assert (client.replace("a", "1", "4"), client.replace("a", "2", "4")) == (False, True)
    assert client.delete("a", prev_kv=True, return_response=True).prev_kvs[0].value == b"4"
    assert (client.delete("a"), client.delete("b")) == (False, True)


def test_each_option_of_a_range_applies(client):
    revisions = [client.put(key, value).header.revision for key, value in ("b3", "a1", "c2")]
    client.put("b", "3")
    assert keys(client.get_all(sort_order="descend")) == [b"c", b"b", b"a"]
    assert keys(client.get_range("a", "z", sort_order="ascend", sort_target="value")) == [b"a", b"c", b"b"]
    assert keys(client.get_range("a", "c", limit=1)) == [b"a"]
    assert keys(client.get_range("a", "z", min_create_revision=revisions[1])) == [b"a", b"c"]
    assert keys(client.get_range("a", "z", max_create_revision=revisions[0])) == [b"b"]
    assert [value for value, _ in client.get_prefix("a", keys_only=True)] == [b""]
    assert not client.get_prefix_response("a", count_only=True, limit=None).kvs
    with pytest.raises(TypeError, match="limt"):
        client.get_prefix("a", limt=1)
    with pytest.raises(ValueError, match="sort_order"):
        client.get_prefix("a", sort_order="up")


def test_a_prefix_never_deletes_other_keys(client):
    for key in (b"a\xff1", b"b", b"\xff\xff"):
        client.put(key, "")
    with pytest.raises(ValueError, match="to delete every key"):
        client.delete_prefix("")
    assert client.delete_prefix(b"a\xff").deleted == 1
    assert keys(client.get_prefix(b"\xff")) == [b"\xff\xff"]
    assert keys(client.get_all()) == [b"b", b"\xff\xff"]


def test_a_transaction_returns_lists_for_gets_and_messages_for_the_rest(client):
    do = client.transactions
    client.put("a", "1")
    nested = do.txn([do.version("a", "z") > 0], [do.put("c", "3")], [])
    succeeded, (put, found, missing, inner, deleted) = client.transaction(
        compare=[do.value("a") == "1", do.create("b") == "0", do.mod("a") != 0, do.version("a") < 2],
        success=[do.put("b", "2"), do.get("a", "z"), do.get("x"), nested, do.delete("a", prev_kv=True)],
        failure=[],
    )
    assert succeeded is True
    assert put.response_put.header.revision == client.get("b")[1].mod_revision
    assert (keys(found), missing, inner.response_txn.succeeded) == ([b"a", b"b"], [], True)
    assert deleted.response_delete_range.prev_kvs[0].value == b"1"
    assert client.transaction([do.value("a") == "1"], [do.put("d", "")]) == (False, [])
    with pytest.raises(ValueError, match="not compared"):
        client.transaction([do.value("a")])
    with pytest.raises(TypeError, match="an operation is"):
        client.transaction([], ["put"])


def test_leases(client):
    lease = client.lease(600)
    client.put("a", "", lease=lease)
    client.put("b", "", lease=lease.id)
    assert (sorted(lease.keys), lease.granted_ttl) == ([b"a", b"b"], 600)
    assert [response.TTL for response in lease.refresh()] == [600]
    with pytest.raises(exceptions.PreconditionFailedError):
        client.lease(600, lease_id=lease.id)
    with pytest.raises(TypeError):
        client.put("c", "", lease=client.lease)
    lease.revoke()
    assert (lease.remaining_ttl, lease.refresh()[0].TTL, keys(client.get_all())) == (-1, 0, [])


def test_other_errors_are_those_of_grpcio_for_a_program_that_imports_it(client):
    with pytest.raises(grpc.RpcError) as raised:
        client.put("a", "", lease=5)
    for error in (raised.value, pickle.loads(pickle.dumps(raised.value))):
        assert isinstance(error, etcd3.RpcError)
        assert not isinstance(error, etcd3.Etcd3Exception)
        assert error.code() is grpc.StatusCode.NOT_FOUND
        assert error.code() in {etcd3.StatusCode.NOT_FOUND}
        assert error.details() == "etcdserver: requested lease not found"


def test_stubs_work_on_the_channel_of_the_client(client):
    request = etcdrpc.PutRequest(key=b"a", value=b"1")
    client.kvstub.Put(request, client.timeout, credentials=client.call_credentials, metadata=client.metadata)
    generated = client.channel.unary_unary(
        "/etcdserverpb.KV/Range",
        request_serializer=etcdrpc.RangeRequest.SerializeToString,
        response_deserializer=etcdrpc.RangeResponse.FromString,
        _registered_method=True,
    )
    assert generated(etcdrpc.RangeRequest(key=b"a")).kvs[0].value == b"1"

    requests = queue.SimpleQueue()
    responses = etcdrpc.WatchStub(client.channel).Watch(iter(requests.get, None))
    requests.put(etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=b"a")))
    assert next(responses).created
    client.delete("a")
    assert next(responses).events[0].type == etcdrpc.kv_pb2.Event.DELETE
    responses.cancel()
    requests.put(None)
    with pytest.raises(grpc.RpcError, match="CANCELLED"):
        next(responses)


@pytest.mark.long
def test_members_alarms_and_backups(client, member):
    (only,) = client.members
    assert (only.name, only.client_urls, client.status().leader.id) == ("default", [member.url], only.id)
    only.update([member.peer_url])
    assert [(one.alarm_type, one.member_id) for one in client.create_alarm(only.id)] == [
        (etcdrpc.NOSPACE, only.id)
    ]
    assert len([*only.active_alarms]) == 1
    assert [one.member_id for one in client.disarm_alarm()] == [only.id]
    client.put("a", "in the backup")
    client.defragment()
    client.snapshot(backup := io.BytesIO())
    assert b"in the backup" in backup.getvalue()
    assert isinstance(client.hash(), int)


def test_limits_of_grpc_options_apply(client, member):
    client.put("a", "x" * 2000)
    options = [("grpc.max_receive_message_length", 1000), ("grpc.max_send_message_length", 1000)]
    with etcd3.client(member.endpoint, grpc_options=options) as limited:
        for call in (lambda: limited.get("a"), lambda: limited.put("b", "x" * 2000)):
            with pytest.raises(etcd3.RpcError, match="larger than max"):
                call()
    with pytest.raises(ValueError, match="closed channel"):
        limited.get("a")
