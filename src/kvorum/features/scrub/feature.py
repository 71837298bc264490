"""The entry point of scrubs and of etcd's corruption checks, and the call of ``kvorumctl scrub``."""

from functools import partial
from typing import Final

from kvorum.advice.messages import encodable
from kvorum.api.gate import SCRUB
from kvorum.api.v3.shared import V3Api
from kvorum.features.host import Host
from kvorum.features.scrub.scrubber import Scrubber
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto.scrub_pb2 import ScrubResponse
from kvorum.storage.wal.wal import Wal
from kvorum.telemetry.metrics import COUNTER, GAUGE, Metric
lazy from kvorum.features.scrub.corruption import CorruptionChecks

_FINDINGS: Final = Metric(
    "kvorum_damage_findings_total", COUNTER, "Findings of damage in the member's files.", since=""
)
_DURATION: Final = Metric("kvorum_scrub_duration_seconds", GAUGE, "How long the last scrub took.", since="")
_LAST_SUCCESS: Final = Metric(
    "kvorum_scrub_last_success_timestamp_seconds",
    GAUGE,
    "When the last complete scrub ended, or 0 before the first.",
    since="",
)


def install(host: Host, wal: Wal) -> Scrubber:
    config, node, hand_over = host.config, host.node, host.leader_transfer.before_stop
    scrubber = Scrubber(config, node, host.raft, wal, host.peers.client, host.snapshots, hand_over, host.log)
    scrubber.install(host.ports.peer_http)
    host.metrics.bind(_FINDINGS, lambda: node.damage.found_total)
    host.metrics.bind(_DURATION, lambda: scrubber.last_seconds)
    host.metrics.bind(_LAST_SUCCESS, scrubber.last_success)
    scrubber.when_outvoted = host.v3.end_calls_for_data
    host.ports.grpc.stream(SCRUB, partial(_run, scrubber, config.name, host.v3), "server_stream")
    host.services.add("scrubber", start=scrubber.start, stop=scrubber.stop)
    if config.corrupt_check_time > 0:
        check = partial(_corruption_checks(host).run_periodically, config.corrupt_check_time)
        host.services.add_task("corruption check", check)
    if config.features.is_enabled("CompactHashCheck"):
        check = partial(_corruption_checks(host).run_after_compactions, config.compact_hash_check_time)
        host.services.add_task("check of compaction hashes", check)
    return scrubber


async def check_before_start(host: Host) -> None:
    """Compare the data with that of the other members (``InitialCorruptCheck``). Raises CorruptionError."""
    await _corruption_checks(host).check_before_start()


def _corruption_checks(host: Host) -> CorruptionChecks:
    timeout = float(host.config.request_timeout.seconds)
    return CorruptionChecks(host.node, host.peers.client, host.log, timeout_seconds=timeout)


async def _run(scrubber: Scrubber, name: str, v3: V3Api, call: StreamCall) -> None:
    await call.read()  # the request has no fields
    with v3.streams.track(call):
        result = await scrubber.run()
    response = ScrubResponse(
        name=encodable(name),
        damage=map(encodable, result.damage),
        difference=encodable(result.difference),
        failures=map(encodable, result.failures),
        records=result.records,
        log_files=result.log_files,
        equal_members=result.equal_members,
        seconds=result.seconds,
    )
    await call.write(response.SerializeToString())
