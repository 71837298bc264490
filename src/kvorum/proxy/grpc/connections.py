"""How the v3 proxy connects to members, and to itself, from its flags."""

import ssl
from collections.abc import Mapping
from typing import Final, final

from kvorum.base.duration import Duration
from kvorum.client.address import parse_address
from kvorum.client.limits import KEEPALIVE_SECONDS, KEEPALIVE_TIMEOUT_SECONDS
from kvorum.client.transport.channel import MemberPool
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.config.flags import Value
from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.contexts import check_pairs, client_context
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.files import read_certificates
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.runtime.system.changing_files import FileSource
from kvorum.telemetry.logging import Logger


@final
class MemberTls:
    """TLS with ``--cacert``, ``--cert`` and ``--key``, whose files may be renewed. Raises TlsError."""

    def __init__(self, values: Mapping[str, Value], log: Logger) -> None:
        self._info: Final = TlsInfo(
            cert_file=str(values["cert"]),
            key_file=str(values["key"]),
            trusted_ca_file=str(values["cacert"]),
            self_signed=bool(values["insecure-skip-tls-verify"]),  # any certificate is accepted
        )
        self._log: Final = log
        self._files: Final = (self._info.cert_file, self._info.key_file, self._info.trusted_ca_file)
        self._source: FileSource[ssl.SSLContext] | None = None
        if not self._info.empty:
            check_pairs(self._info)
        if any(self._files):
            self._open()  # report errors now; only the machine's own authorities are loaded later

    def url_of(self, endpoint: str) -> str:
        """Return the URL of an endpoint. Without a scheme, it uses TLS if a flag for TLS is set."""
        if "://" in endpoint:
            return endpoint
        return f"{'https' if any(self._files) or self._info.self_signed else 'http'}://{endpoint}"

    async def context(self) -> ssl.SSLContext:
        return await self._open().fresh()

    def for_http(self) -> ClientTls:
        """Return the TLS configuration for the members' HTTP endpoints. Raises TlsError."""
        return ClientTls.load(self._info, self._log)

    def monitored(self) -> dict[str, ClientTls]:
        """Return the TLS configuration of the gRPC connections by its use, for the warnings about expiry."""
        tls = ClientTls(self._open)
        if any(self._files):
            tls.source()
        return {"connections to members": tls}

    def _open(self) -> FileSource[ssl.SSLContext]:
        def failed(error: Exception) -> None:
            self._log.warn("failed to read the proxy's client certificate", error=error)

        if self._source is None:
            self._source = FileSource(self._files, self._load, failed)
        return self._source

    def _load(self) -> ssl.SSLContext:
        if self._info.cert_file:
            _refuse_common_name(self._info.cert_file)
        return client_context(self._info, "h2", is_monitored=True)


def connection_options(values: Mapping[str, Value], tls: MemberTls) -> ConnectionOptions:
    interval, timeout = (values[name] for name in ("dial-keepalive-time", "dial-keepalive-timeout"))
    assert isinstance(interval, Duration)
    assert isinstance(timeout, Duration)
    return ConnectionOptions(
        latest_context=tls.context,
        keepalive_seconds=max(KEEPALIVE_SECONDS, interval.seconds),  # Go's shortest time, too
        keepalive_timeout_seconds=timeout.seconds if interval > 0 else KEEPALIVE_TIMEOUT_SECONDS,
        keepalive_without_calls=bool(values["permit-without-stream"]),
    )


def pool_to_self(address: str, tls: ServerTls | None) -> MemberPool | None:
    """Return connections to the proxy's advertised address, which trust the proxy's own certificate."""
    address = address.partition("://")[2] or address
    try:
        itself = parse_address(f"{'https' if tls else 'http'}://{address}")
    except ValueError:  # none is advertised, or the clients use a name that means something only to them
        return None
    context = None
    if tls is not None:
        info = tls.info
        context = client_context(info._replace(trusted_ca_file=info.trusted_ca_file or info.cert_file), "h2")
    return MemberPool([itself], ConnectionOptions(context))


def _refuse_common_name(path: str) -> None:
    """Raise TlsError if the proxy's certificate has a Common Name.

    Members would treat all of the proxy's clients as the user of that name.
    """
    try:
        names = [Certificate.parse(der).common_name for der in read_certificates(path)[:1]]
    except ValueError as error:
        raise TlsError(f"{path}: {error}") from None
    if any(names):
        raise TlsError(f"cert has non empty Common Name ({names[0]}): {path}")
