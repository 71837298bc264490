"""The kinds of requests. Each function sends a few that belong together, and undoes its changes.

mypyc keeps integers below 2**62 in a machine word and allocates larger ones, so only those can leak.
"""

import base64
from contextlib import suppress

import pytest

from tests.system.leaks.callers import JSON_PATHS, METHODS, Calls, RefusedError

FLAGS = "--enable-v2", "--enable-pprof", "--metrics=extensive", "--bcrypt-cost=4"
NO_ELECTIONS = "--election-timeout=5000", "--heartbeat-interval=250"
"""Flags with which a busy machine causes no election, which would fail a request."""
LARGE = (1 << 62) + 12345
LEASE, UNKNOWN = LARGE + 1, LARGE + (1 << 61)
KEY = {"key": b"kept"}
ALL = {"key": b"\0", "range_end": b"\0"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
JSON = {"Content-Type": "application/json"}


def prepare(call):
    """Create what all kinds rely on."""
    call("LeaseGrant", ID=LEASE, TTL=36_000)
    call("Put", **KEY, value=b"value", lease=LEASE)
    call("Compact", revision=call("Put", key=b"other").header.revision)
    for name in ("root", "reader"):
        call("UserAdd", name=name, password="secret")
        call("RoleAdd", name=name)
        call("UserGrantRole", user=name, role=name)
    call("RoleGrantPermission", name="reader", perm=KEY)


def reads(call):
    call("Range", **ALL)
    call("Range", **ALL, serializable=True, limit=LARGE, max_mod_revision=UNKNOWN, sort_target="MOD")


def writes(call):
    call("Put", key=b"a", value=b"1", lease=LEASE)
    call("Put", key=b"a", value=b"2", ignore_lease=True, prev_kv=True)
    call("DeleteRange", key=b"a", range_end=b"b", prev_kv=True)


def transactions(call):
    nested = {"request_txn": {"success": [{"request_range": ALL}]}}
    compare = [{**KEY, "target": "LEASE", "lease": LEASE}]
    call("Txn", compare=compare, success=[{"request_put": {"key": b"a", "lease": LEASE}}, nested])
    compare = [{**KEY, "target": "MOD", "mod_revision": UNKNOWN}]
    call("Txn", compare=compare, failure=[{"request_delete_range": {"key": b"a", "prev_kv": True}}])


def refused_keys(call):
    call.refused("Range", **KEY, revision=UNKNOWN)
    call.refused("Range", **KEY, revision=1)
    call.refused("Put", **KEY, lease=UNKNOWN)
    call.refused("Put", key=b"missing", ignore_value=True)
    call.refused("DeleteRange")
    call.refused("Txn", success=[{"request_put": KEY}] * 2)
    call.refused("Compact", revision=UNKNOWN)


def compactions(call):
    call("Compact", revision=call("Put", **KEY, lease=LEASE).header.revision)


def leases(call):
    call("LeaseGrant", ID=LARGE, TTL=600)
    call("Put", key=b"a", lease=LARGE)
    call("LeaseTimeToLive", ID=LARGE, keys=True)
    call("LeaseLeases")
    call("LeaseRevoke", ID=LARGE)


def refused_leases(call):
    call.refused("LeaseGrant", ID=LEASE, TTL=600)
    call.refused("LeaseGrant", TTL=LARGE)
    call.refused("LeaseRevoke", ID=UNKNOWN)
    assert call("LeaseTimeToLive", ID=UNKNOWN).TTL == -1


def renewals(call):
    assert call("LeaseKeepAlive", ID=LEASE).TTL
    assert not call("LeaseKeepAlive", ID=UNKNOWN).TTL


def watches(call):
    revision = call("Put", **KEY, lease=LEASE).header.revision
    watch = {**KEY, "watch_id": LARGE, "prev_kv": True}
    assert call("Watch/Watch", 2, create_request={**watch, "start_revision": revision}).events
    assert call("Watch/Watch", 2, create_request={**watch, "start_revision": 1}).canceled


def locks(call):
    call("Unlock", key=call("Lock", name=b"lock", lease=LEASE).key)
    call.refused("Lock", name=b"lock", lease=UNKNOWN)


def elections(call):
    leader = call("Campaign", name=b"election", lease=LEASE).leader
    call("Proclaim", leader=leader, value=b"value")
    call("Leader", name=b"election")
    call("Observe", name=b"election")
    call("Resign", leader=leader)
    call.refused("Proclaim", leader=leader)
    call.refused("Leader", name=b"election")


def members(call):
    known = call("MemberList", linearizable=True).members[0]
    call("MemberUpdate", ID=known.ID, peerURLs=known.peerURLs)
    call.refused("MemberAdd", peerURLs=known.peerURLs, isLearner=True)
    call.refused("MemberRemove", ID=UNKNOWN)
    call.refused("MemberPromote", ID=UNKNOWN)
    call.refused("MoveLeader", targetID=UNKNOWN)


def maintenance(call):
    for name in ("Status", "Hash", "HashKV", "Alarm"):
        call(name)
    call.refused("HashKV", revision=UNKNOWN)
    call.refused("Downgrade", version="1.0")


def copies(call):
    call("Snapshot")
    call("Defragment")


def users(call):
    call("UserAdd", name="u", password="one")
    call("UserChangePassword", name="u", password="two")
    call("UserGrantRole", user="u", role="reader")
    call("UserGet", name="u")
    call("UserList")
    call("UserRevokeRole", name="u", role="reader")
    call("UserDelete", name="u")
    call.refused("UserDelete", name="u")


def roles(call):
    call("RoleAdd", name="r")
    call("RoleGrantPermission", name="r", perm=KEY)
    call("RoleGet", role="r")
    call("RoleList")
    call("RoleRevokePermission", role="r", **KEY)
    call("RoleDelete", role="r")
    call.refused("RoleGet", role="r")


def logins(call):
    """Turning authentication off discards the tokens, which would otherwise stay until they expire."""
    call("AuthEnable")
    call.refused("Authenticate", name="root", password="wrong")
    root, reader = (call("Authenticate", name=name, password="secret").token for name in ("root", "reader"))
    for _ in range(12):  # a login is costly, but its use is not
        for call.caller.token in ("", "invalid.1", reader):
            call.refused("Put", **KEY)
        call("Range", **KEY)
    call.caller.token = root
    call("Put", **KEY, lease=LEASE)
    call("AuthStatus")
    call("AuthDisable")
    for other in call.caller.others:  # it requires a login until it has applied that
        _expect(other, 200, "GET /readyz/linearizable_read")
    call.caller.reconnect()


def standard_services(call):
    call("Health/Check")
    call("Health/List")
    call("Health/Watch")
    call.refused("Health/Check", service="unknown")
    for version in ("v1", "v1alpha"):
        call(f"{version}.ServerReflection/ServerReflectionInfo", list_services="*")


def inspections(call):
    revision = call("RangeStream", **ALL).range_response.header.revision
    for name in ("Vitals", "Samples", "Top", "Slow", "TraceRaft"):
        call(name)
    call("Sizes", **ALL)
    call("RevisionTimes", revisions=[revision, UNKNOWN])
    call("LastChange", **KEY, revision=revision)
    call("Search", **KEY, limit=1)
    with suppress(RefusedError):
        call("RevisionAt", time_ms=LARGE)


def scrubs(call):
    call("Scrub/Run", 100)


def malformed_messages(call):
    paths = [path for path, method in METHODS.items() if method.input_type.fields]
    for path in (*paths, "/unknown.Service/Method"):
        with pytest.raises(RefusedError):
            call.caller.raw_grpc(path, [b"\xff"])
    call.caller.reconnect()


def malformed_json(caller):
    for path in (path for paths in JSON_PATHS.values() for path in paths):
        for method, body in (("POST", "{]"), ("GET", None), ("PUT", None)):
            assert caller.http(method, path, body)[0] < 502
    _expect(caller, 404, "GET /v3/unknown", "GET /unknown")
    _expect(caller, 307, "GET //version")


def probes(caller):
    checks = "/data_corruption", "/linearizable_read", "/non_learner", "/serializable_read", "?verbose"
    _expect(caller, 200, "GET /health", "GET /livez", "GET /livez/serializable_read", "GET /version")
    _expect(caller, 200, *(f"GET /readyz{check}" for check in checks))


def metrics(caller):
    _expect(caller, 200, "GET /metrics")


def pages(caller):
    _expect(caller, 200, "GET /openapi.json", "GET /debug/vars", "GET /self-repair")
    _expect(caller, 200, *(f"GET /debug/pprof/{name}" for name in ("", "cmdline", "goroutine")))
    _expect(caller, 200, "GET /debug/pprof/profile?seconds=0.001")
    _expect(caller, None, "GET /stopz")


def console(caller):
    _expect(caller, None, "GET /console", "GET /console/")


def v2_keys(caller):
    _expect(caller, 201, "PUT /v2/keys/d/a?ttl=600", "POST /v2/keys/d", body="value=1", headers=FORM)
    _expect(caller, 200, "PUT /v2/keys/d/a?prevValue=1", "GET /v2/keys?recursive=true&quorum=true")
    _expect(caller, 200, "HEAD /v2/keys", "HEAD /v2/keys/d", "DELETE /v2/keys/d?recursive=true")
    caller.abandon("GET", f"/v2/keys/d?wait=true&waitIndex={LARGE}")


def v2_errors(caller):
    _expect(caller, 404, "GET /v2/keys/missing", f"DELETE /v2/keys/missing?prevIndex={LARGE}")
    _expect(caller, 400, "PUT /v2/keys/a?ttl=x")
    _expect(caller, None, "PUT /v2/keys", "DELETE /v2/keys", "POST /v2/keys?ttl=x")


def v2_cluster(caller):
    _expect(caller, 200, "GET /v2/members", "GET /v2/members/leader", "GET /v2/machines", "HEAD /v2/machines")
    _expect(caller, None, *(f"GET /v2/stats/{name}" for name in ("self", "store", "leader")))
    for path in ("/v2/members", f"/v2/members/{UNKNOWN:x}"):
        _expect(caller, None, f"POST {path}", f"PUT {path}", f"DELETE {path}", body="{}", headers=JSON)


def v2_users(caller):
    headers = JSON | {"Authorization": "Basic " + base64.b64encode(b"u:secret").decode()}
    _expect(caller, 201, "PUT /v2/auth/roles/r", body='{"role":"r"}', headers=headers)
    _expect(caller, 201, "PUT /v2/auth/users/u", body='{"user":"u","password":"secret"}', headers=headers)
    _expect(caller, 200, "GET /v2/auth/enable", "GET /v2/auth/roles", "GET /v2/auth/users", headers=headers)
    _expect(caller, 200, "DELETE /v2/auth/users/u", "DELETE /v2/auth/roles/r")


def peer_requests(caller):
    """The other kinds cause the usual traffic between members. These requests are rare, or are refused."""
    paths = "", "/care", "/digest", "/hashkv", "/kvorum/v2", "/kvorum/v2/tree", "/standing"
    _expect(caller, None, *(f"GET /members{path}" for path in paths), peer=True)
    _expect(caller, None, "GET /downgrade/enabled", "GET /raft/probing", "GET /version", peer=True)
    _expect(caller, None, f"GET /raft/stream/message/{UNKNOWN:x}", peer=True)
    paths = (
        *(f"/leases{path}" for path in ("", "/internal", "/kvorum", "/kvorum-ttl")),
        *(f"/members/{path}" for path in ("kvorum/v2/compare", f"promote/{UNKNOWN}", "standing")),
        *(f"/raft{path}" for path in ("", "/snapshot", "/kvorum-snapshot/records-1-format-4")),
    )
    _expect(caller, None, *(f"POST {path}" for path in paths), body=b"\xff", peer=True)


def _expect(caller, status, *requests, **options):
    """Send requests. Without a status, any response will do."""
    for request in requests:
        found, body = caller.http(*request.split(), **options)
        assert status in (None, found), f"{request}: {found} {body}"


def _over(protocol, *kinds):
    return {
        f"{kind.__name__} over {protocol}": lambda caller, kind=kind: kind(Calls(caller, protocol))
        for kind in kinds
    }


_BOTH = reads, writes, transactions, refused_keys, compactions, leases, refused_leases, renewals, watches
_BOTH += locks, elections, members, maintenance, copies, users, roles, logins
_HTTP = malformed_json, probes, metrics, pages, console, peer_requests
_HTTP += v2_keys, v2_errors, v2_cluster, v2_users
KINDS = (
    _over("gRPC", *_BOTH, standard_services, inspections, scrubs, malformed_messages)
    | _over("JSON", *_BOTH)
    | _over("WebSocket", reads, refused_leases, renewals, watches)
    | {kind.__name__: kind for kind in _HTTP}
)
"""Functions that take a ``Caller``, by name."""
COSTLY = ("copies", "logins", "scrubs", "inspections", "pages", "malformed", "metrics")
"""These kinds take long, so they are repeated less often, and only larger leaks are found."""
