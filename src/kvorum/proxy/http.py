"""The v2 proxy, ``kvorum --proxy on|readonly``: forwards HTTP/1.1 requests to any available member.

It listens on ``--listen-client-urls``. The command line calls ``run``. A member also calls it if discovery
finds that its cluster is complete (``--discovery-fallback proxy``). Source of behaviour: etcd
``server/etcdmain/etcd.go`` (startProxy), ``server/proxy/httpproxy``.
"""

import asyncio
import json
import random
import sys
from pathlib import Path
from typing import Final, final

from kvorum.api.http.access_control import AccessController, BrowserGuard
from kvorum.base import limits
from kvorum.cluster.discovery.errors import DiscoveryError
from kvorum.config.flags import FlagError
from kvorum.config.settings import Config, ConfigError
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.http1.client import HttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import HttpRequest, HttpResponse
from kvorum.net.listener import Listener
from kvorum.net.sockets import ListenError
from kvorum.net.tls.expiry.monitor import ExpiryMonitor
from kvorum.net.tls.info import TlsError
from kvorum.proxy.cluster import ClusterFile, fetch_members, find_peers
from kvorum.proxy.director import Director
from kvorum.proxy.forward import Forwarder
from kvorum.proxy.limits import PROXY_EMPTY_REFRESH_SECONDS, PROXY_GRACE_SECONDS, PROXY_LONG_REFRESH_SECONDS
from kvorum.proxy.metrics import HttpProxyMetrics
from kvorum.proxy.process import serve
from kvorum.proxy.security import member_tls, monitor_expiry, serving_tls
from kvorum.runtime.system.file_sync import make_folder
from kvorum.runtime.system.health_socket import answer_health_checks
from kvorum.runtime.system.systemd import notify_ready
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.redaction import without_credentials

_MS: Final = 1000


def run(config: Config, log: Logger) -> int:
    """Run the proxy until a signal arrives. Returns the process's exit code.

    Call this outside of any event loop. ``--proxy off`` counts as ``on`` here, because discovery or an
    existing proxy directory also start a proxy.
    """

    async def serving() -> int:
        proxy = HttpProxy(config, log)
        try:
            await proxy.start()
        except FlagError as error:
            sys.stderr.write(f"{without_credentials(str(error))}\n")
            return 2
        except (ConfigError, DiscoveryError, ListenError, TlsError, OSError) as error:
            log.fatal("discovery failed", error=error)
            return 1
        try:
            await asyncio.get_running_loop().create_future()  # until a signal cancels
        finally:
            await proxy.stop()
        return 0

    log.info("v2 API proxy starting")
    return serve(serving, log)


@final
class HttpProxy:
    """The proxy: its listener, and the task that refreshes the list of members."""

    def __init__(self, config: Config, log: Logger) -> None:
        self._config: Final = config
        self._log: Final = log
        self._file: Final = ClusterFile(Path(config.data_dir))
        self._metrics: Final = HttpProxyMetrics()
        self._director: Final = Director(config.proxy_failure_wait / _MS, random.shuffle)
        self._peers: list[str] = []
        self._expiry: ExpiryMonitor
        self._client: HttpClient
        self._peer_client: HttpClient
        self._listener: Listener
        self._refreshing: asyncio.Task[None]

    async def start(self) -> None:
        """Find the cluster and its members, and serve clients.

        Raises:
            ConfigError, DiscoveryError, ListenError, TlsError, OSError: The proxy cannot start.
        """
        config, log = self._config, self._log
        dial = config.proxy_dial_timeout / _MS or limits.PEER_CONNECT_SECONDS
        to_clients, to_peers = member_tls(config, log)
        self._client = HttpClient(tls=to_clients, connect_seconds=dial)
        self._peer_client = HttpClient(tls=to_peers, connect_seconds=dial)
        make_folder(self._file.path.parent)
        self._peers = await find_peers(config, self._file, log)
        await self._refresh()
        http = HttpServer(log, gate=AccessController(config.cors, browsers=self._browser_guard()))
        read = config.proxy_read_timeout / _MS or None
        write = config.proxy_write_timeout / _MS or limits.PEER_SNAPSHOT_STALL_SECONDS
        handle = Forwarder(self._client, self._director, self._metrics, (read, write), log).handle

        async def only_read(request: HttpRequest) -> HttpResponse:
            return await handle(request) if request.method == "GET" else HttpResponse(501, b"", ())

        http.route("*", "/", only_read if config.proxy == "readonly" else handle, long_poll=True)
        http.route("GET", "/v2/config/local/proxy", self._show)
        http.route("*", "/metrics", lambda _: HttpResponse(200, self._metrics.registry.render()))
        tls = serving_tls(config, self._file.path.parent, log)
        self._listener = Listener(
            log, http1=http, http2=GrpcServer(), tls=tls, reuse_port=config.socket_reuse_port
        )
        for url in self._listener.bind(config.listen_client_urls):
            log.info("v2 proxy started listening on client requests", host=str(url))
        outgoing = {"connections to members": to_clients, "connections to peers": to_peers}
        self._expiry = monitor_expiry(tls, outgoing, self._metrics.registry, log)
        self._listener.start()
        self._refreshing = asyncio.get_running_loop().create_task(self._refresh_forever())
        notify_ready()
        answer_health_checks()

    async def stop(self) -> None:
        """Let running requests finish for a moment, then close."""
        self._expiry.stop()
        self._refreshing.cancel()
        await self._listener.stop(PROXY_GRACE_SECONDS)
        for client in (self._client, self._peer_client):
            client.close()
            await client.wait_closed()

    # --- within -------------------------------------------------------------------------------------------

    def _browser_guard(self) -> BrowserGuard:
        """Return the check for requests from foreign web pages.

        The flags' defaults allow no origin and no host.
        """
        config = self._config
        return BrowserGuard(
            config.cors if config.is_given("cors") else (),
            config.host_whitelist if config.is_given("host-whitelist") else (),
            [url.host for url in config.listen_client_urls if not url.is_unix],
        )

    def _show(self, _: HttpRequest) -> HttpResponse:
        now = asyncio.get_running_loop().time()
        endpoints = [str(endpoint.url) for endpoint in self._director.available(now)]
        return HttpResponse(200, json.dumps({"endpoints": endpoints}, separators=(",", ":")).encode() + b"\n")

    async def _refresh_forever(self) -> None:
        loop = asyncio.get_running_loop()
        usual, has_found = self._config.proxy_refresh_interval / _MS, False
        while True:
            endpoints = [str(one.url) for one in self._director.available(loop.time())]
            if endpoints and not has_found:
                has_found = True
                self._log.info("endpoints found", endpoints=endpoints)
            # without any member, half a minute is too long to wait for the next attempt
            keeps_interval = bool(endpoints) or usual < PROXY_LONG_REFRESH_SECONDS
            await asyncio.sleep(usual if keeps_interval else PROXY_EMPTY_REFRESH_SECONDS)
            await self._refresh()

    async def _refresh(self) -> None:
        found = await fetch_members(self._peer_client, self._peers)
        if found is None:
            self._log.warn("failed to get cluster from remote peers", {"peer-urls": self._peers})
            clients: list[str] = []
        else:
            clients, peers = found
            try:
                self._file.write(peers)
            except OSError as error:
                self._log.warn("proxy failed to write cluster file", error=error)
            if peers != self._peers:
                self._log.info("proxy updated peer URLs", {"from": self._peers, "to": peers})
                self._peers = peers
        for text in self._director.refresh(clients):
            self._log.info("upstream URL invalid", url=text)
