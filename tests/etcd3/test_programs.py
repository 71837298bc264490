"""Ways to use python-etcd3 beyond its documented interface, as public programs do."""

import subprocess
import sys
from ipaddress import ip_address

import pytest

from kvorum import etcd3
from kvorum.etcd3.client import _handle_errors
from tests.support.process import free_port

LIBRARY = """
import sys
import kvorum.etcd3

sys.modules["etcd3"] = sys
try:
    kvorum.etcd3.install_as_etcd3()
except RuntimeError:
    del sys.modules["etcd3"]
else:
    sys.exit("another etcd3 was replaced")
kvorum.etcd3.install_as_etcd3()
kvorum.etcd3.install_as_etcd3()

from unittest import mock
import etcd3.client, etcd3.exceptions, etcd3.etcdrpc.kv_pb2
from etcd3.events import PutEvent

assert PutEvent is kvorum.etcd3.events.PutEvent
try:
    etcd3.client("127.0.0.1", sys.argv[1]).get("a")
except etcd3.exceptions.ConnectionFailedError:
    print("caught")
with mock.patch("etcd3.client") as patched:
    assert kvorum.etcd3.client is patched
"""


class Extended(etcd3.Etcd3Client):
    @_handle_errors
    def pop_prefix(self, prefix):
        end = etcd3.utils.increment_last_byte(etcd3.utils.to_bytes(prefix))
        request = self._build_delete_request(prefix, range_end=end, prev_kv=True)
        return self.kvstub.DeleteRange(
            request, self.timeout, credentials=self.call_credentials, metadata=self.metadata
        )

    @_handle_errors
    def first_keys(self, limit):
        for kv in self.kvstub.Range(self._build_get_range_request("\0", "\0", limit), self.timeout).kvs:
            yield kv.key


@pytest.mark.long
def test_a_library_that_imports_etcd3_gets_the_same_classes():
    command = [sys.executable, "-c", LIBRARY, str(free_port())]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stderr, done.stdout) == ("", "caught\n")


def test_a_subclass_builds_requests_and_calls_the_stubs(client, member):
    client.kvstub.Put(client._build_put_request("a/1", "one"))
    client.put("a/2", "two")
    with Extended("127.0.0.1", member.client_port) as extended:
        assert extended._url == f"127.0.0.1:{member.client_port}"
        assert [*extended.first_keys(1)] == [b"a/1"]
        assert [kv.value for kv in extended.pop_prefix("a/").prev_kvs] == [b"one", b"two"]


class Tenant(etcd3.Etcd3Client):
    def _build_get_range_request(self, key, range_end=None, **options):
        return super()._build_get_range_request(f"tenant/{key}", range_end, **options)

    def _build_put_request(self, key, value, lease=None, prev_kv=False):
        return super()._build_put_request(f"tenant/{key}", value, lease, prev_kv)

    def _build_delete_request(self, key, range_end=None, prev_kv=False):
        return super()._build_delete_request(f"tenant/{key}", range_end, prev_kv)


def test_the_client_uses_the_requests_that_a_subclass_builds(client, member):
    client.put("a", "another's")
    with Tenant("127.0.0.1", member.client_port) as tenant:
        tenant.put("a", "own")
        assert tenant.get("a")[0] == b"own"
        assert tenant.delete("a")
        ops = tenant.transactions
        _, results = tenant.transaction(
            [], [ops.txn([], [ops.put("b", "own")]), ops.delete("a"), ops.get("b")]
        )
        assert results[2][0][0] == b"own"
    assert [(found.key, value) for value, found in client.get_all()] == [
        (b"a", b"another's"),
        (b"tenant/b", b"own"),
    ]


def test_added_methods_raise_the_exceptions_of_the_others():
    with Extended("127.0.0.1", free_port()) as extended:
        with pytest.raises(etcd3.exceptions.ConnectionFailedError):
            extended.pop_prefix("a/")
        with pytest.raises(etcd3.exceptions.ConnectionFailedError):
            next(extended.first_keys(1))


def test_an_operation_shows_its_fields_but_not_its_value():
    put = etcd3.transactions.Put("a", "secret", lease=7)
    assert repr(put) == "Put(key='a', lease=7, prev_kv=False)"


def test_host_may_be_none_or_an_ip_address(member):
    for host in (None, ip_address("127.0.0.1"), [ip_address("127.0.0.1")]):
        with etcd3.client(host=host, port=member.client_port) as client:
            assert client.status().version
    assert etcd3.Endpoint(ip_address("::1"), 1234, secure=False).netloc == "[::1]:1234"
