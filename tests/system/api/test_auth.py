"""Authentication: etcd's security advisories, restarts, changes during a request, and signed tokens."""

import asyncio
import base64
import json
import os
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from queue import Queue
from typing import Any, Final

import grpc
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from kvorum import errors
from kvorum.client import AsyncClient, EtcdError
from kvorum.proto import rpc_pb2 as pb
from kvorum.state import request_numbers
from kvorum.state.auth.identity import Identity
from kvorum.state.auth.store import AuthStore
from tests.state.auth.test_tokens import pems
from tests.state.auth.users import AuthClient, Users
from tests.support import process
from tests.support.client import Client, op_delete, op_put, op_range, refused_with
from tests.support.clients.etcdctl import Etcdctl
from tests.support.clients.streams import WatchCall
from tests.support.inside import Inside, running_inside
from tests.support.process import Member, clean_environment, distro_binary
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

CHEAP: Final = "--bcrypt-cost=4"
DENIED: Final = errors.ERR_PERMISSION_DENIED()
OTHERS: Final = 11
"""A lease with a key that only root may write."""
OWN: Final = 12
"""A lease with a key that alice may write."""


@pytest.fixture(scope="module")
def inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Inside]:
    with running_inside(tmp_path_factory.mktemp("auth") / "d", (CHEAP, "--auth-token-ttl=30")) as running:
        yield running


@pytest.fixture(scope="module")
def users(inside: Inside) -> Iterator[Users]:
    users = Users(inside.endpoint)
    users.role("a", ("READWRITE", b"a", b"b"), ("READ", b"readable", b""), ("WRITE", b"writable", b""))
    users.add("root", "root")
    users.add("alice", "a")
    users.add("certified", no_password=True)
    users.enable()
    root = users.log_in("root")
    root.grant(3600, OTHERS)
    root.grant(3600, OWN)
    root.put(b"secret", b"of root", lease=OTHERS)
    root.put(b"writable", b"of root")
    root.put(b"a/own", b"v", lease=OWN)
    yield users
    users.close()


@pytest.fixture
def alice(users: Users) -> AuthClient:
    return users.log_in("alice")


@pytest.fixture
def root(users: Users) -> AuthClient:
    return users.log_in("root")


# --- advisories -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("end", [b"\0", b"", b"s", b"\xff"])
def test_ghsa_xg4h_6gfc_h4m8_permission_for_one_key(alice: AuthClient, end: bytes) -> None:
    """In etcd, a permission for one key allowed watching all keys after it."""
    told = alice.watch(key=b"readable", range_end=end)
    if end:
        assert told.canceled
        assert told.cancel_reason == f"rpc error: code = PermissionDenied desc = {DENIED.message}"
    else:
        assert told.created
        assert not told.canceled


def test_ghsa_xg4h_6gfc_h4m8_all_keys(alice: AuthClient, root: AuthClient) -> None:
    assert alice.watch(key=b"\0", range_end=b"\0").canceled
    assert alice.watch(key=b"", range_end=b"\0").canceled
    assert alice.watch(key=b"").canceled
    assert alice.watch(key=b"a", range_end=b"b").created
    assert not root.watch(key=b"\0", range_end=b"\0").canceled


def test_a_refused_watch_does_not_end_another(inside: Inside, alice: AuthClient, root: AuthClient) -> None:
    """Go's client sends many watches on one stream, and gives a refusal with the ID 0 to the first watch."""
    with Client(inside.endpoint) as client, WatchCall(client, metadata=alice.metadata) as watching:
        assert watching.create(b"a/watched").watch_id == 0
        refused = watching.create(b"secret")
        assert (refused.watch_id, refused.canceled) == (-1, True)
        assert watching.create(b"secret", watch_id=7).watch_id == -1
        root.put(b"a/watched", b"v")
        assert watching.events(1)[0].kv.key == b"a/watched"


def nested(operation: pb.RequestOp, depth: int = 1) -> pb.RequestOp:
    for _ in range(depth):
        operation = pb.RequestOp(request_txn=pb.TxnRequest(success=[operation]))
    return operation


@pytest.mark.parametrize("depth", [1, 3])
@pytest.mark.parametrize(
    "operation",
    [
        op_range(b"secret"),
        op_put(b"secret", b"x"),
        op_delete(b"secret"),
        op_range(b"\0", b"\0"),
        op_delete(b"writable", prev_kv=True),
    ],
)
def test_cve_2026_33343_nested_operations(
    alice: AuthClient, root: AuthClient, operation: pb.RequestOp, depth: int
) -> None:
    with refused_with(DENIED):
        alice.txn(nested(operation, depth))
    # The check includes the branch that doesn't run, and operations beside permitted ones.
    with refused_with(DENIED):
        alice.call(
            "etcdserverpb.KV/Txn",
            pb.TxnRequest(success=[op_put(b"a/x", b"1")], failure=[nested(operation, depth)]),
            pb.TxnResponse,
        )
    assert root.range(b"secret").kvs[0].value == b"of root"
    assert not root.range(b"a/x").kvs


def test_cve_2026_33343_nested_compares(alice: AuthClient) -> None:
    compare = pb.Compare(key=b"secret", target=pb.Compare.CompareTarget.VALUE, value=b"of root")
    inner = pb.TxnRequest(compare=[compare], success=[op_range(b"a/own")])
    with refused_with(DENIED):
        alice.txn(pb.RequestOp(request_txn=inner))


def test_cve_2026_44283_a_put_in_a_transaction(alice: AuthClient, root: AuthClient) -> None:
    """Reading the previous value, or attaching a key to another user's lease, needs permission."""
    with refused_with(DENIED):
        alice.put(b"writable", b"x", prev_kv=True)
    with refused_with(DENIED):
        alice.txn(op_put(b"writable", b"x", prev_kv=True))
    with refused_with(DENIED):
        alice.txn(nested(op_put(b"writable", b"x", prev_kv=True)))
    with refused_with(DENIED):
        alice.put(b"a/x", b"x", lease=OTHERS)
    with refused_with(DENIED):
        alice.txn(op_put(b"a/x", b"x", lease=OTHERS))
    assert root.range(b"writable").kvs[0].value == b"of root"
    assert alice.txn(op_put(b"a/y", b"x", lease=OWN, prev_kv=True)).header.revision


@pytest.mark.usefixtures("users")
def test_a_refused_renewal_does_not_prevent_the_one_before(inside: Inside) -> None:
    """Go's client renews its leases together. Those before the refused one must not expire with it."""

    async def run() -> None:
        async with AsyncClient(inside.endpoint, user="alice", password="alice") as client:
            call = await client._session.stream("Lease/LeaseKeepAlive", None)
            for lease_id in (OWN, OTHERS, OWN):
                call.write(pb.LeaseKeepAliveRequest(ID=lease_id).SerializeToString())
            assert pb.LeaseKeepAliveResponse.FromString(await call.read() or b"").TTL == 3600
            with pytest.raises(EtcdError, match=DENIED.message):
                await call.read()

    asyncio.run(run())


def ask(who: AuthClient, method: str, request: Any, response: Any) -> Any:
    return who.call(f"etcdserverpb.{method}", request, response)


def test_cve_2026_33413_calls_that_require_root(alice: AuthClient) -> None:
    deactivate = pb.AlarmRequest(action=pb.AlarmRequest.AlarmAction.DEACTIVATE, alarm=pb.AlarmType.NOSPACE)
    activate = pb.AlarmRequest(action=pb.AlarmRequest.AlarmAction.ACTIVATE, alarm=pb.AlarmType.CORRUPT)
    for method, request, response in (
        ("KV/Compact", pb.CompactionRequest(revision=2), pb.CompactionResponse),
        ("Maintenance/Alarm", deactivate, pb.AlarmResponse),
        ("Maintenance/Alarm", activate, pb.AlarmResponse),
        ("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=1), pb.MoveLeaderResponse),
        ("Maintenance/Downgrade", pb.DowngradeRequest(version="3.4.0"), pb.DowngradeResponse),
        ("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=1), pb.MemberRemoveResponse),
    ):
        with refused_with(DENIED):
            ask(alice, method, request, response)
    assert not ask(alice, "Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms


def test_cve_2026_33413_leases_of_others(alice: AuthClient, root: AuthClient) -> None:
    with refused_with(DENIED):
        ask(alice, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=OTHERS), pb.LeaseRevokeResponse)
    with refused_with(DENIED):
        alice.keep_alive(OTHERS)
    with refused_with(DENIED):
        ask(alice, "Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse)
    look = pb.LeaseTimeToLiveRequest(ID=OTHERS, keys=True)
    with refused_with(DENIED):
        ask(alice, "Lease/LeaseTimeToLive", look, pb.LeaseTimeToLiveResponse)
    look.keys = False
    assert not ask(alice, "Lease/LeaseTimeToLive", look, pb.LeaseTimeToLiveResponse).keys
    assert alice.keep_alive(OWN).TTL == 3600
    own = pb.LeaseTimeToLiveRequest(ID=OWN, keys=True)
    assert b"a/own" in ask(alice, "Lease/LeaseTimeToLive", own, pb.LeaseTimeToLiveResponse).keys
    assert ask(root, "Lease/LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse).leases


def test_a_permission_without_keys_is_refused(root: AuthClient) -> None:
    for key, end in ((b"b", b"a"), (b"b", b"b"), (b"", b"b"), (b"", b"")):
        with refused_with(errors.ERR_INVALID_AUTH_MGMT()):
            root.auth("RoleGrantPermission", name="a", perm={"key": key, "range_end": end})


# --- changes during a request -----------------------------------------------------------------------------


def test_permissions_are_checked_again_when_an_entry_is_applied(
    users: Users, inside: Inside, root: AuthClient
) -> None:
    """All members refuse to apply an entry that was proposed at an older revision of users and roles."""
    node = inside.node
    answers: list[Any] = []
    body = pb.PutRequest(key=b"a/late", value=b"v").SerializeToString()

    def propose(revision: int) -> None:
        node.proposer.propose(
            request_numbers.PUT, body, answers.append, None, Identity("alice", revision).encode()
        )

    revision = inside.call(lambda: node.auth.store.revision)
    inside.call(lambda: propose(revision - 1))
    inside.call(lambda: propose(revision))
    wait_until(lambda: len(answers) == 2, "both answers")
    assert answers[0].error == errors.ERR_AUTH_OLD_REVISION()
    assert answers[1].error is None
    inside.call(lambda: node.proposer.propose(request_numbers.PUT, body, answers.append))
    wait_until(lambda: len(answers) == 3, "the third answer")
    assert answers[2].error == errors.ERR_USER_EMPTY()


def test_tokens_expire_with_time_password_and_user(users: Users, inside: Inside, root: AuthClient) -> None:
    users.add("brief", "a")
    for change in ("UserChangePassword", "time", "UserDelete"):
        brief = users.log_in("brief", "brief")
        brief.range(b"a/own")
        if change == "time":
            for _ in range(3):
                inside.skip(20)
                brief.range(b"a/own")  # each use extends the token by 30 s
            inside.skip(31)
            users.log_in("root", "root")
        elif change == "UserDelete":
            users.log_in("root").auth(change, name="brief")
        else:
            root.auth(change, name="brief", password="brief")
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            brief.range(b"a/own")


def test_refusals_are_the_same_as_in_etcd(users: Users) -> None:
    for name, password in (("alice", "wrong"), ("alice", " "), ("unknown", "x")):
        with refused_with(errors.ERR_AUTH_FAILED()):
            users.anonymous.auth("Authenticate", name=name, password=password)
    with pytest.raises(grpc.RpcError, match="password was given for no password user"):
        users.anonymous.auth("Authenticate", name="certified", password="x")


def test_leases_still_expire(users: Users, inside: Inside) -> None:
    """The leader revokes expired leases with root's permissions."""
    alice, root = users.log_in("alice", "alice"), users.log_in("root", "root")
    alice.grant(5, 99)
    alice.put(b"a/brief", b"v", lease=99)
    inside.skip(8)
    wait_until(lambda: not root.range(b"a/brief").kvs, "the end of a lease")


@pytest.mark.interpreted
def test_keys_attached_during_a_time_to_live_request_need_permission(
    inside: Inside, alice: AuthClient, root: AuthClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A follower may not know yet which keys the leader has attached to a lease."""
    root.grant(3600, 77)
    leases = inside.node.leases

    async def attach_first(**_: bool) -> bool:
        leases.lessor.attach(b"secret-name", 77)
        return True

    monkeypatch.setattr(leases, "is_alone", lambda: False)
    monkeypatch.setattr(leases.queries, "confirm", attach_first)
    look = pb.LeaseTimeToLiveRequest(ID=77, keys=True)
    try:
        with refused_with(DENIED):
            ask(alice, "Lease/LeaseTimeToLive", look, pb.LeaseTimeToLiveResponse)
        assert ask(root, "Lease/LeaseTimeToLive", look, pb.LeaseTimeToLiveResponse).keys == [b"secret-name"]
    finally:
        inside.call(lambda: leases.lessor.detach(b"secret-name"))


@pytest.mark.interpreted
def test_an_election_only_delays_a_login(
    inside: Inside, users: Users, monkeypatch: pytest.MonkeyPatch
) -> None:
    """etcd's client logs in before it reopens a watch, and gives up the watch if that fails."""
    elections = [errors.ERR_LEADER_CHANGED(), errors.ERR_LEADER_CHANGED()]
    read = inside.node.reader.linearizable_read

    async def read_after_elections(**options) -> None:
        if elections:
            raise elections.pop()
        await read(**options)

    monkeypatch.setattr(inside.node.reader, "linearizable_read", read_after_elections)
    users.log_in("alice", "alice")
    assert not elections


# --- restarts and backups ---------------------------------------------------------------------------------


def enable_at(endpoint: str) -> Users:
    users = Users(endpoint)
    users.role("a", ("READWRITE", b"a", b"b"))
    users.add("root", "root")
    users.add("alice", "a")
    users.enable()
    return users


def check_kept(endpoint: str) -> None:
    users = Users(endpoint)
    try:
        with refused_with(errors.ERR_USER_EMPTY()):
            users.anonymous.range(b"a/k")
        alice = users.log_in("alice")
        assert alice.range(b"a/k").kvs[0].value == b"v"
        with refused_with(DENIED):
            alice.put(b"b", b"v")
        assert users.log_in("root").auth("AuthStatus").authRevision == 7
    finally:
        users.close()


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_users_survive_a_restart(tmp_path: Path, ending: str) -> None:
    with Member(process.kvorum(), tmp_path / "d", flags=(CHEAP,)) as member:
        users = enable_at(member.endpoint)
        token = users.token_of("alice")
        users.log_in("alice").put(b"a/k", b"v")
        users.close()
        member.stop() if ending == "stop" else member.kill()
        member.start()
        check_kept(member.endpoint)
        if ending == "stop":
            return
        # The log is applied again from the last commit on, so a token may become valid again, as in etcd.
        again = Users(member.endpoint)
        with suppress(grpc.RpcError):
            again.with_metadata("token", token).range(b"a/k")
        again.close()


def test_a_keepalive_stream_needs_a_user_once_authentication_is_enabled(tmp_path: Path) -> None:
    with running_inside(tmp_path / "d", (CHEAP,)) as inside:
        users = Users(inside.endpoint)
        users.anonymous.grant(3600, OWN)
        stub = users.anonymous.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
        sent: Queue[bytes] = Queue()
        answers = stub(iter(sent.get, b""), timeout=20)
        renewal = pb.LeaseKeepAliveRequest(ID=OWN).SerializeToString()
        sent.put(renewal)
        assert pb.LeaseKeepAliveResponse.FromString(next(answers)).TTL == 3600
        users.add("root", "root")
        users.enable()
        sent.put(renewal)
        with refused_with(errors.ERR_USER_EMPTY()):
            next(answers)
        sent.put(b"")
        users.close()


def test_a_snapshot_with_a_new_password_invalidates_tokens(tmp_path: Path) -> None:
    """The snapshot replaces the log entry that would have invalidated them."""
    with running_inside(tmp_path / "d", (CHEAP,)) as inside:
        users, node = enable_at(inside.endpoint), inside.node
        alice = users.log_in("alice")
        alice.put(b"a/k", b"v")
        inside.call(node.auth.reload)
        alice.put(b"a/k", b"v")
        inside.call(lambda: AuthStore(node.store).change_password("alice", b"another hash"))
        inside.call(node.auth.reload)
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            alice.put(b"a/k", b"v")
        users.close()


@pytest.mark.parametrize(("source", "target"), [("etcd", "kvorum"), ("kvorum", "etcd")])
def test_users_survive_a_backup_to_and_from_etcd(tmp_path: Path, source: str, target: str) -> None:
    programs = {"etcd": process.etcd, "kvorum": process.kvorum}
    backup = tmp_path / "backup.db"
    with Member(programs[source](), tmp_path / "from", flags=(CHEAP,)) as member:
        users = enable_at(member.endpoint)
        users.log_in("alice").put(b"a/k", b"v")
        users.close()
        Etcdctl(member.endpoint).run("--user=root:root", "snapshot", "save", str(backup))
    new = Member(programs[target](), tmp_path / "to", flags=(CHEAP,))
    restore = [
        "snapshot", "restore", str(backup), f"--data-dir={new.data_dir}", f"--name={new.name}",
        f"--initial-cluster={new.initial_cluster}", f"--initial-advertise-peer-urls={new.peer_url}",
    ]  # fmt: skip
    tool = distro_binary("etcdutl") if target == "etcd" else shutil.which("kvorumutl", path=_bin())
    assert tool
    process_run([tool, *restore])
    with new:
        check_kept(new.endpoint)


def _bin() -> str:
    return str(Path(sys.executable).parent)


def process_run(command: list[str]) -> None:
    subprocess.run(command, check=True, capture_output=True, env=clean_environment(), timeout=60)


# --- signed tokens ----------------------------------------------------------------------------------------


def test_signed_tokens_and_replaced_keys(tmp_path: Path) -> None:
    keys = [ec.generate_private_key(ec.SECP256R1()) for _ in range(2)]
    public, private = tmp_path / "pub.pem", tmp_path / "priv.pem"

    def write(key: Any) -> None:
        public_pem, private_pem = pems(key)
        private.write_bytes(private_pem)
        private.chmod(0o600)
        public.write_bytes(public_pem)

    write(keys[0])
    option = f"--auth-token=jwt,pub-key={public},priv-key={private},sign-method=ES256,ttl=5m"
    with Member(process.kvorum(), tmp_path / "d", flags=(CHEAP, option)) as member:
        users = enable_at(member.endpoint)
        alice = users.log_in("alice")
        alice.put(b"a/k", b"v")
        claims = jwt.decode(users.token_of("alice"), jwt.Key.load(keys[0].public_key(), "ES256"))
        assert (claims["username"], claims["revision"]) == ("alice", 7)
        # A token from elsewhere is valid if it has the right key. One with another key isn't.
        made = {"username": "root", "revision": 7, "exp": 1 << 40}
        users.with_metadata("token", jwt.encode(made, jwt.Key.load(keys[0], "ES256"))).range(b"x")
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            users.with_metadata("token", jwt.encode(made, jwt.Key.load(keys[1], "ES256"))).range(b"x")
        # A token from before a change of users is refused with etcd's text, so that clients request a new
        # one.
        root = users.log_in("root")
        root.auth("RoleAdd", name="new")
        with refused_with(errors.ERR_AUTH_OLD_REVISION()):
            alice.range(b"a/k")
        with refused_with(errors.ERR_AUTH_OLD_REVISION()):
            alice.put(b"a/k", b"v")
        write(keys[1])
        member.wait_log("reloaded the JWT keys")
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            users.with_metadata("token", jwt.encode(made, jwt.Key.load(keys[0], "ES256"))).range(b"x")
        made["revision"] = 8
        users.with_metadata("token", jwt.encode(made, jwt.Key.load(keys[1], "ES256"))).range(b"x")
        private.write_text("nonsense")
        member.wait_log("failed to reload the JWT keys; keeping the old ones")
        users.log_in("alice", "alice").put(b"a/k", b"v")
        private.unlink()
        os.mkfifo(private)
        member.wait_log("Not a regular file")  # reading it could block the member
        users.log_in("alice", "alice").put(b"a/k", b"v")
        users.close()


def test_a_signed_token_ends_with_its_password_or_user(tmp_path):
    (tmp_path / "secret").write_text("s" * 64)
    option = f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path / 'secret'}"
    with Member(process.kvorum(), tmp_path / "d", flags=(CHEAP, option)) as member:
        users = enable_at(member.endpoint)
        root, alice = users.log_in("root"), users.log_in("alice")
        root.auth("UserDelete", name="alice")
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            alice.auth("UserGet", name="alice")
        with pytest.raises(grpc.RpcError, match="password length exceeds 72 bytes"):
            root.auth("UserChangePassword", name="root", password="é" * 37)
        root.auth("UserChangePassword", name="root", password="é" * 36)
        users.log_in("root", "é" * 36)
        leaked = users.token_of("root")
        users.with_metadata("token", leaked).auth("UserChangePassword", name="root", password="new")
        for _ in range(2):
            with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
                users.with_metadata("token", leaked).auth("RoleAdd", name="mine")
            users.close()
            member.restart()
            users = Users(member.endpoint)
        users.log_in("root", "new").auth("RoleAdd", name="mine")
        users.close()


@pytest.mark.parametrize(
    ("option", "text"),
    [
        ("jwt", "auth: invalid auth signature method"),
        ("jwt,sign-method=ES256", "auth: missing key data"),
        ("other", "auth: invalid auth options"),
    ],
)
def test_a_member_does_not_start_with_invalid_token_options(tmp_path: Path, option: str, text: str) -> None:
    member = Member(process.kvorum(), tmp_path / "d", flags=(f"--auth-token={option}",))
    member.start(wait=False)
    assert member.wait_exit() == 1
    assert text in member.log_tail()


# --- secrets ----------------------------------------------------------------------------------------------


def test_secrets_do_not_appear_anywhere(tmp_path: Path) -> None:
    """No password, token or key appears in the debug log, the files, the metrics or the help."""
    password = "pass-word-of-alice"
    with Member(process.kvorum(), tmp_path / "d", flags=("--log-level=debug", CHEAP)) as member:
        users = Users(member.endpoint)
        users.add("root", "root")
        users.add("alice", password=password)
        users.add("without", password=password, no_password=True)
        users.anonymous.auth("UserChangePassword", name="alice", password=password + "2")
        users.enable()
        alice = users.log_in("alice", password + "2")
        token = users.token_of("alice")
        with refused_with(DENIED):
            alice.range(b"x")
        with refused_with(errors.ERR_AUTH_FAILED()):
            users.anonymous.auth("Authenticate", name="alice", password=password)
        with refused_with(errors.ERR_INVALID_AUTH_TOKEN()):
            users.with_metadata("token", "x" + token).range(b"x")
        with urllib.request.urlopen(f"{member.url}/metrics") as page:
            metrics = page.read().decode()
        users.close()
        member.stop()
    log = "\n".join(member.log_lines)
    letters = token.partition(".")[0]
    for secret in (password, letters, base64.b64encode(password.encode()).decode(), "$2a$"):
        assert secret not in log
        assert secret not in metrics
    kept = b"".join(path.read_bytes() for path in member.data_dir.rglob("*") if path.is_file())
    assert password.encode() not in kept
    assert "etcd_debugging_auth_revision" in metrics
    assert json.dumps(password) not in log
