"""Calls to a v3 discovery service, configured by the ``--discovery-*`` flags.

``https`` endpoints use TLS. Endpoints without a scheme use it if a certificate, key or CA is given, or if
``--discovery-insecure-transport`` is false. Source of behaviour: etcd ``client/v3`` (NewClientConfig).
"""

import asyncio
from typing import Final, final

from google.protobuf.message import Message

from kvorum.base.key_range import prefix_end
from kvorum.client.address import parse_endpoints
from kvorum.client.limits import KEEPALIVE_SECONDS, LONGEST_CALL_RETRY_SECONDS
from kvorum.client.transport.connection import ConnectionOptions
from kvorum.client.transport.ends import may_resume
from kvorum.client.transport.session import ClientSession, ClientSettings, decode
from kvorum.cluster.discovery.errors import UnavailableError
from kvorum.config.settings import Config, ConfigError
from kvorum.errors import EtcdError
from kvorum.net.tls.contexts import check_pairs, client_context
from kvorum.net.tls.info import TlsError, TlsInfo
from kvorum.proto import rpc_pb2 as pb


@final
class RegistryClient:
    """Calls the discovery service through any of its endpoints. As a context, it closes its connections.

    Raises:
        ConfigError: An endpoint is malformed, or the certificate or key cannot be read.
    """

    def __init__(self, config: Config) -> None:
        self._session: Final = ClientSession(settings_of(config))
        self._seconds: Final = config.discovery_request_timeout.seconds

    async def __aenter__(self) -> RegistryClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def call[R: Message](self, method: str, request: Message, response: type[R]) -> R:
        """Make a unary call. It may be executed twice.

        Raises:
            UnavailableError: No endpoint answers, or the call is refused.
        """
        try:
            return await self._session.call(method, request, response, self._seconds, repeatable=True)
        except EtcdError as error:
            raise UnavailableError(error.message) from None

    async def changed(self, prefix: bytes, revision: int) -> None:
        """Wait until a key below ``prefix`` may have changed since ``revision``.

        Raises:
            UnavailableError: The watch could not begin, or has ended with a lasting error.
        """
        create = pb.WatchCreateRequest(key=prefix, range_end=prefix_end(prefix), start_revision=revision)
        has_begun = False
        try:
            stream = await self._session.stream("Watch/Watch", self._seconds)
            try:
                stream.write(pb.WatchRequest(create_request=create).SerializeToString())
                while (message := await stream.read()) is not None:
                    answer = decode(pb.WatchResponse, message)
                    if answer.events or answer.compact_revision:
                        return
                    if answer.canceled:
                        raise UnavailableError(answer.cancel_reason)
                    has_begun = True
            finally:
                stream.cancel()
        except EtcdError as error:
            if not (has_begun and may_resume(error.code, error.message)):
                raise UnavailableError(error.message) from None
        if not has_begun:
            raise UnavailableError("the watch has ended")
        await asyncio.sleep(LONGEST_CALL_RETRY_SECONDS)


def settings_of(config: Config) -> ClientSettings:
    """Return how to reach the discovery service.

    Raises:
        ConfigError: An endpoint is malformed, or the certificate or key cannot be read.
    """
    info = TlsInfo(
        cert_file=config.discovery_cert,
        key_file=config.discovery_key,
        trusted_ca_file=config.discovery_cacert,
        self_signed=config.discovery_insecure_skip_tls_verify,  # any certificate is accepted
    )
    wants_tls = (
        not info.empty or info.trusted_ca_file or info.self_signed or not config.discovery_insecure_transport
    )
    # As in etcd, a server name only asks for TLS. The certificate must name the host of the endpoint.
    scheme = "https" if wants_tls or config.discovery_server_name else "http"
    context = None
    try:
        addresses = parse_endpoints(
            [one if "://" in one else f"{scheme}://{one}" for one in config.discovery_endpoints]
        )
        if any(address.secured for address in addresses):
            if not info.empty:
                check_pairs(info)
            context = client_context(info, "h2")
    except (TlsError, ValueError) as error:
        raise ConfigError(str(error)) from None
    options = ConnectionOptions(
        context,
        connect_seconds=config.discovery_dial_timeout.seconds,
        keepalive_seconds=max(KEEPALIVE_SECONDS, config.discovery_keepalive_time.seconds),
        keepalive_timeout_seconds=config.discovery_keepalive_timeout.seconds,
    )
    name, password = credentials(config)
    return ClientSettings(addresses, options, name if password else "", password, config.discovery_auth_token)


def credentials(config: Config) -> tuple[str, str]:
    """Return user and password. ``--discovery-user`` may contain both."""
    if config.discovery_password:
        return config.discovery_user, config.discovery_password
    name, _, password = config.discovery_user.partition(":")
    return name, password
