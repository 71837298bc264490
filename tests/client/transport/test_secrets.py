"""Error trackers record the local variables of a traceback. Those of the client show no password or token."""

import asyncio
import secrets
import traceback
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest

from kvorum import etcd3
from kvorum.client import AsyncClient, Client, EtcdError, Tls, from_environment
from kvorum.client.address import parse_endpoints
from kvorum.embed import Member
from kvorum.etcd3 import etcdrpc
from kvorum.proto import rpc_pb2 as pb
from tests.support.ports import free_port

PASSWORD = secrets.token_hex(8)


def shown(value: object, depth: int = 3) -> str:
    """Return what a tracker records of a value: its ``repr``, and that of the items of containers."""
    items = value.values() if isinstance(value, Mapping) else value if isinstance(value, list | tuple) else ()
    shortened = repr(value[:80]) if isinstance(value, str | bytes) else ""  # as Rich does
    try:
        return repr(value) + shortened + "".join(shown(item, depth - 1) for item in items if depth)
    except AttributeError:  # the constructor of this object has failed
        return ""


def leaks(call: Callable[[], object], *hidden: str, raises: type[BaseException] = Exception) -> list[str]:
    """Return the variables and messages that show a secret after a call has failed."""
    with pytest.raises(raises) as caught:
        call()
    errors, texts = [caught.value], {}
    for error in errors:
        errors += [one for one in (error.__cause__, error.__context__) if one and one not in errors]
        texts[f"the text of {type(error).__name__}"] = f"{error} {error!r}"
        for frame, line in traceback.walk_tb(error.__traceback__):
            if not frame.f_globals["__name__"].startswith("tests."):
                place = "/".join(Path(frame.f_code.co_filename).parts[-2:])
                texts |= {f"{name} in {place}:{line}": shown(item) for name, item in frame.f_locals.items()}
    return [place for place, text in texts.items() if any(one in text for one in (PASSWORD, *hidden))]


@pytest.fixture(scope="module")
def guarded() -> Iterator[Member]:
    """A member with authentication. The user ``app`` may do nothing."""
    with Member(bcrypt_cost=4) as member:
        users = member.client().users
        users.add("root", PASSWORD)
        users.grant("root", "root")
        users.add("app", PASSWORD)
        users.enable_auth()
        yield member


@pytest.fixture
def token(guarded: Member) -> str:
    request = pb.AuthenticateRequest(name="app", password=PASSWORD)
    return guarded.client().call("Auth/Authenticate", request, pb.AuthenticateResponse).token


def test_an_outage_shows_no_password_or_token() -> None:
    dead = f"127.0.0.1:{free_port()}"
    for who in ({"user": "app", "password": PASSWORD}, {"token": PASSWORD}):
        with Client(dead, timeout=0.02, **who) as client:
            assert leaks(lambda: client.get("a"), raises=EtcdError) == []
            assert leaks(lambda: list(client.maintenance.snapshot()), raises=EtcdError) == []
            assert leaks(lambda: next(client.watch("a")), raises=EtcdError) == []
            assert leaks(lambda: client.lease(5).grant(), raises=EtcdError) == []
    assert leaks(lambda: etcd3.client(dead, user="app", password=PASSWORD)) == []


def test_a_private_key_in_place_of_its_file_is_not_shown() -> None:
    key = f"-----BEGIN PRIVATE KEY-----\n{PASSWORD}\n-----END PRIVATE KEY-----\n"
    for tls in (Tls(cert="app.crt", key=key), Tls(cert=key.encode()), Tls(key=Path(key))):
        assert PASSWORD not in repr(tls)
        assert leaks(lambda: Client("a:1", tls=tls), raises=ValueError) == []  # noqa: B023


def test_a_cancelled_login_shows_no_password() -> None:
    async def run() -> None:
        async with AsyncClient(f"127.0.0.1:{free_port()}", user="app", password=PASSWORD) as client:
            await asyncio.wait_for(client.users.add("ann", PASSWORD), 0.02)

    assert leaks(lambda: asyncio.run(run()), raises=TimeoutError) == []


def test_a_refused_login_shows_no_password(guarded: Member) -> None:
    for user, password in (("app", PASSWORD + "x"), (f"app:{PASSWORD}", "x")):
        client = guarded.client(user=user, password=password)
        assert leaks(lambda: client.get("a"), raises=EtcdError) == []  # noqa: B023
        assert leaks(lambda: etcd3.client(guarded.endpoint, user=user, password=password)) == []  # noqa: B023
        assert PASSWORD not in shown([client, client._inner._session._settings])


def test_a_refused_call_shows_no_token(guarded: Member, token: str) -> None:
    request = pb.AuthUserAddRequest(name="ann", password=PASSWORD)
    with Client(guarded.endpoint, token=token, namespace="/a/") as client:
        for call in (
            lambda: client.put("a", "b"),
            lambda: next(client.watch("a")),
            lambda: client.lock("a").acquire(),
            lambda: list(client.maintenance.snapshot()),
            lambda: client.call("Auth/UserAdd", request, pb.AuthUserAddResponse),
        ):
            assert leaks(call, token, raises=EtcdError) == []


def test_a_refused_change_of_a_user_shows_no_password(guarded: Member, token: str) -> None:
    async def run(method: str) -> None:
        async with AsyncClient(guarded.endpoint, token=token) as client:
            await getattr(client.users, method)("root", PASSWORD)

    assert leaks(lambda: asyncio.run(run("add")), token, raises=EtcdError) == []
    assert leaks(lambda: asyncio.run(run("change_password")), token, raises=EtcdError) == []


def test_a_refused_call_of_etcd3_shows_no_token(guarded: Member, token: str) -> None:
    put, own = etcdrpc.PutRequest(key=b"a"), [("token", token)]
    change = etcdrpc.AuthUserChangePasswordRequest(name="root", password=PASSWORD)
    with etcd3.client(guarded.endpoint, user="app", password=PASSWORD) as client:
        generated = client.channel.unary_unary("/etcdserverpb.Auth/UserChangePassword", bytes)
        for call in (
            lambda: client.put("a", "b"),
            lambda: client.watch_once("a"),
            lambda: client.authstub.UserChangePassword(change, metadata=client.metadata),
            lambda: client.kvstub.Put(put, metadata=own),
            lambda: client.kvstub.Put(put, metadata=[("token", token + "\n")]),
            lambda: list(client.maintenancestub.Snapshot(etcdrpc.SnapshotRequest(), metadata=own)),
            lambda: generated(change.SerializeToString(), metadata=own),
        ):
            assert leaks(call, token, client.metadata[0][1]) == []


@pytest.mark.parametrize(
    "url", ["http://app:{}@a:1", "etcd://app:{}@a", "a:1,http://app:{},x@b", "http://a:1?password={}"]
)
def test_a_refused_endpoint_shows_no_password(url: str) -> None:
    for given in (url.format(PASSWORD), ["c:1", url.format(PASSWORD)]):
        assert leaks(lambda: parse_endpoints(given), raises=ValueError) == []  # noqa: B023
        assert leaks(lambda: etcd3.client(given), raises=ValueError) == []  # noqa: B023


@pytest.mark.parametrize(
    "who", [{"USER": f"app:{PASSWORD}"}, {"USER": "app", "PASSWORD": PASSWORD}, {"AUTH_JWT_TOKEN": PASSWORD}],
    ids=["colon", "password", "token"],
)  # fmt: skip
def test_settings_from_the_environment_show_no_password(who: dict[str, str]) -> None:
    variables = {f"ETCDCTL_{name}": text for name, text in who.items()} | {"OF_ANOTHER_PROGRAM": PASSWORD}
    assert PASSWORD in from_environment(variables).values()
    assert PASSWORD not in shown(from_environment(variables))
    variables["ETCDCTL_COMMAND_TIMEOUT"] = "soon"
    assert leaks(lambda: from_environment(variables), raises=ValueError) == []


def test_the_arguments_of_the_program_do_not_show(guarded: Member) -> None:
    client = guarded.client(user="app", password=PASSWORD)
    for call in (
        lambda: client.users.add("ann", PASSWORD),
        lambda: client.users.change_password("root", PASSWORD),
        lambda: client.maintenance.status(f"http://app:{PASSWORD}@a:1"),
        lambda: Client("a:0", user="app", password=PASSWORD),
        lambda: Client("a:0", user=f"app:{PASSWORD}"),
        lambda: Client(token=PASSWORD + "\n"),
        lambda: Client(f"http://app:{PASSWORD}@a:1"),
        lambda: guarded.client(user="app", password=PASSWORD, tls=Tls("missing.pem")),
        lambda: guarded.async_client(user="app", password=PASSWORD, tls=Tls("missing.pem")),
    ):
        assert leaks(call) == []
