"""``grpc.health.v1`` as probes and load balancers use it, called by grpcio."""

import tracemalloc
from collections.abc import Iterator

import grpc
import pytest

from kvorum.net.grpc.health import NOT_SERVING, SERVICE_UNKNOWN, SERVING, HealthService
from kvorum.net.grpc.server import GrpcServer
from kvorum.proto import grpc_health_v1_pb2 as pb
from tests.net.http1.serving import Serving, serving

CHECK = "/grpc.health.v1.Health/Check"
WATCH = "/grpc.health.v1.Health/Watch"
LIST = "/grpc.health.v1.Health/List"


@pytest.fixture
def health() -> HealthService:
    return HealthService()


@pytest.fixture
def server(health: HealthService) -> Iterator[Serving]:
    grpc_server = GrpcServer()
    health.install(grpc_server)
    with serving(grpc=grpc_server) as running:
        yield running


@pytest.fixture
def channel(server: Serving) -> Iterator[grpc.Channel]:
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        yield channel


def check(channel: grpc.Channel, service: str) -> int:
    body = pb.HealthCheckRequest(service=service).SerializeToString()
    reply = channel.unary_unary(CHECK)(body, timeout=20, wait_for_ready=True)
    return int(pb.HealthCheckResponse.FromString(reply).status)


def watch(channel: grpc.Channel, service: str) -> Iterator[int]:
    body = pb.HealthCheckRequest(service=service).SerializeToString()
    for reply in channel.unary_stream(WATCH)(body, timeout=20, wait_for_ready=True):
        yield int(pb.HealthCheckResponse.FromString(reply).status)


def test_the_whole_server_is_serving(channel: grpc.Channel) -> None:
    assert check(channel, "") == SERVING


def test_a_single_service_is_not_found(channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError) as error:
        check(channel, "etcdserverpb.KV")
    assert (error.value.code(), error.value.details()) == (grpc.StatusCode.NOT_FOUND, "unknown service")


def test_an_invalid_message_is_refused(channel: grpc.Channel) -> None:
    for path in (CHECK, WATCH):
        with pytest.raises(grpc.RpcError) as error:
            list(channel.unary_stream(path)(b"\x0a\xff", timeout=20, wait_for_ready=True))
        assert error.value.code() == grpc.StatusCode.INTERNAL


def test_a_request_with_a_million_fields_is_not_parsed(channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError) as refused:
        channel.unary_unary("/grpc.health.v1.Health/Check")(b"\x10\x00" * 1_000_000, timeout=10)
    assert refused.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED


def test_the_list_has_the_whole_server(channel: grpc.Channel) -> None:
    reply = pb.HealthListResponse.FromString(channel.unary_unary(LIST)(b"", timeout=20, wait_for_ready=True))
    assert {name: answer.status for name, answer in reply.statuses.items()} == {"": SERVING}


def test_a_watch_gets_each_change_and_only_changes(
    server: Serving, channel: grpc.Channel, health: HealthService
) -> None:
    statuses = watch(channel, "")
    assert next(statuses) == SERVING
    for status in (NOT_SERVING, SERVING, NOT_SERVING):
        server.thread.call(lambda s=status: health.set_status(s))  # type: ignore[misc]
        server.thread.call(lambda s=status: health.set_status(s))  # type: ignore[misc]
        assert next(statuses) == status


def test_shutdown_is_final_and_reaches_watches(
    server: Serving, channel: grpc.Channel, health: HealthService
) -> None:
    statuses = watch(channel, "")
    assert next(statuses) == SERVING
    server.thread.call(health.stop)
    assert next(statuses) == NOT_SERVING
    server.thread.call(lambda: health.set_status(SERVING))
    assert check(channel, "") == NOT_SERVING


def test_watches_do_not_keep_long_names(server: Serving) -> None:
    body = pb.HealthCheckRequest(service="s" * 1_000_000).SerializeToString()
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        watches = [channel.unary_stream(WATCH) for _ in range(20)]
        tracemalloc.start()
        try:
            replies = [watch(body, timeout=20, wait_for_ready=True) for watch in watches]
            for reply in replies:
                assert pb.HealthCheckResponse.FromString(next(reply)).status == SERVICE_UNKNOWN
            assert tracemalloc.get_traced_memory()[0] < 5_000_000
        finally:
            tracemalloc.stop()


def test_ended_watches_are_removed(server: Serving, health: HealthService) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        watches = [watch(channel, f"service-{number % 3}") for number in range(9)]
        for statuses in watches:
            assert next(statuses) == SERVICE_UNKNOWN
        assert server.thread.call(lambda: len(health._changed._waiters)) == 9
    server.wait_until(lambda: not health._changed._waiters)
