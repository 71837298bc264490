"""Reports when the certificates of a member or proxy expire: as metrics, as problems, and so in the log.

The dates come from the loaded contexts rather than from the files, because a renewed file that cannot be
loaded is no remedy. The metrics have no subjects or paths, because scrapers need no login.
"""

import asyncio
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, final

from kvorum.net.tls.contexts import loaded_expiries
from kvorum.net.tls.dial import ClientTls
from kvorum.net.tls.expiry.connected_clients import ConnectedClient
from kvorum.net.tls.expiry.dates import CertificateExpiry
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.runtime.system.changing_files import TLS_FILES_WAIT_SECONDS, FileSource
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.runtime.timers import next_period
from kvorum.telemetry.metrics import Labels, Metrics
from kvorum.telemetry.problems import Problems

CLIENT_PORT: Final = "client port"
_PERIOD_SECONDS: Final = 5.0
_NAMED_CLIENTS: Final = 3


@final
class ExpiryMonitor:
    """Watches the TLS files of one process.

    Args:
        ports: the listeners by their use, with None for those without TLS. Connected clients count only
            on `CLIENT_PORT`, because each peer reports its own certificate.
        outgoing: the settings for outgoing connections, by their use.
        problems: returns the list of problems, which a member replaces when it has opened its files.
    """

    def __init__(
        self,
        ports: Mapping[str, Sequence[ServerTls | None]],
        outgoing: Mapping[str, ClientTls],
        problems: Callable[[], Problems],
    ) -> None:
        self._ports: Final = [(use, tls) for use, listeners in ports.items() for tls in listeners if tls]
        self._outgoing: Final = {use: tls.source() for use, tls in outgoing.items() if tls.is_loaded}
        self._sources: Final[list[FileSource[Any]]] = [
            *(tls.context for _, tls in self._ports),
            *(tls.revoked for _, tls in self._ports),
            *self._outgoing.values(),
        ]
        self._problems: Final = problems
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Check periodically, also if no connection makes the process reload its files."""
        if self._ports or self._outgoing:
            self._task = asyncio.get_running_loop().create_task(self._run())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def bind(self, metrics: Metrics) -> None:
        """Expose the dates, and check them at once, so that the first scrape has the problems too."""
        metrics.bind("kvorum_certificate_expiry_timestamp_seconds", self._own_gauges)
        metrics.bind("kvorum_client_certificate_expiry_timestamp_seconds", self._client_gauge)
        self.check(time.time())

    async def reload(self) -> None:
        await asyncio.gather(*(source.fresh() for source in self._sources))

    def certificates(self, now: float) -> list[CertificateExpiry]:
        """Return the certificates in use. Outgoing connections add only those that no port has."""
        found = [(use, expiry) for use, tls in self._ports for expiry in loaded_expiries(tls.context.latest)]
        served = {expiry for _, expiry in found}
        for use, source in self._outgoing.items():
            found += [(use, expiry) for expiry in loaded_expiries(source.latest) if expiry not in served]
        return [expiry._replace(use=use) for use, expiry in dict.fromkeys(found) if expiry.matters(now)]

    def check(self, now: float) -> None:
        """Report or clear each kind of problem. ``now`` is in seconds since 1970."""
        problems = self._problems()
        due = [expiry for expiry in self.certificates(now) if expiry.is_due(now)]
        urgent = [expiry for expiry in due if expiry.is_urgent(now)]
        early = [expiry for expiry in due if expiry not in urgent]
        # A list stays in force after its date, so the shorter notice is enough.
        lists = [expiry for expiry in self._revocation_lists() if expiry.is_urgent(now)]
        problems.update("certificate-expiry", self._cause(early, now))
        problems.update("certificate-expiry-imminent", self._cause(urgent, now))
        problems.update("revocation-list-expiry", self._cause(lists, now))
        problems.update("client-certificate-expiry", self._client_cause(now))

    async def _run(self) -> None:
        stale: asyncio.Future[bool] | None = None
        while True:
            await next_period(_PERIOD_SECONDS)
            with suppress(RuntimeError):  # no thread can start, which ``reload`` reports
                if stale is None or stale.done():
                    stale = None
                    stale = in_own_thread(self._has_stale_source, "kvorum-tls", daemon=True)
                await asyncio.wait((stale,), timeout=TLS_FILES_WAIT_SECONDS)
            if stale is None or not stale.done() or stale.result():
                await self.reload()
            self.check(time.time())
            for _, tls in self._ports:
                tls.close_revoked()

    def _has_stale_source(self) -> bool:
        return any(map(FileSource.is_stale, self._sources))

    def _revocation_lists(self) -> list[CertificateExpiry]:
        found = ((use, tls.revoked.latest.expiry) for use, tls in self._ports)
        return [expiry._replace(use=use) for use, expiry in found if expiry]

    def _clients(self) -> list[ConnectedClient]:
        return [
            client for use, tls in self._ports if use == CLIENT_PORT for client in tls.connected.current()
        ]

    def _cause(self, expiries: list[CertificateExpiry], now: float) -> str:
        generated = {tls.info.cert_file for _, tls in self._ports if tls.info.self_signed}
        texts = []
        for expiry in expiries:
            text = f"{' in '.join(filter(None, (expiry.subject, expiry.file)))} {_when(expiry, now)}"
            if expiry.file in generated:
                text += (
                    f" (for a new self-signed certificate, delete {os.path.dirname(expiry.file)} and restart)"
                )
            texts.append(text)
        return "; ".join(dict.fromkeys(texts))

    def _client_cause(self, now: float) -> str:
        due = [client for client in self._clients() if client.is_due(now)]
        due.sort(key=lambda client: (client.expiry.end_seconds, client.host))
        texts = [
            f"{client.expiry.subject or 'a certificate'} from {client.host} {_when(client.expiry, now)}"
            for client in due[:_NAMED_CLIENTS]
        ]
        return "; ".join(texts) + ("; and others" if len(due) > _NAMED_CLIENTS else "")

    def _own_gauges(self) -> dict[Labels, float]:
        return {
            (expiry.kind, str(expiry.position), expiry.use.replace(" ", "_")): expiry.end_seconds
            for expiry in (*self.certificates(time.time()), *self._revocation_lists())
        }

    def _client_gauge(self) -> dict[Labels, float]:
        """Return no sample without clients, because a rule would read 0 as a date in the past."""
        ends = [client.expiry.end_seconds for client in self._clients()]
        return {(): min(ends)} if ends else {}


def _when(expiry: CertificateExpiry, now: float) -> str:
    """Return the date rather than the time left, because the log gets a line whenever a cause changes."""
    return f"{'expires' if now < expiry.end_seconds else 'expired'} at {expiry.end_text}"
