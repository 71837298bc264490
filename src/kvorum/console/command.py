"""The command ``kvorum console``: its flags, and the start of its server. It also runs on Windows."""

import asyncio
import os
import re
import secrets
import sys
import tomllib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from ipaddress import ip_address
from typing import Final, final

from kvorum.base.host_port import join_host_port, split_host_port
from kvorum.client import from_environment
from kvorum.client.address import parse_endpoints
from kvorum.client.environment import Arguments
from kvorum.config.client_dir import folder_variables
from kvorum.config.flags import BOOL, DURATION, STRING, Flag, FlagError, Value, parse_command_line
from kvorum.console import ROOT, limits
from kvorum.console.clusters import ShownCluster
from kvorum.console.server import ConsoleServer
from kvorum.net import forward_proxy
from kvorum.net.http1.server import HttpServer
from kvorum.runtime.system import kept_files
from kvorum.telemetry.redaction import without_credentials

_ENDPOINTS: Final = Flag(
    "endpoints", STRING, "127.0.0.1:2379", "Comma-separated client URLs of the cluster's members."
)
_CLUSTER_FLAGS: Final = (
    _ENDPOINTS,
    Flag("client-dir", STRING, "", "Folder with the endpoints and certificates, as for kvorumctl."),
    Flag("cacert", STRING, "", "File with the CA certificates that verify the members' certificates."),
    Flag("cert", STRING, "", "Client certificate of the console, if the members require one."),
    Flag("key", STRING, "", "Private key for --cert."),
    Flag("insecure-skip-tls-verify", BOOL, "false", "Do not verify the members' certificates."),
    Flag("command-timeout", DURATION, "10s", "Timeout of a request to the cluster."),
)
"""Flags of etcdctl. Each replaces its ``ETCDCTL_*`` variable."""
_OWN_FLAGS: Final = (
    Flag(
        "listen-addr",
        STRING,
        "127.0.0.1:2390",
        "Address on which the console listens for browsers. Port 0 chooses a free port.",
    ),
    Flag("clusters", STRING, "", "TOML file with a table of flags for each of several clusters."),
    Flag("read-only", BOOL, "false", "Refuse all changes."),
)
FLAGS: Final = {flag.name: flag for flag in (*_CLUSTER_FLAGS, *_OWN_FLAGS)}

_USAGE: Final = """Usage:

  kvorum console [flags]
    Show the keys and members of an etcd or Kvorum cluster in a browser.

Flags:
"""


def run(arguments: Sequence[str]) -> int:
    """Serve until Ctrl-C. Returns the process's exit code.

    Raises:
        FlagError: The command line is invalid.
    """
    line = parse_command_line(arguments, FLAGS)
    if line.help:
        flags = (f"  --{flag.name} '{flag.default}'\n    {flag.help}\n" for flag in FLAGS.values())
        sys.stdout.write(_USAGE + "".join(flags))
        return 0
    if line.rest:
        raise FlagError("kvorum console takes only flags; see kvorum console --help")
    try:
        host, port = _parse_listen_address(str(line.values.get("listen-addr", FLAGS["listen-addr"].default)))
        server = ConsoleServer(_shown_clusters(line.values), secrets.token_urlsafe(16))
        kept_files.keep()
        forward_proxy.use_environment()
        with suppress(KeyboardInterrupt):
            asyncio.run(_serve(server, host, port))
    except (ValueError, OSError) as error:
        sys.stderr.write(f"kvorum console: {without_credentials(str(error))}\n")
        return 1
    return 0


def _parse_listen_address(address: str) -> tuple[str, int]:
    """Return host and port. Without a host, the console listens only on this machine."""
    host, port = split_host_port(address)
    if not (port.isascii() and port.isdigit() and int(port) < 1 << 16):
        raise ValueError(f"address {address}: invalid port")
    return "127.0.0.1" if host in ("", "localhost") else host, int(port)


def _shown_clusters(given: Mapping[str, Value]) -> list[ShownCluster]:
    """Return the cluster of the flags and variables, or the clusters of the file."""
    read_only = bool(given.get("read-only"))
    if not (path := str(given.get("clusters", ""))):
        arguments = _client_arguments(given, os.environ)
        name = ", ".join(map(str, parse_endpoints(arguments["endpoints"])))
        return [ShownCluster(name, arguments, read_only=read_only)]
    for flag in _CLUSTER_FLAGS:
        if flag.name in given:
            raise ValueError(f"with --clusters, {flag.name} belongs in the file")
    try:
        with open(path, "rb") as file:
            tables = tomllib.loads(file.read().decode("utf-8-sig"))
        if not tables:
            raise ValueError("it has no cluster")
        return [_cluster_of_table(name, table, read_only) for name, table in tables.items()]
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None


def _cluster_of_table(name: str, table: object, read_only: bool) -> ShownCluster:
    """Return a cluster of the file. The variables do not apply: their certificate is for one cluster."""
    if not name or not isinstance(table, dict) or not table.get("endpoints"):
        raise ValueError(f"[{name}] must be a table with a name and with endpoints")
    given: dict[str, Value] = {}
    for key, value in table.items():
        if key != "read-only" and FLAGS.get(key) not in _CLUSTER_FLAGS:
            raise ValueError(f"[{name}] has the unknown flag {key}")
        try:
            given[key] = FLAGS[key].parse(
                ",".join(map(str, value)) if isinstance(value, list) else str(value)
            )
        except ValueError:
            raise ValueError(f"[{name}] has an invalid value for {key}") from None
    return ShownCluster(
        name, _client_arguments(given, {}), read_only=read_only or bool(given.get("read-only"))
    )


def _client_arguments(given: Mapping[str, Value], environment: Mapping[str, str]) -> Arguments:
    """Return the arguments of a client for the given flags and the ``ETCDCTL_*`` variables."""
    variables = dict(environment)
    for flag in _CLUSTER_FLAGS:
        if flag.name in given:
            variables[f"ETCDCTL_{flag.name.upper().replace('-', '_')}"] = str(given[flag.name])
    if (folder := variables.pop("ETCDCTL_CLIENT_DIR", None)) is not None:
        variables |= folder_variables(folder, [name for name in variables if variables[name]])
    variables.pop("ETCDCTL_PASSWORD", None)  # each user logs in with the browser
    cluster = from_environment({name: text for name, text in variables.items() if text})
    cluster["endpoints"] = ",".join(  # with schemes, so that they can be compared with advertised URLs
        (address._replace(secured="tls" in cluster) if address.secured is None else address).endpoint
        for address in parse_endpoints(cluster.get("endpoints", _ENDPOINTS.default))
    )
    return cluster


@final
class _NewConnection(asyncio.Protocol):
    """Passes a connection to the server, or closes it if there are too many."""

    def __init__(self, http: HttpServer) -> None:
        self._http: Final = http

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if len(self._http.connections) >= limits.CONNECTIONS:
            transport.close()
            return
        protocol = self._http.protocol()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


async def _serve(server: ConsoleServer, host: str, port: int) -> None:
    async with listening(server, host, port) as (host, port):
        address = ip_address(host)
        if not address.is_loopback:
            sys.stderr.write(
                "kvorum console: warning: other machines can connect, and nothing is encrypted\n"
            )
        shown = "localhost" if address.is_unspecified else host
        sys.stderr.write(
            "Open this address in a browser. It is valid until you stop the console with Ctrl-C.\n"
        )
        sys.stdout.write(f"{page_address(shown, port, server.access_key)}\n")
        sys.stdout.flush()
        await asyncio.Event().wait()


@asynccontextmanager
async def listening(server: ConsoleServer, host: str, port: int) -> AsyncIterator[tuple[str, int]]:
    """Listen, and yield host and port. ``Listener`` is not used, because it does not work on Windows."""
    protocol = partial(_NewConnection, server.http)
    try:
        listener = await asyncio.get_running_loop().create_server(protocol, host, port)
    except OSError as error:
        reason = re.sub(r".*(: |\] )", "", error.strerror or str(error))  # asyncio adds the address and errno
        advice = "choose another address with --listen-addr"
        raise OSError(f"cannot listen on {join_host_port(host, port)}: {reason}; {advice}") from None
    try:
        yield listener.sockets[0].getsockname()[:2]
    finally:
        listener.close()
        await server.close()


def page_address(host: str, port: int, access_key: str | None) -> str:
    """Return the URL that opens the console. The route of a page, such as ``/raft``, may be appended."""
    return f"http://{join_host_port(host, port)}{ROOT}#access={access_key}"
