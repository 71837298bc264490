"""The interceptors of a member, in the order in which they see a call. ``net/calls.py`` has the mechanism."""

from typing import Final, final

from kvorum.features.audit.file import AuditFile
from kvorum.api.caller import Callers
from kvorum.api.gate import Gate
from kvorum.features.rate_limits.budgets import Budgets
from kvorum.features.diagnostics.load_counter import LoadCounter
from kvorum.features.diagnostics.outcomes import WorkOutcomes
from kvorum.api.v3.interceptors.call_reports import HandlingTimes, SlowLog
from kvorum.api.v3.interceptors.read_times import ReadTimes
from kvorum.api.v3.interceptors.request_checks import RequestChecks
from kvorum.features.diagnostics.slow_calls import SlowCalls
from kvorum.features.tracing.traces import Traces
from kvorum.api.v3.kv_requests import KvRequests
from kvorum.config.settings import Config
from kvorum.net.calls import Interceptors
from kvorum.net.grpc.call_counters import RpcCounters
from kvorum.net.metering import Meter
from kvorum.server.node import Node
from kvorum.server.observe.durations import Durations
from kvorum.telemetry.logging import Logger
lazy from kvorum.features.audit.calls import AuditLog


@final
class MemberInterceptors:
    """Creates the interceptors. Give ``ordered`` to the servers before any method or route is registered."""

    def __init__(
        self,
        *,
        config: Config,
        node: Node,
        gate: Gate,
        callers: Callers,
        counters: RpcCounters,
        audit_file: AuditFile | None,
        traces: Traces | None,
        log: Logger,
    ) -> None:
        clock = counters.clock = node.timers.time
        unary_seconds = config.warning_unary_request_duration.seconds
        requests = KvRequests(config.max_txn_ops)
        audit = None
        if audit_file is not None:
            audit = AuditLog(audit_file, callers, requests, node.lessor)
            node.leases.observe_expiry = audit.expiry
        self.meter: Final = Meter()
        self.outcomes: Final = WorkOutcomes(callers, requests, node.position, clock)
        self.load: Final = LoadCounter(
            callers, requests, Budgets(clock), None if audit is None else audit.rate_limited
        )
        self.slow_calls: Final = SlowCalls(
            meter=self.meter,
            callers=callers,
            requests=requests,
            timeline=node.ready.timeline,
            proposals=node.proposer.proposals,
            reads=node.reader.linearizable,
            position=node.position,
            timers=node.timers,
            log=log,
            threshold_seconds=min(config.warning_apply_duration.seconds, unary_seconds),
            heartbeat_seconds=node.options.heartbeat_seconds,
        )
        is_extensive = config.metrics == "extensive"
        self.durations: Final = Durations("grpc_server_handling_seconds") if is_extensive else None
        node.times.apply.was_slow = self.slow_calls.move
        ordered = [
            self.outcomes,  # it only counts, and must see the calls that any of the others refuses
            # 1. Rate limits and the load. A flood is refused before it costs anything else, and calls that a
            #    later check refuses count as well.
            self.load,
            # 2. The audit log. It comes before the checks, so that their refusals have lines.
            audit,
            # 3. The checks for learners, for a leader and for permissions. They come last before the handler,
            #    because they hold back a call whose token this member does not know yet.
            RequestChecks(node.position, node.cluster, gate),
            # 4. Metrics, traces and slow calls, which see only the end of a call, and cannot refuse it.
            ReadTimes(node.times.ranges, clock),
            None if self.durations is None else HandlingTimes(counters, self.durations),
            traces,
            self.slow_calls,
            SlowLog(node.times.apply, clock, log, unary_seconds),
        ]
        self.ordered: Final = Interceptors(self.meter, ordered)
