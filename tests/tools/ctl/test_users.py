"""``user``, ``role`` and ``auth``, compared with etcdctl's."""

from collections.abc import Sequence
from typing import Final

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from kvorum.tools.ctl.client import Client as ToolClient
from kvorum.tools.ctl.settings import Settings
from tests.conftest import StartMember
from tests.support import process
from tests.support.client import Client
from tests.tools.ctl.conftest import Done, Run
from tests.tools.ctl.test_like_etcdctl import etcdctl
from tests.tools.ctl.test_like_etcdctl_cluster import alike

pytestmark = pytest.mark.long

ROOT: Final = ("--user", "root:secret")

SESSION: Final[Sequence[tuple[str, ...]]] = (
    ("user", "add", "root:secret"),
    ("user", "add", ":x"),
    ("user", "add", "ann", "--new-user-password", "a:b"),
    ("user", "add", "ann:again"),
    ("user", "add", "bob", "--no-password", "-w", "json"),
    ("user", "add", "carl", "--interactive=false"),
    ("user", "add"),
    ("user", "get", "nobody"),
    ("user", "delete", "carl"),
    ("user", "delete", "carl"),
    ("user", "delete"),
    ("role", "add", "reader"),
    ("role", "add", "reader"),
    ("role", "add", "all", "-w", "fields"),
    ("role", "add"),
    ("role", "grant-permission", "reader", "read", "a"),
    ("role", "grant-permission", "reader", "ReadWrite", "b", "d"),
    ("role", "grant-permission", "reader", "write", "p/", "--prefix"),
    ("role", "grant-permission", "reader", "read", "z", "--from-key"),
    ("role", "grant-permission", "all", "readwrite", "", "--from-key"),
    ("role", "grant-permission", "reader", "read", "a", "b", "--prefix"),
    ("role", "grant-permission", "reader", "read", "a", "b", "--from-key"),
    ("role", "grant-permission", "reader", "read", "a", "--from-key", "--prefix"),
    ("role", "grant-permission", "reader", "execute", "a"),
    ("role", "grant-permission", "reader", "read"),
    ("role", "grant-permission", "nobody", "read", "a"),
    ("role", "get", "reader"),
    ("role", "get", "reader", "-w", "fields"),
    ("role", "get", "reader", "-w", "json"),
    ("role", "get", "reader", "-w", "table"),
    ("role", "get", "all"),
    ("role", "get", "nobody"),
    ("role", "revoke-permission", "reader", "a"),
    ("role", "revoke-permission", "reader", "b", "d"),
    ("role", "revoke-permission", "reader", "z", "--from-key"),
    ("role", "revoke-permission", "reader", "z"),
    ("role", "revoke-permission", "reader"),
    ("role", "list"),
    ("role", "list", "-w", "fields"),
    ("role", "delete", "all"),
    ("user", "grant-role", "ann", "reader"),
    ("user", "grant-role", "ann", "nobody"),
    ("user", "grant-role", "ann"),
    ("user", "get", "ann"),
    ("user", "get", "ann", "-w", "json"),
    ("user", "get", "ann", "-w", "fields"),
    ("user", "get", "ann", "--detail"),
    ("user", "get", "bob"),
    ("user", "list"),
    ("user", "list", "-w", "json"),
    ("user", "passwd", "ann", "--interactive=false"),
    ("user", "revoke-role", "ann", "reader"),
    ("user", "revoke-role", "ann", "reader"),
    ("auth", "status"),
    ("auth", "enable"),
    ("auth", "enable"),
    ("get", "a"),
    (*ROOT, "auth", "status"),
    (*ROOT, "user", "get", "root"),
    ("--user", "root:wrong", "auth", "disable"),
    (*ROOT, "auth", "disable"),
    (*ROOT, "get", "a"),
)


@pytest.mark.slow
def test_a_session(start_member: StartMember, kvorumctl: Run) -> None:
    theirs, ours = (start_member(process.etcd(), name=name) for name in ("one", "two"))
    for words in SESSION:
        stdin = b"typed\n" if "--interactive=false" in words else b""
        expected = etcdctl("--endpoints", theirs.endpoint, *words, stdin=stdin)
        if "deadline exceeded" in "".join(expected.error):  # now and then, etcd 3.5.1 hangs after a login
            expected = etcdctl("--endpoints", theirs.endpoint, *words, stdin=stdin)
        done = kvorumctl("--endpoints", ours.endpoint, *words, stdin=stdin)
        assert alike(done) == alike(expected), words


def test_tokens(start_member: StartMember, kvorumctl: Run) -> None:
    member = start_member(process.kvorum(), flags=["--bcrypt-cost=4"])
    where = ("--endpoints", member.endpoint)
    for words in ("user add root:secret", "auth enable"):
        assert kvorumctl(*where, *words.split()).status == 0
    with Client(member.endpoint) as client:
        request = pb.AuthenticateRequest(name="root", password="secret")
        token = client.call("etcdserverpb.Auth/Authenticate", request, pb.AuthenticateResponse).token
    assert kvorumctl(*where, f"--auth-jwt-token={token}", "put", "a", "1").stdout == b"OK\n"
    settings = Settings(endpoints=(member.endpoint,), user="root", password="secret")
    with ToolClient(settings) as tool:
        for _ in range(2):
            assert tool.call("KV/Range", pb.RangeRequest(key=b"a"), pb.RangeResponse).count == 1
            member.restart()  # it has forgotten the token, so the client must log in again
    assert kvorumctl(*where, "--auth-jwt-token=wrong", "put", "a", "1") == Done(
        1, b"", ["Error: etcdserver: invalid auth token"]
    )


def test_changes_that_cannot_work_are_refused(start_member: StartMember, kvorumctl: Run) -> None:
    """etcd reports success for all of these."""
    member = start_member(process.kvorum(), flags=["--bcrypt-cost=4"])
    for words, problem in (
        ("user add root --no-password", ""),
        ("user passwd root --interactive=false", "added without a password"),
        ("member add m --learner --peer-urls http://127.0.0.1:99999", "a port from 1 to 65535"),
        ("auth enable", ""),
    ):
        done = kvorumctl("--endpoints", member.endpoint, *words.split(), stdin=b"typed\n")
        assert (done.status != 0, problem in "".join(done.error)) == (bool(problem), True), (words, done)


def test_root_needs_no_password_if_another_service_signs_tokens(start_member, kvorumctl, tmp_path) -> None:
    key, public = ec.generate_private_key(ec.SECP256R1()), tmp_path / "jwt.pub"
    public.write_bytes(key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    member = start_member(process.kvorum(), flags=[f"--auth-token=jwt,sign-method=ES256,pub-key={public}"])
    for words in ("user add root --no-password", "auth enable"):
        assert kvorumctl("--endpoints", member.endpoint, *words.split()).status == 0


def test_the_role_root(start_member: StartMember, kvorumctl: Run) -> None:
    """Members tell its permissions since 3.6. etcdctl shows what they tell."""
    member = start_member(process.kvorum())
    kvorumctl("--endpoints", member.endpoint, "role", "add", "root")
    shown = kvorumctl("--endpoints", member.endpoint, "role", "get", "root").stdout
    assert shown == b"Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n"
    with Client(member.endpoint) as client:
        request = pb.AuthRoleGetRequest(role="root")
        (told,) = client.call("etcdserverpb.Auth/RoleGet", request, pb.AuthRoleGetResponse).perm
    assert told == Permission(permType=Permission.Type.READWRITE, range_end=b"\0")


@pytest.mark.parametrize(
    "before", [[], ["user add root:$b"], ["user add root --no-password", "role add root"]], ids=len
)
def test_create_root_can_be_repeated(start_member: StartMember, kvorumctl: Run, before: list[str]) -> None:
    member = start_member(process.kvorum(), flags=["--bcrypt-cost=4"])

    def ctl(words: str, user: str = "root", password: str = "$b") -> Done:
        login = {"ETCDCTL_USER": user, "ETCDCTL_PASSWORD": password}
        return kvorumctl("--endpoints", member.endpoint, *words.split(), variables=login)

    assert all(ctl(words).status == 0 for words in before)
    for user, password in (("ann", "secret"), ("root:", ""), ("", "")):
        assert "--create-root needs --user root" in ctl("auth enable --create-root", user, password).error[0]
    for _ in range(2):
        assert ctl("auth enable --create-root") == Done(0, b"Authentication Enabled\n", [])
    assert "authentication failed" in ctl("auth enable --create-root", password="old").error[0]
    assert (ctl("put a 1").status, ctl("put a 1", "", "").status) == (0, 1)
    assert ctl("user list").stdout == b"root\n"


@pytest.mark.parametrize("program", [process.kvorum, process.etcd37])
def test_create_root_keeps_a_root_with_another_password(start_member, kvorumctl, program) -> None:
    member = start_member(program(), flags=["--bcrypt-cost=4"])

    def ctl(words: str) -> Done:
        return kvorumctl("--endpoints", member.endpoint, *words.split())

    assert ctl("user add root:right").status == 0
    done = ctl("auth enable --create-root --user=root:typo")
    assert (done.status, "exists with another password" in done.error[0]) == (1, True)
    assert ctl("user list").stdout == b"root\n"  # without credentials
    assert ctl("auth enable --create-root --user=root:right").status == 0
    assert (ctl("user list").status, ctl("user list --user=root:right").stdout) == (1, b"root\n")


def test_endpoints_that_were_meant_are_not_replaced_by_the_default(kvorumctl: Run) -> None:
    assert "set ETCDCTL_ENDPOINTS" in kvorumctl("user", "add", variables={"ETCDCTL_ENDPOINT": "a:1"}).error[0]
    default = {"ETCDCTL_ENDPOINT": "http://127.0.0.1:2379"}
    assert "requires user name" in kvorumctl("user", "add", variables=default).error[0]


def test_an_error_shows_no_password_of_an_endpoint(kvorumctl: Run) -> None:
    (error,) = kvorumctl(
        "--endpoints=http://ann:secret@127.0.0.1:1", "--command-timeout=10ms", "get", "a"
    ).error
    assert "http://xxxxx@127.0.0.1:1" in error
