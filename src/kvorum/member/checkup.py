"""The service ``kvorumpb.Checkup``: the facts about this member that ``kvorumctl doctor`` judges."""

from collections.abc import Sequence
from functools import partial
from typing import Final, final

from kvorum.api.gate import OWN_SERVICES, Gate
from kvorum.api.v3.service import Methods
from kvorum.archive.archiver import Archiver
from kvorum.base.limits import RECENT_ELECTION_SECONDS
from kvorum.base.urls import Url, is_loopback
from kvorum.config.settings import Config
from kvorum.member.security import Security
from kvorum.net.grpc.server import StreamCall
from kvorum.net.tls.contexts import ServerContext
from kvorum.net.tls.ends import CertificateEnd, ends_in
from kvorum.net.tls.info import TlsInfo
from kvorum.proto import checkup_pb2 as pb
from kvorum.runtime.system.changing_files import FileSource
from kvorum.server.node import Node
from kvorum.server.observe.slow_syncs import SlowSyncs
from kvorum.storage.wal.writer import WalWriter


@final
class CheckupService:
    """The handler. Each user gets the numbers. Only root gets files, names and addresses."""

    def __init__(
        self,
        config: Config,
        node: Node,
        gate: Gate,
        security: Security,
        *,
        writer: WalWriter,
        syncs: SlowSyncs,
        archiver: Archiver | None,
    ) -> None:
        self._config: Final = config
        self._node: Final = node
        self._gate: Final = gate
        self._ports: Final = {"client port": security.clients, "peer port": security.peers}
        self._writer: Final = writer
        self._syncs: Final = syncs
        self._archiver: Final = archiver
        self._started: Final = node.timers.time()
        outgoing = config.peer_tls.client_cert_file
        load = partial(ends_in, "connections to peers", outgoing)
        self._outgoing: Final = FileSource((outgoing,), load, lambda error: None)

    def register(self, methods: Methods) -> None:
        """Register the handler."""
        methods.stream(OWN_SERVICES + "Checkup/Vitals", self._vitals, "server_stream")

    async def _vitals(self, call: StreamCall) -> None:
        await call.read()  # the request has no fields
        certificates = await self._certificates()
        response, config, users = self._numbers(), self._config, self._gate.users
        if not users.enabled or users.refuses_admin(self._gate.user_of(call)) is None:
            response.is_root = True
            for one in certificates:
                response.certificates.add(
                    use=one.use, file=_encodable(one.file), subject=one.subject, end_seconds=one.end_seconds
                )
            response.open_peer_urls.extend(_open(config.listen_peer_urls, config.peer_tls))
            if not users.enabled:
                response.open_client_urls.extend(_open(config.client_ports, config.client_tls))
        now = self._node.timers.time()
        for kind, summary, cause, advice, is_urgent, since in self._node.problems.current():
            response.problems.add(
                kind=kind,
                summary=_encodable(summary),
                cause=_encodable(cause) if response.is_root else "",
                advice=_encodable(advice),
                is_urgent=is_urgent,
                age_seconds=now - since,
            )
        await call.write(response.SerializeToString())

    def _numbers(self) -> pb.VitalsResponse:
        node, config, slow = self._node, self._config, self._syncs.recent()
        now = node.timers.time()
        compacted = node.background_jobs.compaction_times.last_ended or self._started
        response = pb.VitalsResponse(
            quota_bytes=config.quota_bytes,
            compact_revision=node.store.compact_revision,
            uncompacted_seconds=0 if config.compaction_retention() else now - compacted,
            slow_syncs=len(slow),
            slow_sync_seconds=sum(slow),
            stalled_seconds=self._writer.stalled_seconds(),
            elections=sum(now - at <= RECENT_ELECTION_SECONDS for at in node.position.elections),
        )
        if self._archiver is not None:
            response.archive_lag_seconds = self._archiver.lag_seconds
            response.archive_max_lag_seconds = config.archive_max_lag.seconds
        return response

    async def _certificates(self) -> list[CertificateEnd]:
        """Return those that the ports use. After half of a renewal, they differ from those in the files."""
        found = list(await self._outgoing.fresh())
        for port, tls in self._ports.items():
            if tls is not None and isinstance(context := await tls.context.fresh(), ServerContext):
                found += [one._replace(use=port + one.use) for one in context.ends]
        return found


def _encodable(text: str) -> str:
    """Replace what protobuf refuses, such as the bytes of a file name that are no UTF-8."""
    return text.encode(errors="replace").decode()


def _open(urls: Sequence[Url], tls: TlsInfo) -> list[str]:
    """Return the URLs that other machines can use without a certificate."""
    return [
        str(url)
        for url in urls
        if not (url.is_unix or is_loopback(url.host) or (url.secure and tls.asks_for_certificates))
    ]
