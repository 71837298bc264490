"""Rows with the CPU time of each method of the API. ``harness/go`` has a load with the name of each row.

Each row gets new members without TLS, so that it inherits no keys, leases or background work. Small requests
have 16 or 100 clients on ten connections, large ones have four, and an operator's commands have one. Each
call has a deadline. An operation that uses up its data, such as a compaction, runs once in a turn.

The default bcrypt cost is nearly all of the time of a first login or a password change in both servers.
Kvorum remembers that it has verified a password, so a repeated login has a row of its own.
"""

from dataclasses import dataclass
from functools import partial
from typing import Final

from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Row, Sample
from bench.harness.parts import go_load

TARGET: Final = 0.75
_MICROSECONDS: Final = {"µs": 1, "ms": 1000}


@dataclass(frozen=True, slots=True)
class Load:
    """A load, and the names of the gRPC methods that it must call, separated by spaces."""

    name: str
    methods: str
    title: str
    unit: str = "µs"
    target: float = TARGET
    keys: int = 0
    value_bytes: int = 0
    """The size of the store, for a load that walks it."""


def size_text(keys: int, value_bytes: int) -> str:
    """Return the size of a store for a title."""
    size = f"{value_bytes // 1000} kB" if value_bytes >= 1000 else f"{value_bytes} bytes"
    return f"{keys:,} values of {size}"


def other_sizes(keys: int, value_bytes: int) -> tuple[tuple[str, tuple[int, int]], ...]:
    """Return the suffix of each further row of a load that walks the store, with the size of its store."""
    return ("-small", (keys, 50)), ("-large", (200, 100_000)), ("-many", (10 * keys, value_bytes))


def _walk(name: str, method: str, title: str, target: float, keys: int, value_bytes: int) -> Load:
    return Load(name, method, f"{title} {size_text(keys, value_bytes)}", "ms", target, keys, value_bytes)


_WALKS: Final = (
    ("list-stream", "RangeStream", "a RangeStream of", 0.8, 10_000, 4000),
    ("compact", "Compact", "compacting six versions of", 0.8, 10_000, 256),
    ("hash-database", "Hash", "Hash of", TARGET, 20_000, 1000),
    ("hash-kv", "HashKV", "HashKV of", 1.3, 20_000, 1000),
    ("snapshot", "Snapshot", "a backup of", 0.8, 20_000, 1000),
    ("defragment", "Defragment", "defragmenting", TARGET, 20_000, 1000),
)

_GRPC: Final = (
    Load("get-2kB", "Range", "a linearizable get of 2 kB"),
    Load("get-serializable", "Range", "a serializable get of 2 kB"),
    Load("list-100", "Range", "listing 100 values of 500 bytes"),
    Load("list-10000", "Range", "listing 10,000 values of 256 bytes", "ms"),
    Load("list-40MB", "Range", "listing 10,000 values of 4 kB", "ms"),
    Load("list-keys", "Range", "listing 10,000 keys without values", "ms", 0.5),
    Load("list-count", "Range", "counting 10,000 keys"),
    Load("list-pages", "Range", "listing 5,000 values of 2 kB in pages, at a past revision", "ms"),
    Load("put-leased", "Put", "a put of 500 bytes with a lease"),
    Load("put-500kB", "Put", "a put of 500 kB", "ms"),
    Load("put-delete", "Put DeleteRange", "a put, and a delete that returns the value"),
    Load("delete-prefix", "DeleteRange", "deleting a prefix of 60,000 keys", "ms"),
    Load("txn-swap", "Txn", "a compare-and-swap of 6 kB"),
    Load("txn-mixed", "Txn", "a transaction that lists 100 keys or puts one"),
    Load("txn-128", "Txn", "a transaction of 128 puts"),
    Load("watch-create", "Watch", "creating a watch", target=0.5),
    Load("watch-cancel", "Watch", "creating and canceling a watch"),
    Load("watch-stream", "Watch", "opening and closing a stream with a watch"),
    Load("watch-progress", "Watch", "a progress request of a watch"),
    Load("watch-fan-out", "Watch", "a put for 1,000 watchers on 100 streams", "ms"),
    Load("watch-connections", "Watch", "a put for 200 watchers with a connection each", "ms"),
    Load("watch-catch-up", "Watch", "a watch that catches up on 2,000 events of 1 kB", "ms"),
    Load("lease-grant", "LeaseGrant", "granting a lease"),
    Load("lease-keepalive", "LeaseKeepAlive", "renewing a lease on a new stream", target=0.5),
    Load("lease-renew", "LeaseKeepAlive", "renewing a lease on an open stream"),
    Load("lease-ttl", "LeaseTimeToLive", "reading a lease's TTL and keys"),
    Load("lease-list", "LeaseLeases", "listing 1,000 leases"),
    Load("lease-revoke", "LeaseRevoke", "revoking 1,000 leases with a key each", "ms"),
    Load("lease-revoke-keys", "LeaseRevoke", "revoking a lease with 20,000 keys", "ms"),
    Load("lock", "Lock Unlock", "acquiring and releasing a free lock"),
    Load("lock-contended", "Lock Unlock", "a put under a lock that 16 clients want"),
    Load("lock-mutex", "Txn Watch", "a put under the Go client's mutex, which 16 clients want"),
    Load("election-campaign", "Campaign Resign", "winning an election and resigning"),
    Load("election-leader", "Leader", "reading an election's leader"),
    Load("election-proclaim", "Proclaim Observe", "proclaiming a value to an observer"),
    Load("member-list", "MemberList", "listing the members"),
    Load("status", "Status", "reading a member's status"),
    Load("alarm-list", "Alarm", "listing the alarms"),
    Load("downgrade", "Downgrade", "validating a downgrade"),
    *(_walk(*walk) for walk in _WALKS),
    Load("login-first", "Authenticate", "a user's first login", "ms"),
    Load("login", "Authenticate", "a repeated login", "ms"),
    Load(
        "auth-switch",
        "AuthEnable AuthDisable",
        "a repeated login, and disabling and enabling authentication",
        "ms",
    ),
    Load("auth-status", "AuthStatus", "reading the status of authentication"),
    Load("user-add", "UserAdd UserDelete", "adding and deleting a user without a password"),
    Load("user-password", "UserChangePassword", "changing a password", "ms"),
    Load("user-grant", "UserGrantRole UserRevokeRole", "granting and revoking a role"),
    Load("user-get", "UserGet", "reading a user"),
    Load("user-list", "UserList", "listing the users"),
    Load("role-add", "RoleAdd RoleDelete", "adding and deleting a role"),
    Load("role-grant", "RoleGrantPermission RoleRevokePermission", "granting and revoking a permission"),
    Load("role-get", "RoleGet", "reading a role"),
    Load("role-list", "RoleList", "listing the roles"),
)
_JSON_LIST: Final = Load("json-list-100", "", "listing 100 values of 500 bytes as JSON")
_HTTP: Final = (
    Load("json-put", "", "a put as JSON"),
    Load("json-get", "", "a linearizable get as JSON"),
    Load("lease-grant-json", "", "granting a lease as JSON"),
    Load("health", "", "GET /health"),
    Load("metrics", "", "GET /metrics", "ms"),
    _JSON_LIST,
)
_COMMON: Final = (
    *("get-2kB", "list-100", "put-leased", "txn-swap", "watch-fan-out", "lock", "election-campaign", "login"),
    *("lease-grant", "lease-keepalive", "lease-renew", "lease-ttl", "lease-revoke"),
)
"""The loads that are also sent to a follower."""


def _send(load: Load, bench: Bench) -> dict[str, float]:
    """Send a load to a follower, or to the only member. The CPU time is that of all members."""
    member = next((other for other in bench.cluster.members if other is not bench.member), bench.member)
    flags = "--settle", f"--duration={bench.sizes.method_seconds}s", f"--methods={load.methods}"
    size = f"--keys={load.keys}", f"--bytes={load.value_bytes}"
    took = go_load.turn(bench, [member], load.name, *flags, *size)
    can_ask = load.methods != "Authenticate"  # Status then needs a token
    if can_ask and bench.cluster.members != [member] and bench.cluster.wait_leader() is member:
        raise LoadError("the follower has become the leader")
    return took


def _cost(load: Load, bench: Bench) -> Sample:
    return Sample(_send(load, bench)["cpu"] / _MICROSECONDS[load.unit])


def _json_list_seconds(bench: Bench) -> Sample:
    took = _send(_JSON_LIST, bench)
    return Sample(took["seconds"] / took["count"] * 1000)


def _row(load: Load, name: str = "{}", title: str = "{}") -> Row:
    names = name.format(load.name), f"CPU time: {title.format(load.title)}"
    measure = partial(_cost, load)
    return Row(*names, COST, load.unit, load.target, measure, (go_load.OWN_LOAD,), load.methods.split())


GRPC: Final = tuple(map(_row, _GRPC))
FOLLOWER: Final = tuple(
    _row(load, "follower-{}", "{}, through a follower") for load in _GRPC if load.name in _COMMON
)
BULK: Final = tuple(
    _row(_walk(name, method, title, target, *size), f"{{}}{suffix}")
    for name, method, title, target, keys, value_bytes in _WALKS
    for suffix, size in other_sizes(keys, value_bytes)
)
"""The loads that walk the store, with small and large values, and with ten times the keys."""
HTTP: Final = (
    *map(_row, _HTTP),
    Row(
        "json-list-time",
        "Duration: 1,000 lists of 100 values as JSON, 16 clients",
        COST,
        "s",
        1.0,
        _json_list_seconds,
        (go_load.OWN_LOAD,),
    ),
)
