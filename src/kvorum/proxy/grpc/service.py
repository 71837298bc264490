"""All methods of the v3 API, and how the proxy forwards them.

A read-only method may be retried at another member after any failure. Other methods are retried only if the
request was certainly not sent. Source of behaviour: etcd ``server/proxy/grpcproxy``, ``client/v3/retry.go``.
"""

from typing import Final

from kvorum.client.namespace import Namespace
from kvorum.net.grpc.server import GrpcServer
from kvorum.proxy.grpc.kv import KvProxy
from kvorum.proxy.grpc.leasing import LeasedKeys
from kvorum.proxy.grpc.members import ClusterProxy
from kvorum.proxy.grpc.passthrough import MethodWrapper, Passthrough
from kvorum.proxy.grpc.watching import WatchProxy

_KEEP_ALIVE: Final = "/etcdserverpb.Lease/LeaseKeepAlive"

READ_ONLY: Final = {
    "etcdserverpb.Lease": ("LeaseLeases",),
    "etcdserverpb.Maintenance": ("Status", "Hash", "HashKV"),
    "etcdserverpb.Auth": ("AuthStatus", "Authenticate", "UserGet", "UserList", "RoleGet", "RoleList"),
    "v3electionpb.Election": ("Leader",),
}

MODIFYING: Final = {
    "etcdserverpb.KV": ("Compact",),
    "etcdserverpb.Lease": ("LeaseGrant", "LeaseRevoke"),
    "etcdserverpb.Cluster": ("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"),
    "etcdserverpb.Maintenance": ("Alarm", "Defragment", "MoveLeader", "Downgrade"),
    "etcdserverpb.Auth": (
        "AuthEnable", "AuthDisable", "UserAdd", "UserDelete", "UserChangePassword", "UserGrantRole",
        "UserRevokeRole", "RoleAdd", "RoleDelete", "RoleGrantPermission", "RoleRevokePermission",
    ),
    "v3lockpb.Lock": ("Lock", "Unlock"),
    "v3electionpb.Election": ("Campaign", "Proclaim", "Resign"),
}  # fmt: skip


def install(
    grpc: GrpcServer,
    passthrough: Passthrough,
    kv: KvProxy,
    watch: WatchProxy,
    members: ClusterProxy,
    namespace: Namespace,
    leases: LeasedKeys | None,
) -> None:
    """Register all methods. ``leases``: the keys that the proxy owns, if there is a leasing prefix."""

    def forward(service: str, method: str, *, repeatable: bool, wrapper: MethodWrapper | None = None) -> None:
        path = f"/{service}/{method}"
        grpc.unary(path, passthrough.unary(path, repeatable=repeatable, wrapper=wrapper))

    for methods, repeatable in ((READ_ONLY, True), (MODIFYING, False)):
        for service, names in methods.items():
            for name in names:
                forward(service, name, repeatable=repeatable)
    methods_of_keys: dict[str, MethodWrapper] = {
        "Range": kv.range,
        "Put": kv.put,
        "DeleteRange": kv.delete_range,
        "Txn": kv.txn,
    }
    for name, wrapper in methods_of_keys.items():
        sent = wrapper if leases is None else leases.wrap(wrapper, leases.senders[name])
        forward("etcdserverpb.KV", name, repeatable=name == "Range", wrapper=sent)
    forward("etcdserverpb.Cluster", "MemberList", repeatable=True, wrapper=members.member_list)
    forward("etcdserverpb.Lease", "LeaseTimeToLive", repeatable=True, wrapper=kv.time_to_live)
    streams = ["/etcdserverpb.Maintenance/Snapshot", "/v3electionpb.Election/Observe"]
    if not namespace:
        streams.append("/etcdserverpb.KV/RangeStream")
    for path in streams:
        grpc.stream(path, passthrough.stream(path), "server_stream")
    grpc.stream("/etcdserverpb.Watch/Watch", watch.watch)
    grpc.stream(_KEEP_ALIVE, passthrough.stream(_KEEP_ALIVE))
