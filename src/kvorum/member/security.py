"""The TLS settings of all ports, from the flags.

The order of checks, the texts and the exit codes are etcd's: ``server/embed/etcd.go``
(configurePeerListeners, configureClientListeners, serveMetrics), ``server/embed/config.go`` (SelfCert).
"""

from collections.abc import Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Final, final

from kvorum.base.urls import Url
from kvorum.config.settings import Config
from kvorum.member.start.directories import make_private
from kvorum.net.sockets import ListenError
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.files import readable_by_others, unusable_certificates
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.net.tls.insecure_settings import refuse_insecure_settings, refuse_unused_certificate
from kvorum.net.tls.names import check_cipher_suites
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problems import Problems
lazy from kvorum.net.tls.selfsigned import self_signed


class SecurityError(Exception):
    """Unusable TLS settings. The text is one line; ``message`` is the log message that etcd uses for it."""

    def __init__(self, message: str, error: Exception) -> None:
        super().__init__(str(error))
        self.message: Final = message


@final
class Security:
    """The TLS settings of each port. Created before any port is bound.

    Raises:
        SecurityError: a certificate, key or option can't be used.
        ListenError: a URL requires TLS, but there is no certificate.
    """

    def __init__(self, config: Config, log: Logger) -> None:
        self._config: Final = config
        self._log: Final = log
        self.clients: ServerTls | None = None
        """For `Config.client_ports`."""
        self.scrapers: ServerTls | None = None
        """For `Config.listen_metrics_urls`: as for clients, but certificates must match the address."""
        self.peers: ServerTls | None = None
        """For `Config.listen_peer_urls`."""
        self.to_peers: ClientTls
        """For connections to other members."""
        try:
            check_cipher_suites(config.cipher_suites)
        except TlsError as error:
            raise SecurityError("discovery failed", error) from None
        peer_info = self._with_certificate("peer", config.peer_tls, config.listen_peer_urls)
        self._serve_peers(peer_info)
        self.client_info: Final = self._with_certificate("client", config.client_tls, config.client_ports)
        self._serve_clients(self.client_info)
        try:
            refuse_insecure_settings("peer", peer_info, config.listen_peer_urls)
            refuse_insecure_settings("client", self.client_info, config.client_ports)
            refuse_unused_certificate(self.client_info, config.client_ports, config.listen_metrics_urls)
        except TlsError as error:
            raise SecurityError("refusing to start without protection", error) from None

    def report_to(self, problems: Problems) -> None:
        """Report the files that cannot be reloaded. ``ExpiryMonitor`` tries that periodically."""
        ports = [tls for tls in (self.clients, self.peers) if tls is not None]
        outgoing = [] if self.peers is None else [self.to_peers.source()]
        for context in (*(tls.context for tls in ports), *outgoing):
            problems.poll("tls-files", partial(getattr, context, "failure"))
        for tls in ports:
            problems.poll("revocation-list", partial(attrgetter("latest.problem"), tls.revoked))

    def log_client_tls(self) -> None:
        if not self.client_info.empty:
            self._log_tls("client", self.client_info)

    # --- private ------------------------------------------------------------------------------------------

    def _with_certificate(self, kind: str, info: TlsInfo, urls: Sequence[Url]) -> TlsInfo:
        """Add a self-signed certificate if the flags ask for one and name no certificate."""
        wanted = self._config.peer_auto_tls if kind == "peer" else self._config.auto_tls
        if not wanted:
            return info
        if not info.empty:
            self._log.warn(f"ignoring {kind} auto TLS since certs given")
            return info
        directory = Path(self._config.data_dir) / "fixtures" / kind
        hosts = [url.host for url in urls]
        try:
            make_private(str(directory), self._log)
            return self_signed(info, directory, hosts, self._config.self_signed_cert_validity, self._log)
        except (TlsError, OSError) as error:
            raise SecurityError(f"failed to get {kind} self-signed certs", error) from None

    def _serve_peers(self, info: TlsInfo) -> None:
        config = self._config
        if not info.empty:
            self._log_tls("peer", info)
        self._warn_about_plain_http("peer", info, config.listen_peer_urls)
        for url in config.listen_peer_urls:
            if url.secure and info.empty:
                raise ListenError(
                    f"cannot listen on TLS for {url.address}: KeyFile and CertFile are not presented"
                )
        try:
            if not info.empty:
                self.peers = ServerTls.load(info, self._log, check_addresses=True)
                self._warn_about_files(info)
            self.to_peers = ClientTls.load(info, self._log)
        except TlsError as error:
            raise SecurityError("discovery failed", error) from None

    def _serve_clients(self, info: TlsInfo) -> None:
        config = self._config
        self._warn_about_plain_http("client", info, config.client_ports)
        for url in config.client_ports:
            if url.secure and info.empty:
                raise ListenError(
                    f"TLS key/cert (--cert-file, --key-file) must be provided for client url {url}"
                    " with HTTPS scheme"
                )
        if info.empty and any(url.secure for url in config.listen_metrics_urls):
            raise ListenError(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
            )
        if not any(url.secure for url in (*config.client_ports, *config.listen_metrics_urls)):
            return  # like etcd, read the files only if a port uses them
        try:
            self.clients = ServerTls.load(info, self._log)
            self.scrapers = ServerTls.load(info, self._log, check_addresses=True)
            self._warn_about_files(info)
        except TlsError as error:
            raise SecurityError("listener failed", error) from None

    def _log_tls(self, kind: str, info: TlsInfo) -> None:
        suites = list(self._config.cipher_suites)
        self._log.info(f"starting with {kind} TLS", {"tls-info": str(info), "cipher-suites": suites})

    def _warn_about_plain_http(self, kind: str, info: TlsInfo, urls: Sequence[Url]) -> None:
        flag = "--peer-client-cert-auth" if kind == "peer" else "--client-cert-auth"
        for url in urls:
            if url.secure or (url.is_unix and kind == "peer"):
                continue
            if not info.empty:
                self._log.warn(
                    "scheme is HTTP while key and cert files are present; ignoring key and cert files",
                    {f"{kind}-url": str(url)},
                )
            if info.client_cert_auth:
                self._log.warn(
                    f"scheme is HTTP while {flag} is enabled; ignoring client cert auth for this URL",
                    {f"{kind}-url": str(url)},
                )

    def _warn_about_files(self, info: TlsInfo) -> None:
        for path in sorted({info.key_file, info.client_key_file} - {""}):
            if readable_by_others(path):
                self._log.warn("a private key is readable by all users of this machine", {"key-file": path})
        for path in sorted({info.cert_file, info.trusted_ca_file} - {""}):
            for number, reason in unusable_certificates(path).items():
                self._log.warn(
                    "a certificate cannot be used; issue it again, or remove it from the file",
                    {"file": path, "certificate-number": number, "error": reason},
                )
