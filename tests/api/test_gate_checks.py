"""The checks of the gate for calls that race with the log, or with a change of the users."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from kvorum import errors
from kvorum.api.gate import (
    OPEN,
    ROOT,
    SCRUB,
    USER,
    Gate,
    TokenNotAppliedError,
    needs_right_data,
    token_of,
)
from kvorum.features.gateway.direct import DirectConnection
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.net.http2.requests import NO_CONTENT_LENGTH, Request
from kvorum.runtime.scheduler import Lane
from kvorum.state.auth.identity import ANONYMOUS, Identity
from kvorum.telemetry.logging import Logger
from tests.state.auth.users import Users
from tests.support.inside import running_inside


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    """The user ann may write a and read b. The keys a, b and c have the leases 1, 2 and 3."""
    folder = tmp_path_factory.mktemp("checks") / "d"
    with running_inside(folder, ["--bcrypt-cost=4"]) as inside, closing(Users(inside.endpoint)) as users:
        for lease, key in enumerate((b"a", b"b", b"c"), 1):
            users.anonymous.grant(3600, lease)
            users.anonymous.put(key, b"v", lease=lease)
        users.role("some", ("READWRITE", b"a", b""), ("READ", b"b", b""))
        users.add("ann", "some")
        users.add("root", "root")
        users.enable()
        yield inside, {name: users.token_of(name) for name in ("ann", "root")}


class GateOnLoop:
    """A gate whose methods run on the member's loop, because another thread would race with its commits."""

    def __init__(self, inside, **options):
        node, self._inside = inside.node, inside
        self._gate = Gate(
            node.auth, node.position, node.cluster, node.lessor, inside.loop, Logger([]), **options
        )
        self.users = self._gate.users

    def __getattr__(self, name):
        method = getattr(self._gate, name)
        return lambda *arguments, **options: self._inside.call(lambda: method(*arguments, **options))


@pytest.fixture
def gate(member):
    return GateOnLoop(member[0])


@pytest.fixture
def call(member):
    """Return a function that makes a call with a user's token, another token, or no token."""
    inside, tokens = member
    connection = inside.call(lambda: DirectConnection(inside.member._ports.grpc, lambda _: None))

    def make(name="", *, is_stream=False):
        fields = [("authorization", "Bearer " + tokens.get(name, name))] if name else []
        request = Request("POST", "http", "/", None, fields, NO_CONTENT_LENGTH)
        if is_stream:
            request.plan = inside.call(lambda: inside.member._ports.grpc.methods.plan(request))
            return StreamCall(1, request, 0, connection, Lane("requests", float, float))
        return UnaryCall(1, request, 0, connection)

    return make


def test_a_call_waits_once_for_the_entry_of_its_token(member, gate, call):
    inside, _ = member
    early, known = call("letters.1000"), call("letters.1")
    with pytest.raises(TokenNotAppliedError) as raised:
        gate.check(USER, early)
    assert raised.value.index == 1001
    with pytest.raises(errors.ERR_INVALID_AUTH_TOKEN):
        gate.check(USER, early, final=True)
    for refused in (known, call(f"letters.{inside.node.position.applied_index - 1}")):
        with pytest.raises(errors.ERR_INVALID_AUTH_TOKEN):
            gate.check(USER, refused)
    gate.check(OPEN, early)


def test_a_call_from_before_authentication_was_enabled_is_refused(gate, call):
    for name, *arguments in (["log_identity"], ["check_renewal", []], ["check_lease_keys", []]):
        with pytest.raises(errors.ERR_USER_EMPTY):
            getattr(gate, name)(call(is_stream=name == "check_renewal"), *arguments)


def test_a_user_from_before_a_change_of_the_users_is_refused(gate):
    gate.check_current(ANONYMOUS)
    gate.check_current(Identity("ann", gate.users.revision))
    with pytest.raises(errors.ERR_AUTH_OLD_REVISION):
        gate.check_current(Identity("ann", gate.users.revision - 1))


def test_a_user_reaches_only_permitted_keys_and_their_leases(gate, call):
    ann, root, leases = call("ann"), call("root"), [1, 1, 2, 1]
    assert gate.check_renewal(call("root", is_stream=True), leases) is None
    assert isinstance(gate.check_renewal(call("ann", is_stream=True), leases), errors.ERR_PERMISSION_DENIED)
    assert leases == [1, 1]
    gate.check_lease_keys(ann, [1, 2])
    gate.check_range(ann, b"b", b"")
    gate.check(ROOT, root)
    for check, *arguments in (
        [gate.check_root],
        [gate.check_range, b"b", b"d"],
        [gate.check_lease_keys, [1, 3]],
    ):
        check(root, *arguments)
        with pytest.raises(errors.ERR_PERMISSION_DENIED):
            check(ann, *arguments)


def test_reports_name_only_a_proven_user(gate, call):
    assert [gate.name_of(call(name)) for name in ("ann", "letters.1", "")] == ["ann", "", ""]


def test_the_field_token_counts_before_the_first_authorization():
    fields = [("other", "a"), ("authorization", "b"), ("authorization", "c"), ("token", "d")]
    assert [token_of(fields[:count]) for count in (1, 3, 4)] == [None, "b", "d"]


@pytest.mark.parametrize(
    ("path", "with_wrong_keys", "with_wrong_users"),
    [
        ("/etcdserverpb.KV/Range", True, True),
        ("/etcdserverpb.Auth/UserAdd", True, True),
        ("/etcdserverpb.Cluster/MemberAdd", True, True),
        ("/etcdserverpb.Auth/Authenticate", False, True),
        ("/etcdserverpb.Maintenance/Alarm", False, True),
        ("/etcdserverpb.Cluster/MemberList", False, False),
        (SCRUB, False, False),
    ],
)
def test_which_methods_a_member_with_wrong_data_refuses(path, with_wrong_keys, with_wrong_users):
    assert needs_right_data(path, may_authenticate=True) is with_wrong_keys
    assert needs_right_data(path, may_authenticate=False) is with_wrong_users


def test_a_certificate_names_the_user_only_with_its_flag_and_without_a_gateway(member, gate):
    trusting = GateOnLoop(member[0], by_certificate=True)
    named, nameless = (SimpleNamespace(extra_info=info.get) for info in ({"common_name": "ann"}, {}))
    assert trusting.identify([("other", "")], named, "") == Identity("ann", gate.users.revision)
    assert trusting.identify([("grpcgateway-accept", "")], named, "") is ANONYMOUS
    assert trusting.identify([], nameless, "") is gate.identify([], named, "") is ANONYMOUS
