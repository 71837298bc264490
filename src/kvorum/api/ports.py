"""The ports of a member: for clients, for other members, and for metrics.

Every port supports HTTP/1.1 and HTTP/2; they differ in their routes. Source: etcd ``server/embed/etcd.go``
(configurePeerListeners, configureClientListeners, serveMetrics).
"""

import asyncio
from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final, final

from kvorum.api.http.access_control import AccessController, BrowserGuard, refuse_browsers
from kvorum.base import limits
from kvorum.base.host_port import join_host_port
from kvorum.base.urls import Url, format_cluster
from kvorum.config.settings import Config
from kvorum.net.calls import Interceptors
from kvorum.net.connection_limit import ConnectionLimit
from kvorum.net.grpc.methods import GrpcOptions
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.server import HttpServer, timed_server
from kvorum.net.listener import Listener
from kvorum.net.overflow import overflow_listener, probe_server
from kvorum.net.priority_calls import ALL_HTTP
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.runtime.memory import MemoryBudget, Pool
from kvorum.telemetry.closed_connections import Refusals
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems

METRICS_BUFFERED_BYTES: Final = 16 * 1024 * 1024
"""The buffers of all connections to the metrics port, where no request has a body."""

_CHECK_SECONDS: Final = 1.0
_ENOUGH_ROOM: Final = 0.9
"""The problem of a full member ends below this part of the limit, so that it does not end at each close."""


def browser_guard(config: Config) -> BrowserGuard:
    """Return the guard against requests of foreign web pages. The flags' default values allow nothing."""
    urls = (*config.advertise_client_urls, *config.listen_client_urls)
    return BrowserGuard(
        config.cors if config.is_given("cors") else (),
        config.host_whitelist if config.is_given("host-whitelist") else (),
        [url.host for url in urls if not url.is_unix],
    )


@final
class Ports:
    """The listeners and their servers. After ``bind``, connections wait until ``serve_...`` is called."""

    def __init__(self, config: Config, log: Logger, memory: MemoryBudget) -> None:
        self._config: Final = config
        self._log: Final = log
        self.refusals: Final = Refusals()
        browsers = browser_guard(config)
        gate = AccessController(config.cors, config.host_whitelist, browsers)
        self.metrics_http: Final = HttpServer(
            log, gate=gate, buffered=Pool(METRICS_BUFFERED_BYTES), unsent=memory.responses
        )
        """No client services on the metrics port: scrapers must not be able to read keys."""
        self.peer_http: Final = timed_server(log, gate=refuse_browsers, priority_prefixes=ALL_HTTP)
        """For other members. Its buffers are outside the budget, so that clients cannot take their room."""
        options = GrpcOptions(
            max_message_bytes=config.max_request_bytes + limits.GRPC_OVERHEAD_BYTES,
            max_concurrent_streams=config.max_concurrent_streams,
            keepalive_min_time=config.grpc_keepalive_min_time.seconds,
            keepalive_interval=config.grpc_keepalive_interval.seconds,
            keepalive_timeout=config.grpc_keepalive_timeout.seconds,
        )
        self.grpc: Final = GrpcServer(options, memory=memory, allows_origin=browsers.allows)
        """For clients."""
        self.access: Final = AccessController(config.cors, config.host_whitelist, browsers)
        self.http: Final = HttpServer(
            log, gate=self.access, buffered=memory.http_requests, unsent=memory.responses
        )
        """For clients."""
        # Like etcd, answer gRPC on the peer port, too. Its clients must not use up the other members' share.
        self._peer_grpc: Final = GrpcServer(options, alike=self.grpc, allows_origin=browsers.allows)
        self.connection_limit: Final = ConnectionLimit(quiet_bytes=memory.total // 2)
        self._overflows: Final = {http: probe_server(log, gate) for http in (self.http, self.metrics_http)}
        self.probed: Final = (*self._overflows, *self._overflows.values())
        """The servers that need the routes of probes and metrics."""
        self.for_clients: Final = (self.http, self._overflows[self.http])
        """Those of them that are at the client ports."""
        self._room_check: asyncio.TimerHandle | None = None
        self._clients: Listener | None = None
        self._peers: Listener | None = None
        self._http_clients: Listener | None = None
        self._scrapers: Listener | None = None
        self.client_urls: list[Url] = []
        """The URLs for clients as bound, with the ports that the kernel chose."""
        self.http_urls: list[Url] = []
        """Those of them that serve the routes of ``http``."""
        self.peer_urls: list[Url] = []
        """The URLs for other members, as bound."""
        self._metrics_urls: list[Url] = []

    def bind(
        self, client_tls: ServerTls | None, peer_tls: ServerTls | None, metrics_tls: ServerTls | None
    ) -> None:
        """Bind every address, so that a start with an unusable address fails before it changes any file.

        Raises:
            ListenError: an address can't be bound.
        """
        config, log, memory = self._config, self._log, self.grpc.memory
        self._peers = self._listener(self.peer_http, self._peer_grpc, peer_tls, for_peers=True)
        if config.listen_client_http_urls:  # then the other client ports only serve gRPC
            self._clients = self._listener(
                HttpServer(log, buffered=memory.http_requests), self.grpc, client_tls, only_grpc=True
            )
            self._http_clients = self._listener(
                self.http, GrpcServer(self.grpc.options, memory=memory), client_tls
            )
        else:
            self._clients = self._listener(self.http, self.grpc, client_tls)
        scrapers_tls = metrics_tls if any(url.secure for url in config.listen_metrics_urls) else None
        self._scrapers = self._listener(self.metrics_http, GrpcServer(memory=memory), scrapers_tls)
        peers = [str(url) for url in config.listen_peer_urls]
        log.info("configuring peer listeners", {"listen-peer-urls": peers})
        self.peer_urls = self._peers.bind(config.listen_peer_urls)
        clients = [str(url) for url in config.listen_client_urls]
        log.info("configuring client listeners", {"listen-client-urls": clients})
        self.client_urls = self.http_urls = self._clients.bind(config.listen_client_urls)
        if self._http_clients is not None:
            self.http_urls = self._http_clients.bind(config.listen_client_http_urls)
            self.client_urls += self.http_urls
        self._metrics_urls = self._scrapers.bind(config.listen_metrics_urls)

    def intercept(self, interceptors: Interceptors) -> None:
        """Give the interceptors to all methods and routes, before the first client calls."""
        self.grpc.methods.intercept(interceptors)
        self.http.router.intercept(interceptors)
        self.peer_http.router.intercept(interceptors)

    def report_to(self, problems: Problems) -> None:
        """Report a problem from the moment at which a connection finds no room until there is enough."""
        limit, loop = self.connection_limit, asyncio.get_running_loop()

        def check_room() -> None:
            if limit.used < _ENOUGH_ROOM * limit.for_clients:
                self._room_check = None
                problems.clear("connections")
            else:
                self._room_check = loop.call_later(_CHECK_SECONDS, check_room)

        def report() -> None:
            if self._room_check is None:
                self._room_check = loop.call_later(_CHECK_SECONDS, check_room)
                cause = f"too many open files: the limit allows {limit.for_clients} connections"
                problems.report("connections", cause)
                for host, count in limit.by_host().most_common(1):  # the doctor cannot connect to ask
                    self._log.warn("this host has the most connections", host=host, connections=count)

        limit.on_full = report

    def refusing_peers(self) -> AbstractContextManager[None]:
        """Return a block during which other members find this one down, instead of waiting for it."""
        assert self._peers is not None, "bound before"
        return self._peers.refusing()

    def serve_peers(self) -> None:
        """Start answering other members. A second call does nothing."""
        assert self._peers is not None, "bound before"
        if not self._peers.is_accepting:
            for url in self.peer_urls:
                self._log.info("serving peer traffic", address=url.address)
            self._peers.start()

    def serve_metrics(self) -> None:
        """Start answering scrapers and probes. They must see that a member without a quorum is alive."""
        assert self._scrapers is not None, "bound before"
        if not self._scrapers.is_accepting:
            for url in self._metrics_urls:
                self._log.info("serving metrics", address=str(url))
            self._scrapers.start()

    def serve_only_probes(self) -> None:
        """Answer probes at the client ports until ``serve_clients``, and close all gRPC connections."""
        listener = self._http_clients or self._clients
        assert listener is not None, "bound before"
        listener.start(only_overflow=True)

    def serve_clients(self) -> None:
        assert self._clients is not None, "bound before"
        for url in self.client_urls:
            traffic = (
                "grpc+http" if self._http_clients is None else "http" if url in self.http_urls else "grpc"
            )
            how = "securely" if url.secure else "insecurely; this is strongly discouraged!"
            self._log.info(f"serving client traffic {how}", traffic=traffic, address=url.address)
        self._clients.start()
        if self._http_clients is not None:
            self._http_clients.start()

    def serve_privately(self, url: Url) -> Listener:
        """Answer clients at a further Unix socket, without TLS. Raises ListenError."""
        listener = Listener(self._log, http1=self.http, http2=self.grpc)
        listener.bind([url])
        self.access.private_socket = url.address
        listener.start()
        return listener

    async def stop_clients(self, grace_seconds: float) -> None:
        """Accept no more clients, and wait for running calls, at most for the grace period.

        The peer port stays open: running calls need it, and so does the transfer of leadership.
        """
        bound = (one for one in (self._clients, self._http_clients, self._scrapers) if one is not None)
        await asyncio.gather(*(one.stop(grace_seconds) for one in bound))

    async def stop_peers(self, grace_seconds: float) -> None:
        if self._peers is not None:
            await self._peers.stop(grace_seconds)
        if self._room_check is not None:
            self._room_check.cancel()

    async def close(self) -> None:
        """Close the ports that are still bound, as after a failed start."""
        await self.stop_clients(0)
        await self.stop_peers(0)

    def _listener(
        self,
        http: HttpServer,
        grpc: GrpcServer,
        tls: ServerTls | None,
        *,
        for_peers: bool = False,
        only_grpc: bool = False,
    ) -> Listener:
        probes = self._overflows.get(http)
        return Listener(
            self._log,
            http1=http,
            http2=grpc,
            tls=tls,
            bound=self.connection_limit,
            for_peers=for_peers,
            handshake_seconds=limits.GRPC_TLS_HANDSHAKE_SECONDS
            if only_grpc
            else limits.TLS_HANDSHAKE_SECONDS,
            reuse_port=self._config.socket_reuse_port,
            only_grpc=only_grpc,
            refusals=None if http is self.metrics_http else self.refusals,
            overflow=None if probes is None else overflow_listener(self._log, probes, tls),
        )


def advertise_bound_ports(config: Config, peers: Sequence[Url], clients: Sequence[Url]) -> Config:
    """Return the configuration with real ports in place of 0.

    So ``--listen-client-urls http://127.0.0.1:0`` finds a free port, and ``member list`` shows it. etcd
    advertises port 0 itself, where no client can connect.

    Args:
        config: The configuration.
        peers: The bound URLs of ``--listen-peer-urls``, in the same order.
        clients: Those of ``--listen-client-urls``.

    Raises:
        ConfigError: ``--initial-cluster`` is malformed.
    """
    for_peers = _with_ports(config.advertise_peer_urls, config.listen_peer_urls, peers)
    for_clients = _with_ports(config.advertise_client_urls, config.listen_client_urls, clients)
    if for_peers != config.advertise_peer_urls and config.initial_cluster:
        members = config.initial_members()
        if config.name in members:
            members[config.name] = _with_ports(members[config.name], config.listen_peer_urls, peers)
            config = replace(config, initial_cluster=format_cluster(members))
    return replace(config, advertise_peer_urls=for_peers, advertise_client_urls=for_clients)


def _with_ports(urls: Sequence[Url], listening: Sequence[Url], bound: Sequence[Url]) -> tuple[Url, ...]:
    """Replace the first port 0 by the first port that was chosen, the second by the second, and so on."""
    chosen = [found.port for url, found in zip(listening, bound, strict=False) if url.port == "0"]
    return tuple(
        Url(url.scheme, join_host_port(url.host, chosen.pop(0))) if url.port == "0" and chosen else url
        for url in urls
    )
