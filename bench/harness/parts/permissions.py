"""Rows that show what authentication costs: small requests over TLS, with a deadline on each call.

Each load of ``go/small.go`` runs without authentication and then, on the same member, as a user who is not
root. The pair is seconds apart, so a change in the machine's speed hardly affects its ratio.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from tests.state.auth.users import AuthClient
from tests.support.client import refused_with

from bench.harness.model import COST, Bench, Row, Sample, one_of
from bench.harness.parts import go_load
from kvorum import errors
from kvorum.proto.auth_pb2 import Permission

FLAGS: Final = ("--bcrypt-cost=4",)
"""Logins are not measured, so they need not take long."""
JWT_FLAGS: Final = (*FLAGS, "--auth-token=jwt,priv-key=jwt.pem,sign-method=RS256,ttl=10m")

_ROLE: Final = "small"
_WIDE_ROLE: Final = "all"
"""The keys of etcd's ``benchmark`` have no common prefix."""
_USERS: Final = {"token": "app", "jwt": "app", "certificate": "client"}
"""The user of each kind of credential. ``client`` is the common name of the clients' certificate."""
_CREDENTIALS: Final = {"token": "a simple token", "jwt": "a JWT", "certificate": "a client certificate"}
_LOADS: Final = {
    "read-txn": "a reading transaction",
    "get": "a linearizable get",
    "put": "a put",
    "write-txn": "a writing transaction",
}


def write_jwt_key(folder: Path) -> None:
    """Write the key that ``JWT_FLAGS`` names into the members' working directory."""
    key = rsa.generate_private_key(65537, 2048)
    (folder / "jwt.pem").touch(mode=0o600)
    (folder / "jwt.pem").write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    )


def add_users(bench: Bench) -> None:
    """Create the users, and the roles for the keys of the loads. A user's password is its name."""
    anyone = AuthClient(bench.client)
    for name in ("root", "app", "client"):
        anyone.auth("UserAdd", name=name, password=name)
    anyone.auth("UserGrantRole", user="root", role="root")
    for role, first, end in ((_ROLE, b"small/", b"small0"), (_WIDE_ROLE, b"\0", b"\0")):
        anyone.auth("RoleAdd", name=role)
        permission = Permission(permType="READWRITE", key=first, range_end=end)
        anyone.auth("RoleGrantPermission", name=role, perm=permission)


def require_login(bench: Bench) -> None:
    """Enable authentication. The user ``app`` may read and write all keys."""
    add_users(bench)
    anyone = AuthClient(bench.client)
    anyone.auth("UserGrantRole", user="app", role=_WIDE_ROLE)
    anyone.auth("AuthEnable")


@contextmanager
def _only_for(user: str, bench: Bench, role: str = _ROLE) -> Iterator[None]:
    """Enable authentication, with permissions for only one user, so that no other credential can succeed."""
    anyone = AuthClient(bench.client)
    anyone.auth("UserGrantRole", user=user, role=role)
    anyone.auth("AuthEnable")
    with refused_with(errors.ERR_PERMISSION_DENIED):
        anyone.range(b"outside")
    yield
    token = anyone.auth("Authenticate", name="root", password="root").token
    AuthClient(bench.client, (("token", token),)).auth("AuthDisable")
    anyone.auth("UserRevokeRole", name=user, role=role)


def _paired(load: str, credentials: Sequence[str], bench: Bench) -> Mapping[str, Sample]:
    # The costs differ by a factor of a hundred, so a load ends after a time and not after a count.
    send = partial(go_load.own_cost, bench, load, bench.sizes.many, f"--duration={bench.sizes.seconds / 2}s")
    without = send()
    samples = {f"open-{load}": without}
    for credential in credentials:
        user = _USERS[credential]
        with _only_for(user, bench):
            sample = send() if credential == "certificate" else send(f"--user={user}:{user}")
        samples[f"{credential}-{load}"] = replace(sample, auth_ratio=sample.value / without.value)
    return samples


def _stm(bench: Bench) -> Sample:
    with _only_for(_USERS["token"], bench, _WIDE_ROLE):
        return go_load.stm_cost_as_user(bench)


def _rows(load: str, *credentials: str) -> list[Row]:
    """Return the row without authentication, and one for each credential."""
    measure, request = partial(_paired, load, credentials), f"CPU time: {_LOADS[load]} over TLS"
    titles = {f"open-{load}": f"{request}, without authentication"}
    titles |= {f"{one}-{load}": f"{request}, with {_CREDENTIALS[one]}" for one in credentials}
    return [
        Row(name, title, COST, "µs", None, one_of(measure, name), (go_load.OWN_LOAD,))
        for name, title in titles.items()
    ]


# Credentials differ only in how the user is found, which weighs most in a read. So writes have one of them.
ROWS: Final = (
    *_rows("read-txn", "token", "certificate"),
    *_rows("get", "token", "certificate"),
    *_rows("put", "token"),
    *_rows("write-txn", "token"),
    Row(
        "auth-stm",
        "CPU time: a small reading transaction, with TLS and authentication",
        COST,
        "µs",
        0.25,
        _stm,
        (go_load.BENCHMARK,),
    ),
)
JWT_ROWS: Final = (_rows("read-txn", "jwt")[1], _rows("get", "jwt")[1])
"""The kind of token is a flag, so these rows need members of their own."""
