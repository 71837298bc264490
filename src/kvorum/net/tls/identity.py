"""The identity that a client has proved with its certificate."""

from typing import Any, Final, Protocol

EXTRA_INFO: Final = "common_name"
"""The name of the common name in a transport's extra information."""
CERTIFICATE_NAME: Final = "certificate_name"
"""The same for reports: it is there also if certificates name no users, and through the JSON gateway."""


class TransportInfo(Protocol):
    """A connection, request or call with information about its transport."""

    def extra_info(self, name: str) -> Any:
        """Return what the transport knows, or None."""


def common_name(connection: TransportInfo) -> str | None:
    """Return the common name in a client's verified certificate. Costs a dict lookup.

    Returns None without TLS, without a certificate, or without ``--client-cert-auth``, which verifies
    certificates. "" means a verified certificate without a common name. Source: etcd ``server/auth/store.go``
    (AuthInfoFromTLS).
    """
    name = connection.extra_info(EXTRA_INFO)
    assert name is None or isinstance(name, str)
    return name
