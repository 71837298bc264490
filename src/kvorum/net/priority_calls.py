"""The requests that keep a cluster and its locks alive, and those with which an operator sees an overload.

They cost almost nothing, so they need not wait behind other requests. They run in a lane of their own
(``runtime/scheduler.py``), and the rate limits do not apply to them.
"""

from typing import Final

PRIORITY_METHODS: Final = frozenset(
    {
        "/etcdserverpb.Auth/Authenticate",
        "/etcdserverpb.Lease/LeaseKeepAlive",
        "/etcdserverpb.Maintenance/Status",
        "/etcdserverpb.Cluster/MemberList",
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/List",
        "/grpc.health.v1.Health/Watch",
        "/kvorumpb.Checkup/Vitals",
        "/kvorumpb.Load/Top",
    }
)
"""Each of the others may need a login first: etcd's client logs in before it opens a stream."""

HEALTH_READ: Final = b"\n\x06health"
"""The request of the range that ``etcdctl endpoint health`` reads, which is a common liveness probe."""

PRIORITY_HTTP: Final = (
    *(b"GET /" + path for path in (b"livez", b"readyz", b"health", b"metrics", b"version")),
    *(
        b"POST /%b/%b" % (version, path)
        for version in (b"v3", b"v3beta")
        for path in (b"lease/keepalive", b"maintenance/status", b"cluster/member/list")
    ),
)
"""How priority HTTP requests begin. The lane must be chosen before a request is parsed."""
LOGIN_HTTP: Final = (b"POST /v3/auth/authenticate", b"POST /v3beta/auth/authenticate")
ALL_HTTP: Final = (b"",)
"""Matches all requests, for the port of other members."""
