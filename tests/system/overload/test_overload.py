"""Too much work only makes requests slow: it costs no leader, no lease and no liveness probe."""

import resource
import time
from contextlib import ExitStack
from functools import partial

import pytest

from kvorum.proto import rpc_pb2 as pb
from tests.support import overload, peers, process
from tests.support.clients.streams import KeepAliveCall
from tests.support.cluster import forming

pytestmark = pytest.mark.slow

SECONDS = 1.5 * overload.TTL_SECONDS
PROBE_SECONDS = 5
"""The Helm chart's probes allow this much."""


def log_in(client):
    """Enable authentication, and return a token."""

    def call(method, request):
        return client.call(f"etcdserverpb.Auth/{method}", request, pb.AuthenticateResponse)

    call("UserAdd", pb.AuthUserAddRequest(name=overload.USER, password=overload.USER))
    call("UserGrantRole", pb.AuthUserGrantRoleRequest(user=overload.USER, role="root"))
    call("AuthEnable", pb.AuthEnableRequest())
    return call("Authenticate", pb.AuthenticateRequest(name=overload.USER, password=overload.USER)).token


@pytest.mark.parametrize("load", overload.LOADS)
@pytest.mark.parametrize("target", ["leader", "follower"])
@pytest.mark.parametrize("size", [3, 5])
def test_an_overloaded_member_keeps_its_leader_its_leases_and_its_probes(tmp_path, size, target, load):
    peers.program("h2load")
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 8192:
        peers.leave_out("too few open files")
    with forming(tmp_path, [process.kvorum()] * size) as cluster, ExitStack() as stack:
        leader, followers = cluster.wait_leader(), cluster.followers()
        loaded, client = leader if target == "leader" else followers[0], cluster.client(leader)
        overload.write_keys(client)
        term = client.status().raftTerm
        leases = [client.grant(overload.TTL_SECONDS).ID for _ in range(4)]
        token = log_in(client) if load == "logins" else ""
        metadata = [("token", token)] if token else []
        calls = {"renewal with JSON": partial(overload.renew_with_json, loaded, leases.pop(), token)}
        for member, lease_id in zip([leader, *followers[:2]], leases, strict=True):
            stream = stack.enter_context(KeepAliveCall(cluster.client(member), metadata=metadata))
            calls[f"renewal at {member.name}"] = overload.renewer(stream, lease_id)
        status = "etcdserverpb.Maintenance/Status", pb.StatusRequest(), pb.StatusResponse, metadata
        calls |= {"status": partial(cluster.client(loaded).call, *status), **overload.probes(loaded)}
        with overload.repeating(calls) as timed, overload.flooding(loaded, overload.LOADS[load], tmp_path):
            time.sleep(SECONDS)
        assert not timed.errors
        assert {name: max(all_) for name, all_ in timed.seconds.items() if max(all_) > PROBE_SECONDS} == {}
        assert {cluster.client(member).call(*status).raftTerm for member in cluster.members} == {term}
