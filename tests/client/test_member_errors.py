"""Errors about one member's own state: each is classified, and clients continue at another member."""

import ast
import asyncio
import importlib
import re
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from kvorum import errors, etcd3
from kvorum.client import AsyncClient, EtcdError
from kvorum.client.address import parse_address
from kvorum.client.member_errors import state_of
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.client.transport.health import REQUIRE_LEADER, health_check
from kvorum.proto import rpc_pb2 as pb
from kvorum.proxy.grpc.upstream import Upstream
from kvorum.server.integrity import WRONG_DATA
from kvorum.state.auth.jwt_tokens import ERR_VERIFY_ONLY
from kvorum.storage.mvcc.errors import DamagedDatabaseError
from tests.client.scripted import Served, serving
from tests.support.waiting import NEVER_SECONDS, WAIT_SECONDS

PACKAGE: Final = Path(errors.__file__).parent
OUTVOTED: Final = EtcdError(errors.DATA_LOSS, WRONG_DATA)
DAMAGED: Final = DamagedDatabaseError("db", "wrong checksum")
REFUSALS: Final = (OUTVOTED, errors.ERR_NOT_SUPPORTED_FOR_LEARNER(), errors.ERR_NOT_CAPABLE())
FAILURES: Final = (
    DAMAGED,
    errors.ERR_STOPPED(),
    errors.ERR_TIMEOUT(),
    errors.ERR_CANCELED(),
    EtcdError(errors.UNKNOWN, "raft: stopped"),
)
RANGE: Final = "/etcdserverpb.KV/Range"
PUT: Final = "/etcdserverpb.KV/Put"
RENEW: Final = "/etcdserverpb.Lease/LeaseKeepAlive"
HEADER: Final = pb.ResponseHeader(revision=5)

CODES_ABOUT_REQUESTS: Final = (
    errors.INVALID_ARGUMENT, errors.NOT_FOUND, errors.OUT_OF_RANGE, errors.PERMISSION_DENIED,
    errors.UNAUTHENTICATED,
)  # fmt: skip
NO_FAILOVER: Final = {
    "all members have the same data and alarms": """
        NO_SPACE CORRUPT LEASE_EXIST ROOT_USER_NOT_EXIST ROOT_ROLE_NOT_EXIST USER_ALREADY_EXIST USER_NOT_FOUND
        ROLE_ALREADY_EXIST ROLE_NOT_FOUND ROLE_NOT_GRANTED PERMISSION_NOT_GRANTED AUTH_NOT_ENABLED
        NO_PASSWORD_USER SESSION_EXPIRED NO_LEADER""",
    "it is about the whole cluster": """
        MEMBER_EXIST PEER_URL_EXIST MEMBER_NOT_ENOUGH_STARTED MEMBER_NOT_LEARNER LEARNER_NOT_READY
        TOO_MANY_LEARNERS CLUSTER_ID_MISMATCH UNHEALTHY CLUSTER_VERSION_UNAVAILABLE DOWNGRADE_IN_PROCESS
        NO_INFLIGHT_DOWNGRADE""",
    "the caller has chosen the member": "NOT_LEADER BAD_LEADER_TRANSFEREE TIMEOUT_LEADER_TRANSFER",
    "it is about the request": """
        DEADLINE_EXCEEDED MISSING_LEADER_KEY RESPONSE_TOO_LARGE NOT_APPLIED CALLBACK_FAILED""",
}
"""The other errors that are not in the table, by the reason. NO_LEADER is that of the Election service."""


def sources_with(pattern: str) -> list[tuple[dict[str, object], str]]:
    """Return the globals and the text of each module that contains a pattern."""
    found = []
    for path in PACKAGE.rglob("*.py"):
        if re.search(pattern, text := path.read_text(encoding="utf-8")):
            name = ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)
            found.append((vars(importlib.import_module(name)), text))
    return found


@pytest.mark.long
def test_each_named_error_is_classified() -> None:
    others = {
        name.removeprefix("ERR_")
        for names, _ in sources_with(r"known_error\(")
        for name, error in names.items()
        if name.startswith("ERR_") and error.code not in CODES_ABOUT_REQUESTS and not state_of(error.message)
    }
    assert others == set(" ".join(NO_FAILOVER.values()).split()), "add it to MEMBER_ERRORS or NO_FAILOVER"


@pytest.mark.long
def test_each_report_of_lost_data_is_in_the_table() -> None:
    """These errors have no ``ERR_`` constants. Their text is a literal, a global or a local variable."""
    texts = []
    for names, source in sources_with(r"DATA_LOSS,"):
        nodes = list(ast.walk(ast.parse(source)))
        assigned = {
            ast.unparse(node.targets[0]): node.value for node in nodes if isinstance(node, ast.Assign)
        }
        for node in nodes:
            if isinstance(node, ast.Call) and node.args and ast.unparse(node.args[0]).endswith("DATA_LOSS"):
                name = ast.unparse(node.args[1])
                text = assigned.get(name, node.args[1])
                texts.append(names.get(name) or getattr(text, "values", [text])[0].value)
    assert {text for text in texts if not state_of(text)} == {errors.ERR_CORRUPT.message}


@asynccontextmanager
async def members(error: EtcdError, bad: int = 1) -> AsyncIterator[tuple[list[str], list[str]]]:
    """Yield two endpoints, and the paths of their calls. The first ``bad`` ones to get a call always fail."""
    failing: set[int] = set()
    paths: list[str] = []
    answers = {
        "Watch": pb.WatchResponse(header=HEADER, created=True),
        "LeaseKeepAlive": pb.LeaseKeepAliveResponse(header=HEADER, ID=1, TTL=60),
    }

    def answer(number: int, served: Served, stream: int, path: str) -> None:
        paths.append(path)
        method = path.rpartition("/")[2]
        if len(failing) < bad:
            failing.add(number)
        if number in failing and method != "MemberList":
            served.reply(stream, status=str(error.code), text=error.message)
        else:
            response = answers.get(method, pb.PutResponse(header=HEADER))
            served.reply(stream, response, status=None if method == "Watch" else "0")

    async with serving(partial(answer, 0)) as (one, _), serving(partial(answer, 1)) as (two, _):
        async with asyncio.timeout(WAIT_SECONDS):
            yield [one, two], paths


def outcome(
    error: EtcdError, path: str, *, bad: int = 1, one_member: bool = False, metadata: bytes = b""
) -> tuple[EtcdError | None, int]:
    """Make one call. Return its error, and how often the members have received it."""

    async def run() -> tuple[EtcdError | None, int]:
        async with members(error, bad) as (endpoints, paths):
            pool = MemberPool([*map(parse_address, endpoints)], ConnectionOptions(), one_member=one_member)
            try:
                for endpoint in endpoints:
                    await pool.reach(endpoint, None)
                await pool.unary(
                    path, b"", metadata=metadata, timeout_seconds=NEVER_SECONDS, repeatable=path == RANGE
                )
            except EtcdError as raised:
                return raised, paths.count(path)
            finally:
                await pool.close()
            return None, paths.count(path)

    return asyncio.run(run())


def text_of(error: EtcdError) -> str:
    return error.message[:40]


@pytest.mark.parametrize("one_member", [False, True])
@pytest.mark.parametrize("error", [*REFUSALS, *FAILURES], ids=text_of)
def test_a_read_moves_and_a_write_only_if_it_was_refused(error: EtcdError, one_member: bool) -> None:
    assert outcome(error, RANGE, one_member=one_member)[0] is None
    assert outcome(error, PUT, one_member=one_member) == ((None, 2) if error in REFUSALS else (error, 1))


def test_a_lock_call_that_an_outvoted_member_has_ended_is_not_repeated() -> None:
    assert outcome(OUTVOTED, "/v3lockpb.Lock/Lock") == (OUTVOTED, 1)


def test_a_write_that_requires_a_leader_moves_to_a_member_that_has_one() -> None:
    assert outcome(errors.ERR_NO_LEADER(), PUT, metadata=REQUIRE_LEADER) == (None, 2)


@pytest.mark.parametrize("error", [*REFUSALS, DAMAGED], ids=text_of)
def test_a_call_fails_with_the_cause_once_each_member_has_refused_it(error: EtcdError) -> None:
    assert outcome(error, RANGE, bad=2) == (error, 2)


@pytest.mark.parametrize("error", [OUTVOTED, DAMAGED], ids=text_of)
def test_a_watch_moves_unless_all_members_refuse_it(error: EtcdError) -> None:
    async def watch(bad: int) -> int:
        async with (
            members(error, bad) as (endpoints, paths),
            AsyncClient(endpoints, timeout=NEVER_SECONDS) as client,
            client.watch("k"),
        ):
            return paths.count("/etcdserverpb.Watch/Watch")

    assert asyncio.run(watch(1)) >= 2
    with pytest.raises(EtcdError) as raised:
        asyncio.run(watch(2))
    assert raised.value == error


@pytest.mark.parametrize("error", [OUTVOTED, ERR_VERIFY_ONLY()], ids=text_of)
def test_a_login_moves(error: EtcdError) -> None:
    async def run() -> None:
        async with members(error) as (endpoints, _), AsyncClient(endpoints, user="u", password="p") as client:
            assert await client.get("k") is None

    asyncio.run(run())


def test_an_outvoted_member_fails_the_health_check_with_a_read() -> None:
    async def run() -> None:
        async with members(OUTVOTED) as (endpoints, _), AsyncClient(endpoints) as client:
            with health_check(await client._session.channel.reach(None, None), b"", with_read=True) as status:
                assert (await status).message == WRONG_DATA

    asyncio.run(run())


def test_a_stream_that_the_proxy_forwards_moves() -> None:
    async def run() -> None:
        async with members(OUTVOTED) as (endpoints, _):
            upstream = Upstream(endpoints, ConnectionOptions(), 1000)
            async with upstream.failover_stream(RENEW, ()) as stream:
                stream.write(b"")
                assert pb.LeaseKeepAliveResponse.FromString(await stream.read()).TTL == 60
            await upstream.close()

    asyncio.run(run())


def test_a_renewal_of_etcd3_moves() -> None:
    def renew(endpoints: list[str]) -> int:
        each = [etcd3.Endpoint(*endpoint.split(":"), secure=False) for endpoint in endpoints]
        with etcd3.MultiEndpointEtcd3Client(each, failover=True) as client:
            return next(iter(client.refresh_lease(1))).TTL

    async def run() -> None:
        async with members(OUTVOTED) as (endpoints, _):
            assert await asyncio.to_thread(renew, endpoints) == 60

    asyncio.run(run())


@pytest.mark.long
@pytest.mark.parametrize("bad", [1, 2])
@pytest.mark.parametrize("command", ["lease keep-alive --once 1", "put k v"])
def test_kvorumctl_moves_or_names_the_cause(command: str, bad: int) -> None:
    async def run() -> None:
        async with members(OUTVOTED, bad) as (endpoints, _):
            words = ["--endpoints", ",".join(endpoints), *command.split()]
            program = Path(sys.executable).with_name("kvorumctl")
            process = await asyncio.create_subprocess_exec(program, *words, stderr=asyncio.subprocess.PIPE)
            _, text = await process.communicate()
            assert (process.returncode != 0) == (WRONG_DATA in text.decode()) == (bad == 2), text

    asyncio.run(run())


def test_a_single_renewal_moves_from_a_stalled_leader_of_etcd() -> None:
    stalled = EtcdError(errors.UNKNOWN, "not a primary lessor")

    def refresh(endpoints: list[str]) -> int:
        each = [etcd3.Endpoint(*endpoint.split(":"), secure=False) for endpoint in endpoints]
        with etcd3.MultiEndpointEtcd3Client(each, failover=True) as client:
            return next(iter(client.refresh_lease(1))).TTL

    async def run() -> None:
        async with members(stalled) as (endpoints, _), AsyncClient(endpoints) as client:
            assert await client.leases.renew(1) == 60
        async with members(stalled) as (endpoints, _):
            assert await asyncio.to_thread(refresh, endpoints) == 60

    asyncio.run(run())
