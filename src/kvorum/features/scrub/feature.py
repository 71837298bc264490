"""Connects the scrubber to a real member: its ports, its clients' calls, and ``kvorumctl scrub``."""

from functools import partial

from kvorum.api.gate import SCRUB
from kvorum.config.settings import Config
from kvorum.member.peer_connections import ClusterServices, MemberTransport
from kvorum.api.ports import Ports
from kvorum.features.scrub.scrubber import Scrubber
from kvorum.runtime.services import Services
from kvorum.member.serving.v3_api import V3Api
from kvorum.member.start.bootstrap import OpenedFiles
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.proto.scrub_pb2 import ScrubResponse
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.metrics import Metrics


def add_scrubber(
    config: Config,
    node: Node,
    parts: OpenedFiles,
    transport: MemberTransport,
    cluster: ClusterServices,
    *,
    ports: Ports,
    v3: V3Api,
    metrics: Metrics,
    services: Services,
    log: Logger,
) -> Scrubber:
    """Create the scrubber, register its route, method and metrics, and start it with the other services."""
    client, hand_over = transport.connections.client, cluster.leader_transfer.before_stop
    scrubber = Scrubber(config, node, parts, client, transport.callbacks.source, hand_over, log)
    scrubber.install(ports.peer_http)
    scrubber.bind(metrics)
    scrubber.when_outvoted = v3.end_calls_for_data
    ports.grpc.stream(SCRUB, partial(_run, scrubber, config.name, v3), "server_stream")
    services.add("scrubber", start=scrubber.start, stop=scrubber.stop)
    return scrubber


async def _run(scrubber: Scrubber, name: str, v3: V3Api, call: StreamCall) -> None:
    await call.read()  # the request has no fields
    with v3.streams.track(call):
        result = await scrubber.run()
    response = ScrubResponse(
        name=_encodable(name),
        damage=map(_encodable, result.damage),
        difference=_encodable(result.difference),
        failures=map(_encodable, result.failures),
        records=result.records,
        log_files=result.log_files,
        equal_members=result.equal_members,
        seconds=result.seconds,
    )
    await call.write(response.SerializeToString())


def _encodable(text: str) -> str:
    """Replace what protobuf refuses, such as the bytes of a file name that are not UTF-8."""
    return text.encode(errors="replace").decode()
