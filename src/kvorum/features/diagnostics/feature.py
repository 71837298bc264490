"""The entry point of the member's diagnostics."""

from collections.abc import Callable
from typing import NamedTuple

from kvorum.api.gate import LOAD, OWN_SERVICES
from kvorum.features.diagnostics import services
from kvorum.features.diagnostics.checkup import CheckupService, CheckupSources
from kvorum.features.diagnostics.failed_work import FailedWorkReporter
from kvorum.features.diagnostics.load_counter import Limiter, LoadCounter
from kvorum.features.diagnostics.load_service import LoadService
from kvorum.features.diagnostics.outcomes import WorkOutcomes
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
    node, grpc = host.node, host.ports.grpc
    callers, requests, _ = host.calls
    slow_calls = SlowCalls(host)
    node.times.apply.was_slow = slow_calls.move
    host.services.add("slow calls", start=slow_calls.start, stop=slow_calls.stop)
    outcomes = WorkOutcomes(callers, requests, node.position, node.timers.time)
    work = FailedWorkReporter(host, outcomes)
    counter = LoadCounter(callers, requests, limiter, on_limited)
    load = LoadService(host, counter, work.next_second)
    host.services.add("load of clients", stop=load.stop)
    grpc.stream(LOAD + "Top", load.top, "server_stream")
    grpc.stream(OWN_SERVICES + "Checkup/Vitals", CheckupService(host, sources, work).vitals, "server_stream")
    services.install(host, slow_calls)
    return CallObservers(outcomes, counter, slow_calls)
