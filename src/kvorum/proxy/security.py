"""TLS of the proxies, towards clients and towards members.

Source of behaviour: etcd ``server/etcdmain/etcd.go`` (startProxy), ``grpc_proxy.go``.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvorum.config.settings import Config
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.expiry.monitor import CLIENT_PORT, ExpiryMonitor
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.net.tls.insecure_settings import refuse_insecure_settings
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics
from kvorum.telemetry.problems import Problems
lazy from kvorum.net.tls.selfsigned import self_signed

_PRIVATE: Final = 0o700


def member_tls(config: Config, log: Logger) -> tuple[ClientTls, ClientTls]:
    """Return the v2 proxy's TLS for connections to client URLs, and to peer URLs. Raises TlsError."""
    peers = config.peer_tls
    clients = config.client_tls
    if clients.empty:  # older etcd proxies used one certificate for both
        clients = peers
    clients = clients._replace(self_signed=config.auto_tls)
    peers = peers._replace(self_signed=config.peer_auto_tls)
    return ClientTls.load(clients, log), ClientTls.load(peers, log)


def serving_tls(config: Config, directory: Path, log: Logger) -> ServerTls | None:
    """Return the v2 proxy's TLS towards its clients, or None if no listen URL requires it.

    Raises:
        TlsError: A certificate or key file is invalid.
        OSError: The self-signed certificate cannot be created.
    """
    info = config.client_tls
    refuse_insecure_settings("client", info, config.listen_client_urls)
    if not any(url.secure for url in config.listen_client_urls):
        return None
    if config.auto_tls and info.empty:
        hosts = [url.host for url in (*config.listen_client_urls, *config.advertise_client_urls)]
        info = own_certificate(info, directory / "clientCerts", hosts, config.self_signed_cert_validity, log)
    return ServerTls.load(info, log)


def monitor_expiry(
    tls: ServerTls | None, outgoing: Mapping[str, ClientTls], metrics: Metrics, log: Logger
) -> ExpiryMonitor:
    """Start reporting the expiry of a proxy's certificates, with the metrics and log lines of a member."""
    problems = Problems(log)
    monitor = ExpiryMonitor({CLIENT_PORT: (tls,)}, outgoing, lambda: problems)
    metrics.bind("kvorum_problem", problems.gauges)
    monitor.bind(metrics)
    monitor.start()
    return monitor


def own_certificate(info: TlsInfo, directory: Path, hosts: list[str], years: int, log: Logger) -> TlsInfo:
    """Add the self-signed certificate in a directory, creating it if missing. Raises TlsError or OSError."""
    directory.mkdir(mode=_PRIVATE, parents=True, exist_ok=True)
    return self_signed(info, directory, hosts, years, log)
