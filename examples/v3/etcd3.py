"""A small client of the v3 API. It sends the messages in the ``kvorum`` package as JSON over HTTP.

It shows each request that a recipe needs. A program of your own can use ``kvorum.client``.
"""

import argparse
import contextlib
import http.client
import json
import threading
import time

from google.protobuf import json_format

from kvorum.proto import kv_pb2, v3election_pb2, v3lock_pb2
from kvorum.proto import rpc_pb2 as pb


class CallError(Exception):
    """The member has refused a call, or cannot be reached."""


class CompactedError(Exception):
    """The history from this revision on is compacted."""


class Etcd:
    """A client of one member. Keys and values are text."""

    def __init__(self, endpoint):
        self.endpoint = endpoint

    def stream(self, path, request, response, timeout=None):
        """Yield the answers to a request. Each one is a line. Raises CallError."""
        body = json_format.MessageToJson(request, preserving_proto_field_name=True)
        try:
            with contextlib.closing(http.client.HTTPConnection(self.endpoint, timeout=timeout)) as connection:
                connection.request("POST", f"/v3/{path}", body)
                lines = connection.getresponse()
                for answer in map(json.loads, lines):
                    if lines.status != 200 or "error" in answer:
                        raise CallError(answer)
                    fields = answer.get("result", answer)
                    yield json_format.ParseDict(fields, response(), ignore_unknown_fields=True)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise CallError(error) from error
        raise CallError("the member has ended the call")

    def call(self, path, request, response, timeout=10):
        return next(self.stream(path, request, response, timeout))

    def put(self, key, value, lease=0):
        request = pb.PutRequest(key=key.encode(), value=value.encode(), lease=lease)
        return self.call("kv/put", request, pb.PutResponse).header.revision

    def get(self, key):
        answer = self.call("kv/range", pb.RangeRequest(key=key.encode()), pb.RangeResponse)
        return next(iter(answer.kvs), None)

    def list(self, prefix):
        """Return all keys with a prefix, oldest first, and the revision at which to start a watch."""
        request = pb.RangeRequest(
            key=prefix.encode(), range_end=end_of(prefix), sort_target="CREATE", sort_order="ASCEND"
        )
        answer = self.call("kv/range", request, pb.RangeResponse)
        return list(answer.kvs), answer.header.revision + 1

    def delete(self, key):
        request = pb.DeleteRangeRequest(key=key.encode())
        self.call("kv/deleterange", request, pb.DeleteRangeResponse)

    def txn(self, compare, *operations):
        """Do the operations if the comparison holds. Return whether it did, and the revision."""
        request = pb.TxnRequest(compare=[compare], success=operations)
        answer = self.call("kv/txn", request, pb.TxnResponse)
        return answer.succeeded, answer.header.revision

    def create(self, key, value, lease):
        """Put a key if it does not exist. Return whether it was created, and the revision."""
        missing = pb.Compare(key=key.encode(), target="CREATE", result="EQUAL", create_revision=0)
        put = pb.PutRequest(key=key.encode(), value=value.encode(), lease=lease)
        return self.txn(missing, pb.RequestOp(request_put=put))

    def lease(self, ttl):
        """Return a lease of ``ttl`` seconds that a thread renews while this process lives."""
        asked_at = time.monotonic()
        answer = self.call("lease/grant", pb.LeaseGrantRequest(TTL=ttl), pb.LeaseGrantResponse)
        return Lease(self, answer.ID, ttl, asked_at)

    def watch(self, prefix, revision):
        """Yield all events of keys with a prefix, from a revision on. Raises CompactedError."""
        while True:
            create = pb.WatchCreateRequest(
                key=prefix.encode(), range_end=end_of(prefix), start_revision=revision
            )
            try:
                for response in self.stream(
                    "watch", pb.WatchRequest(create_request=create), pb.WatchResponse
                ):
                    if response.compact_revision:
                        raise CompactedError(response.compact_revision)
                    for event in response.events:
                        yield event
                        revision = event.kv.mod_revision + 1
            except CallError:
                time.sleep(0.1)  # the member is away; continue from the last revision


class Lease:
    """A lease. Its keys live as long as it does. ``lost`` is set when it may have expired.

    The TTL counts from before each request, by this process's clock. After a pause of the process,
    ``is_lost`` is correct at once. ``lost`` is set a moment later.
    """

    def __init__(self, etcd, lease_id, ttl, asked_at):
        self.etcd, self.id, self.ttl = etcd, lease_id, ttl
        self.lost = threading.Event()
        self._good_until = asked_at + ttl
        self._stop = threading.Event()
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self):
        while not self._stop.wait(self.ttl / 4):
            now = time.monotonic()
            with contextlib.suppress(CallError):
                self._good_until = now + self._renew()
            if self.is_lost():
                self.lost.set()
                return

    def is_lost(self):
        """Return whether the lease may have expired."""
        return time.monotonic() >= self._good_until

    def _renew(self):
        request = pb.LeaseKeepAliveRequest(ID=self.id)
        return self.etcd.call("lease/keepalive", request, pb.LeaseKeepAliveResponse, self.ttl).TTL

    def end(self):
        """Revoke the lease, which deletes its keys."""
        self._stop.set()
        request = pb.LeaseRevokeRequest(ID=self.id)
        with contextlib.suppress(CallError):
            self.etcd.call("lease/revoke", request, pb.LeaseRevokeResponse)


def is_delete(event):
    return event.type == kv_pb2.Event.DELETE


def name_of(kv):
    return kv.key.decode().rpartition("/")[2]


def end_of(prefix):
    """Return the end of the range of all keys with a prefix."""
    return prefix[:-1].encode() + bytes([prefix.encode()[-1] + 1])


def lock(etcd, name, lease):
    """Wait for a lock of the Lock service. Return the key that holds it."""
    request = v3lock_pb2.LockRequest(name=name.encode(), lease=lease.id)
    return etcd.call("lock/lock", request, v3lock_pb2.LockResponse, timeout=None).key.decode()


def campaign(etcd, name, value, lease):
    """Wait until the Election service elects this candidate. The revision is its term."""
    request = v3election_pb2.CampaignRequest(name=name.encode(), value=value.encode(), lease=lease.id)
    answer = etcd.call("election/campaign", request, v3election_pb2.CampaignResponse, timeout=None)
    return answer.leader.rev


def leaders(etcd, name):
    """Yield the current leader, then each new one."""
    request = v3election_pb2.LeaderRequest(name=name.encode())
    while True:
        try:
            for answer in etcd.stream("election/observe", request, v3election_pb2.LeaderResponse):
                yield answer.kv
        except CallError:
            time.sleep(0.1)  # the member is away


def say(*words):
    print(*words, flush=True)


def run(description, roles):
    """Run the role that the command line names: ``<endpoint> <role> [argument...]``."""
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("endpoint", help="host:port of a member")
    parser.add_argument("role", choices=roles)
    parser.add_argument("arguments", nargs="*")
    given = parser.parse_args()
    with contextlib.suppress(KeyboardInterrupt):
        roles[given.role](Etcd(given.endpoint), *given.arguments)
