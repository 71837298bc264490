"""With authentication enabled, each change of users and roles takes effect exactly as in etcd 3.7.

The random programs are a short run of ``python -m tests.system.api.differential --surface simple``, and
of the surfaces ``jwt`` and ``certificate``.
"""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import h2.connection
import pytest
from google.protobuf.message import Message

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from tests.state.auth.users import Users
from tests.support import process
from tests.support.client import op_delete, op_put, op_range, refused_with
from tests.support.process import Member, Program
from tests.system.api.differential.members import Members
from tests.system.api.differential.programs import make
from tests.system.api.differential.programs.kv import RangeBothWays
from tests.system.api.differential.programs.lease import KeepAlive
from tests.system.api.differential.programs.users import (
    Become,
    Change,
    DropToken,
    ExpireToken,
    LogIn,
    Renew,
)
from tests.system.api.differential.programs.watch import CreateWatch
from tests.system.api.differential.runner import Pair, shrunk
from tests.system.api.differential.sessions import KINDS, MARKER_ROLE, ROOT
from tests.system.api.differential.steps import Call, Step

pytestmark = pytest.mark.long

OWN, OTHERS = 1, 2
"""Leases: one with a key that alice may write, and one with a key of root."""


def kv(request: Message) -> Call:
    return Call(f"etcdserverpb.KV/{type(request).__name__.removesuffix('Request')}", request)


def lease(request: Message) -> Call:
    return Call(f"etcdserverpb.Lease/{type(request).__name__.removesuffix('Request')}", request)


def txn(*success: pb.RequestOp, compared: bytes = b"a", failure: tuple[pb.RequestOp, ...] = ()) -> Call:
    compare = pb.Compare(key=compared, target="MOD", result="GREATER", mod_revision=0)
    return kv(pb.TxnRequest(compare=[compare], success=success, failure=failure))


def grant(kind: str, key: bytes, end: bytes = b"") -> Message:
    return pb.AuthRoleGrantPermissionRequest(name="r", perm=Permission(permType=kind, key=key, range_end=end))


GIVE_ROLE: Final = pb.AuthUserGrantRoleRequest(user="alice", role="r")
ROLE: Final = (
    pb.AuthRoleAddRequest(name="r"),
    *(grant("READWRITE", b"a", b"b"), grant("READ", b"readable"), grant("WRITE", b"writable")),
)
ALICE: Final = (
    pb.AuthUserAddRequest(name="alice", password="one"),
    pb.AuthUserGrantRoleRequest(user="alice", role=MARKER_ROLE),
)
OPENING: Final = (
    Change((*ROLE, *ALICE, GIVE_ROLE)),
    *(Become(ROOT), Renew(ROOT)),
    *(lease(pb.LeaseGrantRequest(ID=number, TTL=600 * 10**number)) for number in (OWN, OTHERS)),
    kv(pb.PutRequest(key=b"secret", lease=OTHERS)),
    *(Become("alice"), Renew("one")),
)

ALLOWED: Final = (
    kv(pb.PutRequest(key=b"a", value=b"1")),
    kv(pb.PutRequest(key=b"aa", lease=OWN, prev_kv=True)),
    kv(pb.RangeRequest(key=b"a")),
    RangeBothWays(pb.RangeRequest(key=b"a", range_end=b"b", serializable=True)),
    kv(pb.DeleteRangeRequest(key=b"ab", prev_kv=True)),
    txn(op_range(b"a")),
    txn(op_put(b"a", b"2"), failure=(op_range(b"a"),)),
    kv(pb.TxnRequest(compare=[pb.Compare(key=b"a", target="VALUE", value=b"2")], success=[op_delete(b"ab")])),
    lease(pb.LeaseTimeToLiveRequest(ID=OWN, keys=True)),
    KeepAlive((OWN,)),
    CreateWatch(0, pb.WatchCreateRequest(key=b"a")),
)
"""Calls that alice may make at first."""

DENIED: Final = (
    kv(pb.RangeRequest(key=b"writable")),
    kv(pb.PutRequest(key=b"readable")),
    kv(pb.PutRequest(key=b"writable", prev_kv=True)),
    kv(pb.PutRequest(key=b"a", lease=OTHERS)),
    kv(pb.DeleteRangeRequest(key=b"writable", prev_kv=True)),
    txn(op_range(b"a"), compared=b"writable"),
    txn(op_put(b"a", b""), compared=b"writable"),
    txn(op_range(b"a"), failure=(op_range(b"secret"),)),
    txn(op_put(b"a", b""), failure=(op_range(b"secret"),)),
    txn(pb.RequestOp(request_txn=pb.TxnRequest(success=[op_range(b"secret")]))),  # CVE-2026-33343
    txn(pb.RequestOp(request_put=pb.PutRequest(key=b"writable", prev_kv=True))),  # CVE-2026-44283
    txn(pb.RequestOp(request_put=pb.PutRequest(key=b"a", lease=OTHERS))),  # the same
    lease(pb.LeaseTimeToLiveRequest(ID=OTHERS, keys=True)),  # CVE-2023-32082
    lease(pb.LeaseRevokeRequest(ID=OTHERS)),
    lease(pb.LeaseLeasesRequest()),  # CVE-2026-33413
)
"""Unary calls that she may not make, each for one reason."""
DENIED_STREAMS: Final = (
    KeepAlive((OTHERS,)),  # CVE-2026-33413
    CreateWatch(1, pb.WatchCreateRequest(key=b"readable", range_end=b"\0")),  # GHSA-xg4h-6gfc-h4m8
)

DELETE_ALICE: Final = pb.AuthUserDeleteRequest(name="alice")
REVOKE: Final = pb.AuthRoleRevokePermissionRequest(role="r", key=b"a", range_end=b"b")
CHANGES: Final = (
    ([REVOKE], [grant("READWRITE", b"a", b"b")]),
    ([grant("READ", b"a", b"b")], [grant("READWRITE", b"a", b"b")]),
    ([pb.AuthUserRevokeRoleRequest(name="alice", role="r")], [GIVE_ROLE]),
    ([pb.AuthRoleDeleteRequest(role="r"), *ROLE], [GIVE_ROLE]),
    ([pb.AuthUserChangePasswordRequest(name="alice", password="one")], []),
    ([DELETE_ALICE, *ALICE], [GIVE_ROLE]),
    ([pb.AuthDisableRequest(), REVOKE, pb.AuthEnableRequest()], [grant("READWRITE", b"a", b"b")]),
)
"""Changes that take something from alice, each with those that give it back."""


@pytest.fixture(scope="module", params=KINDS)
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def pair(kind: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    folder = tmp_path_factory.mktemp(kind)
    with closing(Members(folder, kind=kind)) as members, closing(Pair(members)) as both:
        yield both


def outcomes_of(pair: Pair, *steps: Step) -> dict[str, int]:
    """Run steps as alice, expect equal responses, and count the outcomes of the unary calls."""
    pair.outcomes.clear()
    assert pair.run([*OPENING, *steps]) is None
    return dict(pair.outcomes)


def test_a_user_gets_only_what_her_role_permits(pair: Pair) -> None:
    outcomes = outcomes_of(pair, *ALLOWED, *DENIED, *DENIED_STREAMS)
    assert outcomes.keys() == {"OK", errors.ERR_PERMISSION_DENIED().message}
    assert outcomes[errors.ERR_PERMISSION_DENIED().message] == len(DENIED)


def test_a_change_applies_to_the_next_call_with_the_same_headers(pair: Pair) -> None:
    steps: list[Step] = []
    for change, undo in CHANGES:
        steps += [*ALLOWED, Change(change), *ALLOWED, Renew("one"), *ALLOWED, Change(undo), Renew("one")]
    assert outcomes_of(pair, *steps)[errors.ERR_PERMISSION_DENIED().message] > 30


def test_users_who_share_a_connection_do_not_share_permissions(pair: Pair) -> None:
    as_root = (Become(ROOT), *DENIED[:3], LogIn(ROOT), *DENIED[:3], DropToken())
    outcomes = outcomes_of(pair, *as_root, Become("alice"), *DENIED[:3], Become(""), *ALLOWED)
    assert outcomes[errors.ERR_PERMISSION_DENIED().message] >= 3


@pytest.mark.parametrize("kind", ["jwt"], indirect=True)
def test_a_jwt_in_constant_use_expires(pair: Pair) -> None:
    assert outcomes_of(pair, ExpireToken(), *ALLOWED)[errors.ERR_INVALID_AUTH_TOKEN().message] == 9


def test_leases_without_keys_need_no_current_permissions(pair: Pair) -> None:
    """A JWT from before a change still keeps such a lease alive. With a key on it, the token is too old."""
    calls = (KeepAlive((OWN, OTHERS)), lease(pb.LeaseTimeToLiveRequest(ID=OWN, keys=True)))
    assert outcomes_of(pair, Change([grant("READ", b"z")]), *calls).keys() == {"OK"}


def test_programs_get_the_same_answers(pair: Pair, kind: str) -> None:
    for seed in range(2):
        steps = make(kind, KINDS.index(kind) * 2 + seed, 40)
        difference = pair.run(steps)
        if difference is not None:
            pytest.fail(pair.run(shrunk(pair, steps)) or f"only after what ran before: {difference}")


@pytest.mark.slow
@pytest.mark.parametrize("program", [process.etcd37, process.kvorum])
def test_a_simple_token_expires_only_if_it_is_not_used(
    program: Callable[[], Program], tmp_path: Path
) -> None:
    """etcd's clock cannot skip, and a look at the token would extend it. So this test has to sleep."""
    ttl = 5
    with Member(program(), tmp_path / "d", flags=("--bcrypt-cost=4", f"--auth-token-ttl={ttl}")) as member:
        users = Users(member.endpoint)
        users.role("a", ("READ", b"a", b""))
        users.add("root", "root")
        users.add("alice", "a")
        users.enable()
        busy, idle = users.log_in("alice", "alice"), users.log_in("alice", "alice")
        idle.range(b"a")
        for _ in range(10 * (ttl + 3)):
            busy.range(b"a")
            time.sleep(0.1)
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            idle.range(b"a")
        users.close()


@pytest.mark.parametrize("timeouts", [[], ["10S", "9S"]])
def test_an_equal_header_block_can_carry_another_token(
    start_member: Callable[..., Member], timeouts: list[str]
) -> None:
    """Go's client puts its token into the HPACK table, so the bytes of a block do not identify a user."""
    member = start_member(process.kvorum(), flags=("--bcrypt-cost=4",))
    users = Users(member.endpoint)
    users.add("root", "root")
    users.add("alice")
    users.enable()
    tokens = {name: users.token_of(name) for name in ("root", "alice")}
    body = pb.RangeRequest(key=b"secret").SerializeToString()
    connection = h2.connection.H2Connection()
    connection.initiate_connection()
    with socket.create_connection(("127.0.0.1", member.client_port), timeout=20) as wire:

        def get(name: str, timeout: str | None) -> tuple[bytes, bytes]:
            """Return the header block of a call, and its status."""
            wire.sendall(connection.data_to_send())
            stream = connection.get_next_available_stream_id()
            fields = [(":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb.KV/Range")]
            fields += [
                (":authority", "member"),
                ("content-type", "application/grpc"),
                ("token", tokens[name]),
            ]
            connection.send_headers(stream, fields + ([("grpc-timeout", timeout)] if timeout else []))
            frame = connection.data_to_send()
            connection.send_data(stream, b"\0" + len(body).to_bytes(4, "big") + body, end_stream=True)
            wire.sendall(frame + connection.data_to_send())
            while received := wire.recv(65536):
                for event in connection.receive_data(received):
                    if status := dict(getattr(event, "headers", ())).get(b"grpc-status"):
                        return frame[9:], status
            raise AssertionError("the member has closed the connection")

        blocks = []
        for name, expected in (("root", b"0"), ("alice", b"7"), ("root", b"0")):
            calls = [get(name, timeout) for timeout in (timeouts or [None]) * 3]
            assert {status for _, status in calls} == {expected}
            blocks.append(calls[-1][0])
            connection.encoder.header_table_size = 0  # so that the next token gets the same index
            connection.encoder.header_table_size = 4096
        assert blocks[0] == blocks[1] == blocks[2]
    users.close()
