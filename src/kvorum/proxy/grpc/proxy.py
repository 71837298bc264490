"""``kvorum grpc-proxy start``: start the v3 proxy from its flags.

Source of behaviour: etcd ``server/etcdmain/grpc_proxy.go``.
"""

import asyncio
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar, Final, final

from kvorum.base.duration import Duration
from kvorum.base.limits import RESERVED_FILE_DESCRIPTORS
from kvorum.base.urls import Url, parse_url
from kvorum.client.namespace import Namespace
from kvorum.client.transport.channel import MemberPool
from kvorum.config.flags import BOOL, DURATION, INT, LIST, STRING, UINT, Flag, Value
from kvorum.errors import CODE_NAMES, EtcdError
from kvorum.net.calls import CallRecord, Interceptor, Interceptors
from kvorum.net.grpc.connection import GrpcCall
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.listener import Listener
from kvorum.net.metering import Meter
from kvorum.net.sockets import ListenError
from kvorum.net.tls.expiry.monitor import ExpiryMonitor
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.proto import rpc_pb2 as pb
from kvorum.proxy.endpoints import EndpointError, find_endpoints
from kvorum.proxy.grpc.connections import MemberTls, connection_options, pool_to_self
from kvorum.proxy.grpc.http_endpoints import HttpEndpoints
from kvorum.proxy.grpc.kv import KvProxy
from kvorum.proxy.grpc.leader import Leader
from kvorum.proxy.grpc.leasing import LeasedKeys
from kvorum.proxy.grpc.members import ClusterProxy
from kvorum.proxy.grpc.passthrough import Passthrough
from kvorum.proxy.grpc.service import install
from kvorum.proxy.grpc.upstream import Upstream
from kvorum.proxy.grpc.watching import WatchProxy
from kvorum.proxy.limits import PROXY_GRACE_SECONDS, PROXY_REQUEST_BYTES, PROXY_SYNC_SECONDS
from kvorum.proxy.metrics import GrpcProxyMetrics
from kvorum.proxy.security import monitor_expiry, own_certificate
from kvorum.runtime.system.health_socket import answer_health_checks
from kvorum.runtime.system.systemd import notify_ready
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics, bind_calls, bind_process
from kvorum.telemetry.redaction import without_credentials

_MEMBER_LIST: Final = "/etcdserverpb.Cluster/MemberList"
_MAX_INT32: Final = 2**31 - 1

_FLAGS: Final = (
    Flag("listen-addr", STRING, "127.0.0.1:23790", "Address to listen on."),
    Flag("discovery-srv", STRING, "", "Domain whose SRV records name the endpoints."),
    Flag("discovery-srv-name", STRING, "", "Suffix of the records' service name."),
    Flag("metrics-addr", STRING, "", "URL of one more listener, for health and metrics only."),
    Flag("insecure-discovery", BOOL, "false", "Accept endpoints from SRV records without valid TLS."),
    Flag("endpoints", LIST, "127.0.0.1:2379", "Comma-separated endpoints."),
    Flag("advertise-client-url", STRING, "127.0.0.1:23790", "URL at which clients reach this proxy."),
    Flag("resolver-prefix", STRING, "", "Key prefix below which proxies register themselves."),
    Flag("resolver-ttl", INT, "0", "Seconds until the registration of a stopped proxy expires."),
    Flag("namespace", STRING, "", "Prefix of all keys, which clients do not see."),
    Flag("enable-pprof", BOOL, "false", "No effect: profiles are not supported yet."),
    Flag("data-dir", STRING, "default.proxy", "Where --auto-tls keeps its certificate."),
    Flag("max-send-bytes", INT, str(PROXY_REQUEST_BYTES), "Largest request forwarded, in bytes."),
    Flag("max-recv-bytes", INT, str(_MAX_INT32), "Largest response accepted from a member, in bytes."),
    Flag("grpc-keepalive-min-time", DURATION, "5s", "Clients that ping more often are disconnected."),
    Flag("grpc-keepalive-interval", DURATION, "2h0m0s", "Time between pings to clients (0: none)."),
    Flag("grpc-keepalive-timeout", DURATION, "20s", "Timeout for a client's response to a ping."),
    Flag("max-concurrent-streams", UINT, str(2**32 - 1), "Maximum streams on one connection."),
    Flag("endpoints-auto-sync-interval", DURATION, "0s", "Time between updates of the endpoints."),
    Flag("dial-keepalive-time", DURATION, "0s", "Time between pings to members (0: 10s)."),
    Flag("dial-keepalive-timeout", DURATION, "20s", "Timeout for a member's response to a ping."),
    Flag("permit-without-stream", BOOL, "false", "Ping members also while there are no calls."),
    Flag("cert", STRING, "", "Client certificate for connections to members."),
    Flag("key", STRING, "", "Private key for --cert."),
    Flag("cacert", STRING, "", "CA that verifies members."),
    Flag("insecure-skip-tls-verify", BOOL, "false", "Accept any certificate of a member."),
    Flag("cert-file", STRING, "", "Server certificate for clients."),
    Flag("key-file", STRING, "", "Private key for --cert-file."),
    Flag("trusted-ca-file", STRING, "", "CA that verifies clients."),
    Flag("auto-tls", BOOL, "false", "Generate a self-signed server certificate."),
    Flag("client-crl-file", STRING, "", "Revocation list (CRL) for client certificates."),
    Flag("listen-cipher-suites", LIST, "", "Cipher suites for clients, by Go's names."),
    Flag("tls-min-version", STRING, "TLS1.2", "Minimum TLS version for clients."),
    Flag("tls-max-version", STRING, "", "Maximum TLS version for clients."),
    Flag("self-signed-cert-validity", UINT, "1", "Years until the certificate of --auto-tls expires."),
    Flag("experimental-serializable-ordering", BOOL, "false", "Never return an older revision than before."),
    Flag(
        "experimental-leasing-prefix",
        STRING,
        "",
        "Prefix of the keys by which proxies own other keys, to read them locally.",
    ),
    Flag("experimental-enable-grpc-logging", BOOL, "false", "Log each call of a client when it ends."),
    Flag("debug", BOOL, "false", "Log at the debug level."),
)
FLAGS: Final = {flag.name: flag for flag in _FLAGS}


async def start(values: Mapping[str, Value], log: Logger) -> int:
    """Run the proxy until cancelled. Returns an exit code if it cannot start."""
    proxy = GrpcProxy(values, log)
    try:
        _check(values)
        await proxy.start()
    except (EndpointError, ListenError, TlsError, OSError, ValueError) as error:
        sys.stderr.write(f"{without_credentials(str(error))}\n")
        return 1
    try:
        await asyncio.get_running_loop().create_future()
    finally:
        await proxy.stop()
    return 0


def _check(values: Mapping[str, Value]) -> None:
    """Raise EndpointError, with etcd's text, for flags that contradict each other."""
    prefix, ttl = str(values["resolver-prefix"]), int(str(values["resolver-ttl"]))
    if prefix and ttl < 1:
        raise EndpointError(f"invalid resolver-ttl {ttl}")
    if not prefix and ttl > 0:
        raise EndpointError('invalid resolver-prefix ""')
    if prefix and not values["advertise-client-url"]:
        raise EndpointError('invalid advertise-client-url ""')
    if values["auto-tls"] and not values["self-signed-cert-validity"]:
        raise EndpointError("selfSignedCertValidity is invalid,it should be greater than 0")


@final
class _CallLog(Interceptor):
    sees_every_end: ClassVar[bool] = True

    def __init__(self, log: Logger) -> None:
        self._log: Final = log

    def end(self, call: CallRecord) -> None:
        assert isinstance(call, GrpcCall)
        fields = {"grpc.method": call.method, "grpc.code": CODE_NAMES[call.code], "peer": call.peer}
        self._log.info("finished call", fields)


@final
class GrpcProxy:
    def __init__(self, values: Mapping[str, Value], log: Logger) -> None:
        self._values: Final = values
        self._log: Final = log
        self._metrics: Final = GrpcProxyMetrics()
        self._tasks: Final[list[asyncio.Task[None]]] = []
        self._listeners: Final[list[Listener]] = []
        self._itself: MemberPool | None = None
        self._upstream: Upstream
        self._watch: WatchProxy
        self._expiry: ExpiryMonitor
        self._client: HttpClient

    async def start(self) -> None:
        """Start serving. Raises EndpointError, ListenError, TlsError, OSError or ValueError if that fails."""
        values, log = self._values, self._log
        tls = self._serving_tls()
        grpc = GrpcServer(self._options())
        if values["experimental-enable-grpc-logging"]:
            grpc.methods.intercept(Interceptors(Meter(), [_CallLog(log)]))
        http = HttpServer(log)
        listener = self._listen(http, grpc, tls, Url("https" if tls else "http", str(values["listen-addr"])))
        log.info("listening for gRPC proxy client requests", address=values["listen-addr"])
        member_tls = await self._members()
        namespace = Namespace(str(values["namespace"]).encode())
        leader = Leader(self._upstream)
        is_ordered = bool(values["experimental-serializable-ordering"])
        kv = KvProxy(self._upstream.history, namespace, self._metrics, is_ordered=is_ordered)
        self._watch = WatchProxy(self._upstream, leader, namespace, self._metrics)
        passthrough = Passthrough(self._upstream)
        address, prefix = str(values["advertise-client-url"]), str(values["resolver-prefix"])
        ttl = int(str(values["resolver-ttl"]))
        members = ClusterProxy(self._upstream, namespace, address, prefix, ttl, log)
        leasing_prefix = str(values["experimental-leasing-prefix"]).encode()
        leases = LeasedKeys(self._upstream, namespace, leasing_prefix, log) if leasing_prefix else None
        install(grpc, passthrough, kv, self._watch, members, namespace, leases)
        self._client = HttpClient(tls=member_tls.for_http())
        self._itself = pool_to_self(address, tls)
        metrics = Metrics()
        bind_process(metrics)
        bind_calls(metrics, grpc.call_counters)
        self._metrics.bind(metrics)
        endpoints = HttpEndpoints(self._upstream, self._itself, self._client, metrics)
        endpoints.install(http)
        if values["metrics-addr"]:
            self._serve_metrics(endpoints, tls)
        self._expiry = monitor_expiry(tls, member_tls.monitored(), metrics, log)
        running = [leader.run(), *([members.register()] if prefix else [])]
        if leases is not None:
            running.append(leases.run())
        if self._seconds("endpoints-auto-sync-interval") > 0:
            running.append(self._follow_members(member_tls))
        self._tasks.extend(asyncio.get_running_loop().create_task(one) for one in running)
        listener.start()
        log.info("started gRPC proxy", address=values["listen-addr"])
        notify_ready()
        answer_health_checks()

    async def stop(self) -> None:
        """Let running calls finish for a moment, then close."""
        self._expiry.stop()
        await asyncio.gather(*(one.stop(PROXY_GRACE_SECONDS) for one in self._listeners))
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._watch.close()
        await self._upstream.close()
        if self._itself is not None:
            await self._itself.close()
        self._client.close()
        self._log.info("stop listening gRPC proxy client requests", address=self._values["listen-addr"])

    # --- within -------------------------------------------------------------------------------------------

    async def _members(self) -> MemberTls:
        """Find the members. Raises EndpointError, TlsError or ValueError."""
        values = self._values
        urls = [one.url for one in await find_endpoints(values, str(values["cacert"]), self._log)]
        tls = MemberTls(values, self._log)
        if values["insecure-skip-tls-verify"]:
            self._log.warn("--insecure-skip-tls-verify: the certificates of members are not checked")
        options, longest = connection_options(values, tls), max(0, int(str(values["max-recv-bytes"])))
        self._upstream = Upstream([*map(tls.url_of, urls)], options, self._max_send_bytes(), longest)
        return tls

    async def _follow_members(self, tls: MemberTls) -> None:
        """Update the endpoints from the list of members (``--endpoints-auto-sync-interval``)."""
        request = pb.MemberListRequest(linearizable=True).SerializeToString()
        known: set[str] = set()
        while True:
            await asyncio.sleep(self._seconds("endpoints-auto-sync-interval"))
            try:
                answer = await self._upstream.unary(
                    _MEMBER_LIST, request, seconds=PROXY_SYNC_SECONDS, repeatable=True
                )
            except EtcdError as error:
                self._log.info("Auto sync endpoints failed.", error=error.message)
                continue
            members = pb.MemberListResponse.FromString(answer).members
            # A member that has not started yet has no name.
            serving = [member for member in members if member.name and not member.isLearner]
            listed = {url for member in serving for url in member.clientURLs}
            if listed != known:
                known = listed
                self._log.info("updated the endpoints", endpoints=sorted(listed))
            try:
                self._upstream.replace({tls.url_of(url) for url in listed})  # a proxy lists no scheme
            except ValueError as error:
                self._log.warn("cannot use the list of members", error=error)

    def _serving_tls(self) -> ServerTls | None:
        """Return the TLS configuration towards clients. Raises TlsError or OSError."""
        values, log = self._values, self._log
        suites = values["listen-cipher-suites"]
        assert isinstance(suites, tuple)
        info = TlsInfo(
            cert_file=str(values["cert-file"]),
            key_file=str(values["key-file"]),
            trusted_ca_file=str(values["trusted-ca-file"]),
            crl_file=str(values["client-crl-file"]),
            cipher_suites=tuple(str(name) for name in suites if name),
            min_version=str(values["tls-min-version"]),
            max_version=str(values["tls-max-version"]),
        )
        if info.crl_file and not info.trusted_ca_file:
            raise TlsError("--client-crl-file needs --trusted-ca-file, which says whose certificates count")
        if info.empty and not info.trusted_ca_file:
            if not values["auto-tls"]:
                return None
            host = str(values["listen-addr"]).rpartition(":")[0]
            directory = Path(str(values["data-dir"])) / "fixtures" / "proxy"
            years = int(str(values["self-signed-cert-validity"]))
            info = own_certificate(info, directory, [host], years, log)
        log.info("gRPC proxy server TLS", {"tls-info": str(info)})
        return ServerTls.load(info, log)

    def _seconds(self, name: str) -> float:
        value = self._values[name]
        assert isinstance(value, Duration), name
        return value.seconds

    def _max_send_bytes(self) -> int:
        size = int(str(self._values["max-send-bytes"]))
        return size if size > 0 else PROXY_REQUEST_BYTES

    def _options(self) -> GrpcOptions:
        seconds = self._seconds
        return GrpcOptions(
            max_message_bytes=max(PROXY_REQUEST_BYTES, self._max_send_bytes()),
            max_concurrent_streams=int(str(self._values["max-concurrent-streams"])),
            keepalive_min_time=seconds("grpc-keepalive-min-time"),
            keepalive_interval=seconds("grpc-keepalive-interval"),
            keepalive_timeout=seconds("grpc-keepalive-timeout"),
        )

    def _listen(
        self, http: HttpServer, grpc: GrpcServer, tls: ServerTls | None, url: Url, bound: int | None = None
    ) -> Listener:
        """Bind a listener to a URL. Raises ListenError."""
        listener = Listener(self._log, http1=http, http2=grpc, tls=tls, max_connections=bound)
        listener.bind([url])
        self._listeners.append(listener)
        return listener

    def _serve_metrics(self, endpoints: HttpEndpoints, tls: ServerTls | None) -> None:
        """Serve the HTTP endpoints on a port of their own. Raises ListenError or ValueError."""
        http = HttpServer(self._log)
        endpoints.install(http)
        url = parse_url(str(self._values["metrics-addr"]))
        # The other port may take all descriptors but the reserve, which the connections to members need, too.
        listener = self._listen(http, GrpcServer(), tls, url, RESERVED_FILE_DESCRIPTORS // 2)
        self._log.info("gRPC proxy listening for metrics", address=str(url))
        listener.start()
