"""Counts the open connections of a port by their certificates. Requests do no work here."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, final

from kvorum.base import limits
from kvorum.net.tls.certificate import Certificate
from kvorum.net.tls.expiry.dates import DAY_SECONDS, CertificateExpiry

_SETTLED_SECONDS: Final = 5.0
"""How long a client must stay for a warning. Otherwise single commands would raise and clear it at random."""


@final
@dataclass(slots=True)
class ConnectedClient:
    """The connections from one host with one certificate."""

    expiry: CertificateExpiry
    host: str
    first_handshake: float
    last_handshake: float = 0.0
    connections: int = 0

    def is_due(self, now: float) -> bool:
        """Return whether the client appears to have missed a renewal.

        A connection normally outlives a short-lived certificate, whose successor is seen only at the next
        handshake. So such a certificate counts only if it was already due when the client presented it.
        """
        is_short_lived = self.expiry.lifetime_seconds <= limits.CERTIFICATE_WARNING_DAYS * DAY_SECONDS
        has_settled = now - self.first_handshake >= _SETTLED_SECONDS
        return has_settled and self.expiry.is_due(self.last_handshake if is_short_lived else now)


@final
class ConnectedClients:
    """The clients with certificates. Invariant: each has at least one open connection."""

    def __init__(self) -> None:
        self._clients: Final[dict[tuple[CertificateExpiry, str], ConnectedClient]] = {}

    def add(self, shown: Sequence[Certificate], host: str) -> Callable[[], None] | None:
        """Count a connection under the first expiry in its chain. Returns what to call when it is lost."""
        now = time.time()
        # The handshake has succeeded, so it did not need the certificates that have expired.
        valid = [link.expiry for link in shown if link.expiry and link.expiry.end_seconds >= now]
        if not valid:
            return None
        first = min(valid, key=lambda expiry: expiry.end_seconds)
        client = self._clients.setdefault((first, host), ConnectedClient(first, host, now))
        client.last_handshake = now
        client.connections += 1
        return partial(self._remove, client)

    def current(self) -> list[ConnectedClient]:
        return list(self._clients.values())

    def _remove(self, client: ConnectedClient) -> None:
        client.connections -= 1
        if not client.connections:
            del self._clients[client.expiry, client.host]
