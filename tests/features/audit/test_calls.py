"""The lines of real members: every API, every method, clients that leave, and the search from outside."""

import json
import subprocess
import sys
import urllib.error
import urllib.request
from base64 import b64encode
from contextlib import suppress
from pathlib import Path

import grpc
import pytest

from kvorum.api import gate
from kvorum.client import Client
from kvorum.features.audit import routes, subjects
from kvorum.proto import rpc_pb2 as pb
from tests.api.route_rules import GRPC, PEERS, ROUTE_RULES
from tests.api.test_gate import LEASE, REQUESTS
from tests.state.auth.users import Users
from tests.support import client as raw
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients import websocket
from tests.support.clients.console import RefusedCallError, console_of
from tests.support.cluster import forming
from tests.support.waiting import wait_until

SECRET = "classified"
"""It is in each value and password."""


def test_no_method_or_route_is_forgotten():
    methods = [path for path in gate.RPC_RULES if not path.startswith(subjects.READING_PACKAGES)]
    methods.append(gate.SCRUB)
    assert sorted(map(subjects.call_name, methods)) == sorted([*subjects.RECORDED, *subjects.READS])
    assert {subjects.call_name(path) for path in methods if gate.RPC_RULES[path] == gate.ROOT} <= {
        *subjects.RECORDED
    }
    guarded = {path.rstrip("/") for path, rule in ROUTE_RULES.items() if rule.startswith("v2")}
    assert set(routes.ROUTES) == guarded | {"", "/new", "/members/promote"}
    others = {rule for rule in ROUTE_RULES.values() if not rule.startswith("v2")}
    assert others == {gate.OPEN, GRPC, PEERS}


class Trail:
    """Reads the new lines of an audit file."""

    def __init__(self, path):
        self.path, self._seen = path, 0

    def next(self, call):
        """Return the next line of a call, without its time."""

        def look():
            found = [json.loads(line) for line in self.path.read_text().split("\n")[:-1]]
            return next(
                (one for one in enumerate(found) if one[0] >= self._seen and one[1]["call"] == call), None
            )

        at, line = wait_until(look, f"a line of {call}")
        self._seen = at + 1
        del line["time"]
        return line

    def says(self, call, **wanted):
        line = self.next(call)
        assert {name: line.get(name) for name in wanted} == wanted, line


def http(member, method, path, body="", login="", context=None, **headers):
    if login:
        headers["Authorization"] = f"Basic {b64encode(login.encode()).decode()}"
    request = urllib.request.Request(member.url + path, body.encode(), headers, method=method)
    try:
        with urllib.request.urlopen(request, context=context) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.read()


def ctl(member, *words):
    command = [str(Path(sys.executable).with_name("kvorumctl")), f"--endpoints={member.url}", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def put(key):
    return {"op": "put", "key": key}


def check_keys_and_leases(member, trail):
    with raw.Client(member.endpoint) as client:
        client.grant(600, LEASE)
        trail.says("Lease/LeaseGrant", lease="000000000000004d", ttl=600)
        client.put(b"/a/1", SECRET.encode(), lease=LEASE)
        trail.says("KV/Put", keys=[put("/a/1")], result="OK", revision=2, user=None)
        never = pb.Compare(key=b"none", target="VERSION", version=5)
        inner = pb.TxnRequest(
            compare=[never], success=[raw.op_put(b"no", b"")], failure=[raw.op_put(b"/a/2", b"")]
        )
        client.call(
            "etcdserverpb.KV/Txn",
            pb.TxnRequest(compare=[never], success=[raw.op_put(b"no", b"")]),
            pb.TxnResponse,
        )
        txn = pb.TxnRequest(
            success=[pb.RequestOp(request_txn=inner), raw.op_delete(b"x"), raw.op_range(b"r")]
        )
        client.call("etcdserverpb.KV/Txn", txn, pb.TxnResponse)
        trail.says("KV/Txn", keys=[put("/a/2"), {"op": "delete", "key": "x", "deleted": 0}], revision=3)
        client.revoke(LEASE)
        trail.says("Lease/LeaseRevoke", keys=[{"op": "delete", "key": "/a/1"}], revision=4)
        client.delete(b"/a/", b"/a0", prev_kv=True)
        trail.says("KV/DeleteRange", keys=[{"op": "delete", "key": "/a/", "end": "/a0", "deleted": 1}])
        client.put(b"brief", b"", lease=client.grant(1).ID)
        trail.says("Lease/Expire", keys=[{"op": "delete", "key": "brief"}], address=None)
        for value in (b"v", b"v" * 300):  # of two keys in a request, the second one counts
            twice = pb.PutRequest(key=b"decoy", value=value).SerializeToString() + b"\x0a\x01k"
            client.channel.unary_unary("/etcdserverpb.KV/Put")(twice)
            trail.says("KV/Put", keys=[put("k")])
            client.put(b'"\\', value)
            trail.says("KV/Put", keys=[put('"\\')])
            revision = client.put(b"short", value).header.revision
            trail.says("KV/Put", keys=[put("short")], result="OK", revision=revision)


def check_v2(member, trail):
    http(member, "POST", "/v2/keys/queue", f"value={SECRET}", **{"X-Forwarded-For": "192.0.2.1:1"})
    line = trail.next("v2/keys POST")
    assert line["keys"] == [put(f"/queue/{line['index']:020d}")]
    assert line["address"].startswith("127.0.0.1:")
    http(member, "PUT", "/v2/keys" + line["keys"][0]["key"], f"value=1&prevValue={SECRET}2")
    trail.says("v2/keys PUT", result="PreconditionFailed", error="Compare failed")
    http(member, "PUT", "/v2/auth/users/root", json.dumps({"user": "root", "password": SECRET}))
    trail.says("v2/users PUT", name="root", result="OK")
    http(member, "PUT", "/v2/auth/enable")
    http(member, "GET", "/v2/auth/users", login=f"root:{SECRET}2")
    trail.says("v2/users GET", result="Unauthorized", user=None, login="root")
    http(member, "DELETE", "/v2/keys/queue?recursive=true", login=f"root:{SECRET}")
    trail.says("v2/keys DELETE", user="root", result="OK")
    guests = {"role": "guest", "grant": {"kv": {"read": ["/*"], "write": ["/*"]}}}  # which opens v3, too
    http(member, "PUT", "/v2/auth/roles/guest", json.dumps(guests), login=f"root:{SECRET}")
    trail.says("v2/roles PUT", name="guest", result="OK")
    assert console_of(member).call("audit", key="/queue", prefix=True)["lines"] == []  # v3 has no root yet
    token = http(member, "PUT", "/new").decode().rpartition("/")[2]
    http(member, "PUT", f"/{token}/1", "value=a")
    trail.says("discovery PUT", result="OK")
    assert token not in trail.path.read_text()


def check_every_method(users, trail):
    """Call each method without a login: all but the open ones leave a line."""
    for path, rule in gate.RPC_RULES.items():
        body = REQUESTS[path].SerializeToString() if path in REQUESTS else b""
        if rule != gate.OPEN:
            call = users.with_metadata("x", "y").channel.stream_stream(path)(iter([body]), timeout=10)
            with suppress(grpc.RpcError):
                next(call, None)
            call.cancel()
            assert "user name is empty" in trail.next(subjects.call_name(path))["error"], path


@pytest.mark.slow
def test_every_api(tmp_path):
    trail = Trail(tmp_path / "audit.log")
    flags = [f"--audit-log={trail.path}", "--bcrypt-cost=4", "--enable-v2", "--enable-discovery-service"]
    with process.Member(process.kvorum(), tmp_path / "d", flags=flags) as member:
        check_keys_and_leases(member, trail)
        check_v2(member, trail)
        users = Users(member.endpoint)
        users.add("root", "root", password=SECRET)
        users.add("eve", password=SECRET)
        users.enable()
        check_every_method(users, trail)
        root = users.log_in("root", SECRET)
        trail.says("Auth/Authenticate", name="root", result="OK")
        token = root.metadata[0][1]
        users.close()
        http(member, "POST", "/v3/lock/lock", '{"name": "bA=="}', Authorization=token)
        trail.says("Lock/Lock", user="root", keys=[put("l/") | {"end": "l0"}], result="OK")
        with websocket.connect(f"ws://{member.endpoint}/v3/kv/put", subprotocols=["Bearer", token]) as socket:
            socket.send('{"key": "dw=="}')
            socket.recv()
        trail.says("KV/Put", user="root", keys=[put("w")])
        with Client(member.endpoint, user="root", password=SECRET) as client:
            assert b"".join(client.maintenance.snapshot())
        trail.says("Maintenance/Snapshot", user="root", result="OK")
        console = console_of(member)
        login = console.log_in("root", SECRET)
        console.call("put", login=login, key="c", value=SECRET, mod_revision=0)
        (line,) = console.call("audit", login=login, key="c")["lines"]
        assert (line["user"], line["via"], line["address"].partition(":")[0]) == (
            "root",
            "console",
            "127.0.0.1",
        )
        with pytest.raises(RefusedCallError, match="denied"):
            console.call("audit", login=console.log_in("eve", SECRET))
        printed = ctl(member, f"--user=root:{SECRET}", "audit", "/a/2", "--since=1h").stdout.splitlines()
        assert 'KV/DeleteRange  delete prefix "/a/" (1 deleted)  OK revision=5  on default' in printed[0]
    assert not any(secret in trail.path.read_text() for secret in (SECRET, token.partition(".")[0]))


@pytest.mark.long
def test_certificates_and_a_client_that_leaves(tmp_path):
    trail, authority = Trail(tmp_path / "audit.log"), Authority(tmp_path / "tls")
    own, app = authority.issue("member"), authority.issue("app", common_name="app\x1b[2J")
    files = {"cert-file": own.cert, "key-file": own.key, "trusted-ca-file": authority.path}
    flags = [f"--{side}{name}={path}" for name, path in files.items() for side in ("", "peer-")]
    with forming(tmp_path, [process.kvorum()], flags, credentials=authority.credentials(app)) as cluster:
        first = cluster.members[0]
        second = cluster.join(process.kvorum(), [f"--audit-log={trail.path}"])
        http(second, "POST", "/v3/kv/put", '{"key": "YQ=="}', context=authority.context(app))
        trail.says("KV/Put", certificate="app\x1b[2J", user=None)
        cluster.lead(second)
        hasty = cluster.fresh_client(second, 0.5)
        first.pause()
        with hasty, pytest.raises(grpc.RpcError):
            hasty.put(b"b", b"v")
        trail.says("KV/Put", keys=[put("b")], result="Canceled")
        first.resume()
        trail.says("KV/Put", keys=[put("b")], result="OK", late=True, certificate="app\x1b[2J")
        done = ctl(first, *authority.ctl_flags(app), "audit", "a")
        assert 'certificate="app\\x1b[2J"' in done.stdout
        assert done.returncode == 1
        assert done.stderr.startswith('Member "m1": it runs without --audit-log.\n')
