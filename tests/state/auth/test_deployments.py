"""What real deployments do to set up their users. No refusal may break these steps."""

from contextlib import closing
from pathlib import Path

import pytest

from kvorum.client import Client, PermissionDeniedError, Tls
from tests.state.auth.users import Users
from tests.support import process
from tests.support.certificates import Authority
from tests.support.inside import running_inside
from tests.support.process import Member


@pytest.mark.long
def test_cilium_prepares_users_for_certificates_before_it_has_tls(tmp_path: Path) -> None:
    """The init container of Cluster Mesh uses plain loopback, and no user gets a password."""
    with Member(process.kvorum(), tmp_path / "data") as member, closing(Users(member.endpoint)) as users:
        users.add("root", "root", no_password=True)
        users.add("admin-mesh", "root", no_password=True)
        users.role("remote", ("READ", b"cilium/state/", b"cilium/state0"))
        users.add("remote", "remote", no_password=True)
        users.enable()
    authority = Authority(tmp_path / "certificates")
    own = authority.issue("member")
    files = (f"--cert-file={own.cert}", f"--key-file={own.key}", f"--trusted-ca-file={authority.path}")
    flags = (*files, "--client-cert-auth")
    with Member(process.kvorum(), tmp_path / "data", flags=flags, client_scheme="https") as member:

        def client_of(name: str) -> Client:
            issued = authority.issue(name)
            return Client(member.url, tls=Tls(ca=authority.path, cert=issued.cert, key=issued.key))

        with client_of("admin-mesh") as admin, client_of("remote") as remote:
            admin.put("cilium/state/node", "1")
            assert remote.get("cilium/state/node").value == b"1"
            with pytest.raises(PermissionDeniedError):
                remote.put("cilium/state/node", "2")


def test_kamaji_sends_a_password_for_a_user_without_one(tmp_path: Path) -> None:
    with running_inside(tmp_path / "d") as inside, closing(Users(inside.endpoint)) as users:
        users.add("tenant", password="x" * 100, no_password=True)
        assert inside.node.auth.store.user("tenant").password == b""
