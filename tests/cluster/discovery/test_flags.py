"""Combinations of discovery flags: which are valid, and the errors for others."""

import asyncio
from collections.abc import Sequence

import pytest

from kvorum.cluster.discovery import resolve_cluster
from kvorum.cluster.discovery.errors import UnavailableError
from kvorum.cluster.discovery.registry_client import RegistryClient, credentials, settings_of
from kvorum.config.settings import Config, ConfigError
from kvorum.config.sources import load
from kvorum.net.grpc.server import GrpcServer
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.telemetry.logging import Logger
from tests.net.http1.serving import serving

V3 = ("--discovery-token=t", "--discovery-endpoints=a:1,b:2")
BOTH_KINDS = (
    "both v2 discovery settings (discovery, discovery-proxy) and v3 discovery settings (discovery-token,"
    " discovery-endpoints, discovery-cert, discovery-key, discovery-cacert, discovery-user,"
    " discovery-password) are set"
)
SEVERAL = (
    "multiple discovery or bootstrap flags are set."
    ' Choose one of "initial-cluster", "discovery" or "discovery-srv"'
)


def config_of(*flags: str, file: bytes = b"") -> Config:
    arguments = ["--config-file=x"] if file else list(flags)
    return load(arguments, {}, Logger([]), read_file=lambda _: file)


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (("--discovery-token=t",), "both --discovery-token and --discovery-endpoints must be set"),
        (("--discovery-endpoints=a:1",), "both --discovery-token and --discovery-endpoints must be set"),
        ((*V3, "--discovery=http://d/t"), SEVERAL),
        ((*V3, "--discovery-srv=example.com"), SEVERAL),
        (("--discovery=http://d/t", "--initial-cluster=a=http://a:1"), SEVERAL),
        ((*V3, "--discovery-proxy=p:1"), BOTH_KINDS),
        (("--discovery-user=u", "--discovery-proxy=p:1"), BOTH_KINDS),
        (("--discovery-service-ttl=10ms",), "--discovery-service-ttl must be at least 1s (10ms)"),
    ],
)
def test_invalid_combinations(flags: Sequence[str], problem: str) -> None:
    with pytest.raises(ConfigError) as caught:
        config_of(*flags).validate()
    assert str(caught.value) == problem


def test_from_a_file() -> None:
    config = config_of(file=b"discovery-token: t\ndiscovery-endpoints: [b:2, a:1]\n")
    config.validate()
    assert config.discovery_endpoints == ("a:1", "b:2")
    assert config.initial_cluster == ""
    assert config.discovery_request_timeout.seconds == 5


def assumed(*flags: str) -> Config:
    return asyncio.run(resolve_cluster.prepare_initial_cluster(config_of(*flags), Logger([])))


def test_it_first_assumes_a_cluster_of_one() -> None:
    """All members have to compute the same ID, so it depends only on the member's own URLs and the token."""
    own = ("--name=m", "--initial-advertise-peer-urls=http://h:1,http://g:2")
    for flags, token in ((("--discovery=http://d/t",), "http://d/t"), (V3, "t")):
        config = assumed(*own, *flags)
        assert config.initial_cluster == "m=http://g:2,m=http://h:1"
        assert config.initial_cluster_token == token
    plain = config_of(*own)
    assert asyncio.run(resolve_cluster.prepare_initial_cluster(plain, Logger([]))) is plain


@pytest.mark.parametrize("flags", [("--discovery=http://d/t",), V3])
def test_a_joining_member_does_not_use_discovery(flags: Sequence[str]) -> None:
    with pytest.raises(ConfigError, match=r"^discovery URL should not be set when joining existing"):
        assumed(*flags, "--initial-cluster-state=existing")


def test_users() -> None:
    assert credentials(config_of("--discovery-user=u:p:q")) == ("u", "p:q")
    assert credentials(config_of("--discovery-user=u", "--discovery-password=p")) == ("u", "p")
    assert credentials(config_of("--discovery-user=u")) == ("u", "")


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (("--discovery-cert=c",), "KeyFile and CertFile must both be present[key: , cert: c]"),
        (("--discovery-cacert=/nowhere",), "open /nowhere: no such file or directory"),
    ],
)
def test_tls_files(flags: Sequence[str], problem: str) -> None:
    with pytest.raises(ConfigError) as caught:
        settings_of(config_of(*flags, "--discovery-endpoints=127.0.0.1:1"))
    assert str(caught.value) == problem


def test_a_watch_response_that_cannot_be_parsed_counts_as_an_unavailable_service() -> None:
    async def answer(call: StreamCall) -> None:
        await call.write(b"\xff\xff")

    async def wait(port: int) -> None:
        config = config_of("--discovery-token=t", f"--discovery-endpoints=127.0.0.1:{port}")
        async with RegistryClient(config) as client:
            await client.changed(b"prefix", 1)

    grpc = GrpcServer()
    grpc.stream("/etcdserverpb.Watch/Watch", answer)
    with serving(grpc=grpc) as server, pytest.raises(UnavailableError, match="failed to unmarshal"):
        asyncio.run(wait(server.port))


def test_the_timeouts_of_connections_to_the_registry() -> None:
    flags = (
        "--discovery-dial-timeout=3s",
        "--discovery-keepalive-time=40s",
        "--discovery-keepalive-timeout=7s",
    )
    config = load(["--discovery-token=t", "--discovery-endpoints=127.0.0.1:1", *flags], {}, Logger([]))
    found = settings_of(config).connection
    assert (found.connect_seconds, found.keepalive_seconds, found.keepalive_timeout_seconds) == (3, 40, 7)
