"""The flags that all commands share, and the settings that result from them."""

import os
import re
import sys
from collections.abc import Mapping
from typing import Any, Final, NamedTuple
lazy import asyncio

from kvorum.base.duration import SECOND, Duration
from kvorum.config.flags import BOOL, DURATION, INT, LIST, STRING, Flag
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
lazy from kvorum.cluster.discovery import srv

NAMES: Final = ("kvorumctl", "etcdctl")
"""The names of the program."""
_DEFAULT_ENDPOINTS: Final = re.compile(r"((https?://)?(127\.0\.0\.1|localhost):2379/?,?)*")


class Settings(NamedTuple):
    """Endpoints, timeouts, TLS files, user and output format."""

    endpoints: tuple[str, ...] = ("127.0.0.1:2379",)
    write_out: str = "simple"
    hex: bool = False
    debug: bool = False
    dial_timeout: Duration = Duration(2 * SECOND)
    command_timeout: Duration = Duration(5 * SECOND)
    keepalive_time: Duration = Duration(2 * SECOND)
    keepalive_timeout: Duration = Duration(6 * SECOND)
    insecure_transport: bool = True
    insecure_skip_tls_verify: bool = False
    cert: str = ""
    key: str = ""
    cacert: str = ""
    user: str = ""
    password: str = ""
    auth_jwt_token: str = ""
    """A token to use instead of a user."""
    max_request_bytes: int = 0
    """Largest request to send, or 0 for no limit but the server's."""
    max_recv_bytes: int = 0
    """Largest response to accept, or 0 for no limit."""
    client_dir: str = ""
    server_name: str = ""
    """The host name that the server's certificate must have. Empty means the endpoint's host."""

    @property
    def wants_tls(self) -> bool:
        """Whether to use TLS for endpoints without a scheme."""
        has_flags = self.cert or self.key or self.cacert or self.server_name or self.insecure_skip_tls_verify
        return bool(has_flags) or not self.insecure_transport


GLOBAL_FLAGS: Final = [
    Flag("endpoints", LIST, "", "comma-separated gRPC endpoints  [127.0.0.1:2379]"),
    Flag("client-dir", STRING, "", "folder whose client.env has defaults for these flags (Kvorum only)"),
    Flag("debug", BOOL, "false", "print the flags in use"),
    Flag("write-out", STRING, "simple", "output: fields, json, protobuf, simple or table", short="w"),
    Flag("hex", BOOL, "false", "print byte strings in hexadecimal"),
    Flag("dial-timeout", DURATION, "2s", "connection timeout"),
    Flag("command-timeout", DURATION, "5s", "timeout of commands that are not long-running"),
    Flag("keepalive-time", DURATION, "2s", "time between pings"),
    Flag("keepalive-timeout", DURATION, "6s", "timeout for the response to a ping"),
    Flag("max-request-bytes", INT, "0", "largest request to send; 0 is the server's limit"),
    Flag("max-recv-bytes", INT, "0", "largest response to accept; 0 is no limit"),
    Flag("insecure-transport", BOOL, "true", "connect without TLS unless certificates are given"),
    Flag("insecure-discovery", BOOL, "true", "accept endpoints without TLS from SRV records"),
    Flag("insecure-skip-tls-verify", BOOL, "false", "accept any server certificate"),
    Flag("cert", STRING, "", "TLS client certificate"),
    Flag("key", STRING, "", "private key for --cert"),
    Flag("cacert", STRING, "", "CA certificates that verify the server"),
    Flag("user", STRING, "", "name[:password]"),
    Flag("password", STRING, "", "password of --user"),
    Flag("auth-jwt-token", STRING, "", "token to use instead of --user and --password"),
    Flag("discovery-srv", STRING, "", "domain whose SRV records name the endpoints", short="d"),
    Flag("discovery-srv-name", STRING, "", "suffix of the SRV service's name"),
]
GLOBAL_NAMES: Final = frozenset(item.key for item in GLOBAL_FLAGS)


def settings_of(params: Mapping[str, Any], given: frozenset[str]) -> Settings:
    """Return the settings for the parsed global flags. ``user`` may still include the password.

    Raises:
        CtlError: A flag is not supported, or its value is empty.
    """
    for name in ("cert", "key", "cacert"):
        if not params[name] and name in given:
            raise CtlError(EXIT_BAD_ARGUMENTS, f"empty string is passed to --{name} option")
    domain, insecure = params["discovery_srv"], params["insecure_discovery"]
    endpoints = discovered_endpoints(domain, params["discovery_srv_name"], insecure) if domain else []
    if not endpoints:
        endpoints = [part.strip() for part in params["endpoints"]]
    if not endpoints and not _DEFAULT_ENDPOINTS.fullmatch(os.environ.get("ETCDCTL_ENDPOINT", "")):
        # This is the name of etcdctl 2, and the default endpoint may belong to another cluster.
        raise CtlError(EXIT_BAD_ARGUMENTS, "ETCDCTL_ENDPOINT has no effect; set ETCDCTL_ENDPOINTS instead")
    kept = {name: params[name] for name in Settings._fields if name in params}
    if params["auth_jwt_token"]:
        kept |= {"user": "", "password": ""}
    kept["endpoints"] = tuple(endpoints) or Settings().endpoints
    kept["server_name"] = "" if insecure else domain
    return Settings(**kept)


def discovered_endpoints(domain: str, service_name: str, insecure: bool) -> list[str]:
    """Return the endpoints in a domain's SRV records, as URLs. Those without TLS need ``insecure``.

    Source: etcdctl ``command/global.go``.

    Raises:
        CtlError: There are no records.
    """
    try:
        names = srv.Resolver(os.environ)
        found = asyncio.run(srv.client_endpoints(names, domain, service_name))
    except srv.LookupFailedError as error:
        raise CtlError(EXIT_ERROR, str(error)) from None
    endpoints = []
    for endpoint in found:
        if endpoint.startswith("http://") and not insecure:
            sys.stderr.write(f'ignoring discovered insecure endpoint "{endpoint}"\n')
        else:
            endpoints.append(endpoint.replace(".:", ":"))  # gRPC's library does not accept a trailing dot
    return endpoints
