"""The entry point of the console."""

from functools import partial

from kvorum.features.console.raft_trace import RaftTracer
from kvorum.features.console.recent import RecentPast, take_sample
from kvorum.features.console.relay import MemberConsole
from kvorum.features.console.service import InspectService
from kvorum.features.host import Host
from kvorum.net.tls.handshake_queue import ServerTls
from kvorum.net.tls.info import TlsInfo
from kvorum.telemetry.metrics import Histogram


def install(host: Host, tls: ServerTls | None, tls_info: TlsInfo, fsyncs: Histogram) -> MemberConsole:
    """Serve the console at the client ports, whose TLS settings ``tls`` and ``tls_info`` are."""
    node, grpc = host.node, host.ports.grpc
    recent = RecentPast(node.timers, partial(take_sample, node, fsyncs, grpc.call_counters))
    host.services.add("samples for the console", start=recent.start, stop=recent.stop)
    tracer = RaftTracer(host.raft, node.ready, node.timers, host.log)
    InspectService(recent, host.revision_clock, tracer, host.v3.streams).install(grpc)
    console = MemberConsole(host.config, host.ports, tls, tls_info, host.log)
    console.install()
    host.services.add("console", stop=console.stop)
    return console
