"""A KV call keeps the user from its first check, but only while nothing can have revoked the token."""

from contextlib import closing, nullcontext

import pytest

from kvorum import errors
from kvorum.api.gate import KEYS, Gate
from kvorum.api.v3.kv_requests import RANGE, KvRequests
from kvorum.features.gateway.direct import DirectConnection
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2.requests import NO_CONTENT_LENGTH, Request
from kvorum.proto.rpc_pb2 import RangeRequest
from kvorum.telemetry.logging import Logger
from tests.state.auth.users import Users
from tests.support.inside import running_inside


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    folder = tmp_path_factory.mktemp("once") / "d"
    with running_inside(folder, ["--bcrypt-cost=4"]) as inside, closing(Users(inside.endpoint)) as users:
        users.add("root", "root")
        users.enable()
        yield inside, users


@pytest.mark.parametrize("between", ["nothing", "new password", "slow client", "another check"])
def test_a_token_is_looked_up_again_only_for_a_reason(member, between):
    inside, users = member
    root, node = users.log_in("root", "root"), inside.node
    gate = Gate(node.auth, node.position, node.cluster, node.lessor, inside.loop, Logger([]))
    request = Request("POST", "http", RANGE, None, list(root.metadata), NO_CONTENT_LENGTH)
    connection = inside.call(lambda: DirectConnection(inside.member._ports.grpc, lambda _: None))
    call = UnaryCall(1, request, 0, connection)
    read = KvRequests.range(call, RangeRequest(key=b"k").SerializeToString())
    inside.call(lambda: gate.check(KEYS, call))
    if between == "new password":
        root.auth("UserChangePassword", name="root", password="root")
    else:
        inside.call(node.auth.tokens.invalidate_all)  # so a second lookup fails
    if between == "slow client":
        call.when_writable(lambda: None, 0)
    elif between == "another check":
        inside.call(lambda: gate.check_request(call, read))
    with nullcontext() if between == "nothing" else pytest.raises(errors.ERR_INVALID_AUTH_TOKEN):
        inside.call(lambda: gate.check_request(call, read))
