"""Each call of the table, with valid fields: strangers get no data, and neither they nor reads change any."""

import asyncio
import json
import urllib.request
from base64 import b64encode
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

import pytest

from kvorum.client import EVERYTHING, Client, prefix
from kvorum.console import LOGIN_HEADER, table
from kvorum.console.clusters import ShownCluster
from kvorum.console.server import ConsoleServer
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS, grant
from tests.state.auth.users import http_ask
from tests.support import process
from tests.support.clients.console import Console, ServedConsole, console_of
from tests.support.process import Member

pytestmark = pytest.mark.long

HIDDEN: Final = "classified"
"""It is in each key, value, user and role that a stranger must not see."""
KEY: Final = f"{HIDDEN}/7"
"""It has revision 2 and lease 7, so it is also a lock."""
V2_ROOT: Final = {"user": "root", "password": "secret"}
READS: Final = [name for name in (*table.READS, *table.FILES) if name != "simulate"]
"""The simulator does not use the cluster. With its low priority, it is slow on a busy machine."""
FOR_ALL: Final = ("readable", "check_yaml", "transaction_code")
"""Calls that need no login, because they ask no member."""
FOR_USERS: Final = (
    "revision_at",
    "revision_times",
    "request_limits",
    "leases",
    "preview_revoke",
    "doctor",
    "members",
    "raft",
    "charts",
    "users",
)
"""Calls that need a login, but no permission."""
ENDLESS: Final = ("changes", "events", "v2_node", "leases", "locks", "members", "raft", "charts")
"""Streams of which only the first message is read."""


def v2(member: Member, method: str, path: str, body: str = "") -> bytes:
    headers = {"Authorization": f"Basic {b64encode(b'root:secret').decode()}"}
    request = urllib.request.Request(f"{member.url}/v2/{path}", body.encode(), headers, method=method)
    with urllib.request.urlopen(request) as response:
        return bytes(response.read())


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    """A member that checks the users of both APIs. The user eve has no role."""
    directory = tmp_path_factory.mktemp("every_call") / "member.etcd"
    with Member(process.kvorum(), directory, flags=[*CHEAP_PASSWORDS, "--enable-v2"]) as member:
        with Client(member.endpoint) as client:
            grant(client, 7, KEY, value=HIDDEN)
            client.put(HIDDEN, HIDDEN)
            client.delete(HIDDEN)
            client.roles.add(HIDDEN)
            client.roles.grant(HIDDEN, prefix(HIDDEN), "read")
            for user in ("eve", HIDDEN):
                client.users.add(user, "secret")
            client.users.grant(HIDDEN, HIDDEN)
            client.members.add(["http://127.0.0.1:1"], learner=True)
        v2(member, "PUT", "keys/old", f"value={HIDDEN}")
        v2(member, "PUT", "auth/users/root", json.dumps(V2_ROOT))
        enable_root(member.endpoint)
        assert http_ask("PUT", f"{member.url}/v2/auth/enable", user="root:secret")[0] == 200
        yield member


def state(member: Member) -> object:
    with Client(member.endpoint, user="root", password="secret") as root:
        return (
            root.range(EVERYTHING).revision,
            root.count(EVERYTHING, revision=1),  # this fails after a compaction
            root.leases.list(),
            list(root.members.list()),
            {user: root.users.roles(user) for user in root.users.list()},
            {role: root.roles.permissions(role) for role in root.roles.list()},
            v2(member, "GET", "keys/?sorted=true"),
        )


@pytest.fixture(scope="module")
def fields(guarded: Member) -> dict[str, dict[str, Any]]:
    """Valid fields for each call. Calls ignore the fields that they do not need."""
    with Client(guarded.endpoint, user="root", password="secret") as root:
        voter, learner = (f"{one.id:x}" for one in sorted(root.members.list(), key=lambda m: m.is_learner))
    item = {"key": KEY, "end": "", "value": "new", "revision": 2}
    keys = item | {"prefix": "", "separator": "/", "mod_revision": 2, "text": "class", "within": "both"}
    rows = [item | {"kind": "reset", "value": ""}]
    many = {"selected": [{"key": "", "is_branch": True}], "rows": rows, "max_ops": 9, "max_bytes": 9999}
    spans = [{"first": 3, "last": 3}]
    piece = b64encode(json.dumps({"text": {KEY: "new"}}).encode()).decode()
    steps = {"when": [], "then": [{"action": "delete", "key": "", "is_prefix": True}], "otherwise": []}
    modified = json.loads(v2(guarded, "GET", "keys/old"))["node"]["modifiedIndex"]
    groups: dict[str, dict[str, Any]] = {
        "audit readable request_limits locks doctor members raft charts users": {},
        "list revision_span get changes history check_yaml search deleted put delete compact": keys,
        "space sizes": keys | {"ranges": [{"first": KEY, "last": KEY}]},
        "events": {"prefix": "", "after": 1, "replay": True},
        "top locked_out": {},
        "outcome": keys,
        "revision_at": {"time": 2**50},
        "revision_times": {"revisions": [{"revision": 2}]},
        "slow": {},
        "plan_import": many | {"piece": piece, "is_last": True, "encoding": "", "leased": ""},
        "export_revision": many,
        "plan_delete plan_revert plan_undo write_batch export": many | {"revision": 2, "spans": spans},
        "plan_restore": many | {"prefix": "", "first": 4, "last": 4},
        "plan_copy": many | {"source": "", "target": "new/"},
        "transaction transaction_code": steps,
        "v2_node v2_outcome v2_put v2_delete": {"key": "/old", "value": "new", "modified": modified},
        "leases preview_revoke revoke_lease": {"id": "7", "digest": "denied"},
        "add_learner": {"peer_urls": "http://127.0.0.1:2"},
        "promote_member remove_member": {"id": learner, "voters": voter},
        "move_leader defragment disarm snapshot": {"id": voter, "kind": "NOSPACE"},
        "add_user add_role": {"user": "new", "password": "new", "role": "new"},
        "check_access delete_user change_password": {"user": HIDDEN, "key": KEY, "password": "new"},
        "delete_role revoke_role": {"user": HIDDEN, "role": HIDDEN},
        "preview_access": {"change": "delete_user", "user": HIDDEN},
        "grant_role": {"user": "eve", "role": "root"},
        "set_permission": {"role": HIDDEN, "access": "readwrite", "kind": "all", "start": ""},
    }
    return {name: given for names, given in groups.items() for name in names.split()}


def ask(console: ServedConsole, name: str, given: object, login: str) -> tuple[str, bool]:
    """Return the kind of a call's error or "", and whether the answer has hidden data."""
    headers = console.headers | ({LOGIN_HEADER: login} if login else {})
    with console.request("POST", f"/console/api/{name}", json.dumps(given).encode(), headers) as response:
        text = b"".join(islice(response, 1 if name in ENDLESS else None))
    last = text.splitlines()[-1]
    kind = json.loads(last)["error"] if last.startswith(b'{"error"') else ""
    return kind, HIDDEN.encode() in text or b64encode(HIDDEN.encode()) in text


@pytest.mark.parametrize("user", ["", "eve"])
def test_a_stranger_gets_no_data_and_changes_nothing(
    user: str, guarded: Member, fields: dict[str, Any]
) -> None:
    console, before = console_of(guarded), state(guarded)
    login = user and console.log_in(user, "secret")
    answers = {name: ask(console, name, fields[name], login) for name in (*READS, *table.WRITES)}
    answered = {name: kind for name, (kind, _) in answers.items() if kind not in ("login", "denied")}
    assert answered == dict.fromkeys((FOR_ALL + FOR_USERS) if user else FOR_ALL, "")
    assert not [name for name, (_, has_data) in answers.items() if has_data]
    assert state(guarded) == before


def test_the_simulator_needs_a_login(guarded: Member) -> None:
    assert console_of(guarded).call("simulate", seed=1, bug="")["error"] == "login"


def test_the_simulator_does_not_run_while_the_member_cannot_check_the_caller(tmp_path) -> None:
    async def simulate():
        cluster = ShownCluster("away", {"endpoints": f"unix://{tmp_path}/none"}, read_only=False)
        console = ConsoleServer([cluster], access_key=None)
        async with await asyncio.get_running_loop().create_server(console.http.protocol, "127.0.0.1") as port:
            served = ServedConsole(f"http://127.0.0.1:{port.sockets[0].getsockname()[1]}")
            answer = await asyncio.to_thread(served.call, "simulate", seed=1, bug="")
            await console.close()
            return answer

    assert asyncio.run(simulate()).get("error") == "unavailable"


def test_root_changes_nothing_on_a_read_only_console(guarded: Member, fields: dict[str, Any]) -> None:
    before = state(guarded)
    with Console("--endpoints", guarded.endpoint, "--read-only") as console:
        login = console.log_in("root", "secret")
        answers = {name: ask(console, name, V2_ROOT | given, login) for name, given in fields.items()}
    kinds = {name: kind for name, (kind, _) in answers.items()}
    assert kinds == dict.fromkeys(READS, "") | dict.fromkeys(table.WRITES, "read_only")
    assert all(answers[name][1] for name in ("get", "search", "locks", "users", "v2_node", "export"))
    assert state(guarded) == before
