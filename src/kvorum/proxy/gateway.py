"""``kvorum gateway start``: start a gateway from its flags. Source: etcd ``server/etcdmain/gateway.go``."""

import asyncio
import socket
import sys
from collections.abc import Mapping
from typing import Final

from kvorum.base.duration import Duration
from kvorum.config.flags import BOOL, DURATION, LIST, STRING, Flag, Value
from kvorum.net.sockets import listen_tcp
from kvorum.proxy.endpoints import EndpointError, find_endpoints, host_and_port
from kvorum.proxy.load_balancer import GatewayEndpoint
from kvorum.proxy.tcp import Gateway
from kvorum.runtime.system.health_socket import answer_health_checks
from kvorum.runtime.system.systemd import notify_ready
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.redaction import without_credentials

FLAGS: Final = {
    flag.name: flag
    for flag in (
        Flag("listen-addr", STRING, "127.0.0.1:23790", "Address to listen on."),
        Flag("discovery-srv", STRING, "", "Domain whose SRV records name the endpoints."),
        Flag("discovery-srv-name", STRING, "", "Suffix of the records' service name."),
        Flag("insecure-discovery", BOOL, "false", "Accept endpoints from SRV records without valid TLS."),
        Flag("trusted-ca-file", STRING, "", "CA that verifies endpoints from SRV records."),
        Flag("endpoints", LIST, "127.0.0.1:2379", "Comma-separated endpoints."),
        Flag("retry-delay", DURATION, "1m0s", "Pause before a failed endpoint is retried."),
    )
}


async def start(values: Mapping[str, Value], log: Logger) -> int:
    """Run a gateway until cancelled. Returns an exit code if it cannot start."""
    try:
        remotes, listening = await _prepare(values, log)
    except (EndpointError, OSError) as error:
        sys.stderr.write(f"{without_credentials(str(error))}\n")
        return 1
    delay = values["retry-delay"]
    assert isinstance(delay, Duration)
    notify_ready()
    answer_health_checks()
    await Gateway(listening, remotes, delay.seconds, log).run()
    return 0


async def _prepare(values: Mapping[str, Value], log: Logger) -> tuple[list[GatewayEndpoint], socket.socket]:
    """Find the endpoints and open the listening socket. Raises EndpointError or OSError."""
    found = await find_endpoints(values, str(values["trusted-ca-file"]), log)
    remotes = [GatewayEndpoint(*host_and_port(one.url), one.priority, one.weight) for one in found]
    address = str(values["listen-addr"])
    try:
        host, port = host_and_port(address)
    except EndpointError:
        raise EndpointError(f"failed to validate listen address: {address}") from None
    await _refuse_own_address(remotes, host, port, address)
    return remotes, listen_tcp(host, str(port))


async def _refuse_own_address(remotes: list[GatewayEndpoint], host: str, port: int, address: str) -> None:
    """Raise EndpointError if an endpoint is the gateway itself, which would connect to itself forever."""
    own = await _addresses(host, f"failed to resolve listen host: {host}")
    for remote in remotes:
        theirs = await _addresses(remote.host, f"failed to resolve endpoint host: {remote.host}")
        same = sorted(own & theirs) if remote.port == port else []
        if same:
            raise EndpointError(
                f"SRV or endpoint ({remote.host}:{remote.port}->{same[0]}:{remote.port})"
                f" should not resolve to the gateway listen addr ({address})"
            )


async def _addresses(host: str, failure: str) -> set[str]:
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host or None, None, type=socket.SOCK_STREAM)
    except OSError:
        raise EndpointError(failure) from None
    return {str(address[0]) for *_, address in found}
