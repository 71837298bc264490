"""The entry point of the member's diagnostics."""

from collections.abc import Callable
from typing import NamedTuple

from kvorum.features.diagnostics.checkup import CheckupService, CheckupSources
from kvorum.features.diagnostics.failed_work import FailedWorkReporter
from kvorum.features.diagnostics.load_counter import Limiter, LoadCounter
from kvorum.features.diagnostics.load_service import LoadService
from kvorum.features.diagnostics.outcomes import WorkOutcomes
from kvorum.features.diagnostics.services import SpaceService, TimingService, VersionsService
from kvorum.features.diagnostics.slow_calls import SlowCalls
from kvorum.features.host import Host
from kvorum.net.calls import Caller

__all__ = ["CallObservers", "CheckupSources", "install"]


class CallObservers(NamedTuple):
    """The interceptors. ``load`` also refuses the calls that are beyond a rate limit."""

    outcomes: WorkOutcomes
    load: LoadCounter
    slow_calls: SlowCalls


def install(
    host: Host,
    sources: CheckupSources,
    limiter: Limiter | None,
    on_limited: Callable[[Caller, str], None] | None,
) -> CallObservers:
    """Serve the diagnostics. ``on_limited`` learns of the clients and methods that ``limiter`` refuses."""
    node, ports, gate, clock = host.node, host.ports, host.v3.gate, host.node.timers.time
    callers, requests, meter = host.calls
    slow_calls = _slow_calls(host)
    outcomes = WorkOutcomes(callers, requests, node.position, clock)
    work = FailedWorkReporter(
        outcomes, ports.grpc, ports.connection_limit, node.watch_hub, node.position, clock
    )
    counter = LoadCounter(callers, requests, limiter, on_limited)
    by_cert = bool(host.config.value("client-cert-auth"))
    load = LoadService(ports.grpc, ports.http, counter, meter, node.watch_hub, by_certificate=by_cert)
    load.on_second = work.next_second
    host.services.add("load of clients", stop=load.stop)
    load.install(ports.grpc, host.only_v2_has_users)
    CheckupService(host, sources, work).install(ports.grpc)
    TimingService(slow_calls, host.revision_clock).install(ports.grpc)
    VersionsService(gate=gate, reader=node.reader).install(ports.grpc)
    SpaceService(gate=gate, reader=node.reader, streams=host.v3.streams).install(ports.grpc)
    return CallObservers(outcomes, counter, slow_calls)


def _slow_calls(host: Host) -> SlowCalls:
    node, config = host.node, host.config
    slow_calls = SlowCalls(
        meter=host.calls.meter,
        callers=host.calls.callers,
        requests=host.calls.requests,
        timeline=node.ready.timeline,
        proposals=node.proposer.proposals,
        reads=node.reader.linearizable,
        position=node.position,
        timers=node.timers,
        log=host.log,
        threshold_seconds=min(config.warning_apply_duration, config.warning_unary_request_duration).seconds,
        heartbeat_seconds=node.options.heartbeat_seconds,
    )
    node.times.apply.was_slow = slow_calls.move
    host.services.add("slow calls", start=slow_calls.start, stop=slow_calls.stop)
    return slow_calls
