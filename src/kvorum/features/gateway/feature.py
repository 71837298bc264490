"""The entry point of the JSON gateway."""

from typing import Final

from kvorum.features.gateway.handlers import JsonGateway
from kvorum.features.host import Host
from kvorum.net.http1.types import HttpRequest, HttpResponse, error_response
from kvorum.net.tls.identity import common_name

_CERTIFICATE_IGNORED: Final = (
    "CommonName of client sending a request against gateway will be ignored and not used as expected"
)


def install(host: Host) -> None:
    auth = host.node.auth

    def refuse_named_certificate(request: HttpRequest) -> HttpResponse | None:
        """Refuse a client whose certificate names a user, because the gateway does not use certificates."""
        return (
            error_response(400, _CERTIFICATE_IGNORED) if auth.store.enabled and common_name(request) else None
        )

    gateway = JsonGateway(host.ports.grpc, refuse_named_certificate, host.config.max_request_bytes)
    gateway.install(host.ports.http)
