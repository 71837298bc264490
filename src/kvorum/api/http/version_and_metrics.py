"""The endpoints ``/version`` and ``/metrics``.

Source: etcd ``etcdhttp/version.go``, ``etcdhttp/metrics.go``.
"""

import gzip
from collections.abc import Callable

from kvorum import ETCD_VERSION
from kvorum.cluster.membership import Cluster
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse, json_response

_EXPOSITION = ("Content-Type", "text/plain; version=0.0.4; charset=utf-8")


def install_version(http: HttpServer, cluster: Cluster) -> None:
    def version(request: HttpRequest) -> HttpResponse:
        agreed = cluster.version or "not_decided"
        return json_response(
            {"etcdserver": ETCD_VERSION, "etcdcluster": agreed, "storage": cluster.storage_version}
        )

    http.route("GET", "/version", version)


def install_metrics(http: HttpServer, render: Callable[[], bytes]) -> None:
    """Register ``/metrics`` for any method, like Prometheus' own handler. The page is compressed on request.

    ``render`` returns the page in text exposition format 0.0.4.
    """
    http.route("*", "/metrics", lambda request: metrics_response(request, render()))


def metrics_response(request: HttpRequest, page: bytes) -> HttpResponse:
    if accepts_gzip(request.header("accept-encoding") or ""):
        return HttpResponse(200, gzip.compress(page, 1), (("Content-Encoding", "gzip"), _EXPOSITION))
    return HttpResponse(200, page, (_EXPOSITION,))


def accepts_gzip(header: str) -> bool:
    """Return whether an Accept-Encoding header allows gzip (RFC 9110 section 12.5.3)."""
    for part in header.split(","):
        coding, _, parameters = part.strip().partition(";")
        if coding.strip().lower() == "gzip":
            return parameters.replace(" ", "").lower() not in ("q=0", "q=0.0", "q=0.00", "q=0.000")
    return False
