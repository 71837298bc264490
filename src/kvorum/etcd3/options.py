"""What ``host``, the certificates and ``grpc_options`` mean for Kvorum's client."""

import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address
from typing import Any, Final, NamedTuple, final

from kvorum.client import limits
from kvorum.client.address import Address, parse_address, refuse_ignored_parts, refuse_secrets
from kvorum.client.hidden import hidden, hidden_urls
from kvorum.client.security import Tls, latest_context
from kvorum.client.transport.connection import ConnectionOptions

type GrpcOptions = Iterable[tuple[str, Any]] | Mapping[str, Any]
Host = str | IPv4Address | IPv6Address
type Hosts = Host | Sequence[Host] | None

_ONLY_CONNECT_SECONDS: Final = 20.0
"""How long the only member may take to accept a connection, as in grpcio. The call fails after that."""
_RESOLVERS: Final = ("dns:///", "dns:", "ipv4:", "ipv6:")
"""The beginnings of gRPC's names for targets."""
_TUNING: Final = (
    "grpc.http2.", "grpc.initial_reconnect_backoff_ms", "grpc.min_reconnect_backoff_ms",
    "grpc.max_reconnect_backoff_ms", "grpc.enable_retries", "grpc.lb_policy_name", "grpc.so_reuseport",
    "grpc.use_local_subchannel_pool", "grpc.primary_user_agent", "grpc.secondary_user_agent", "grpc.dns_",
    "grpc.max_metadata_size", "grpc.max_connection_", "grpc.client_idle_timeout_ms",
    "grpc.optimization_target", "grpc.max_concurrent_streams", "grpc.max_message_length",
)  # fmt: skip
"""The beginnings of options that only tune grpcio. A program gets the same results without them."""
PEM: Final = re.compile("-----BEGIN|LS0tLS1CRUdJTi")  # the second is the same in base64
_NO_NAMES: Final = ("is not valid for any names", "contain any ip sans")
_NAMES_REMEDY: Final = (
    "The common name (CN) of a certificate is not accepted as a host name. Issue the member's certificate"
    " again with a subjectAltName for this host, for example with `openssl req -addext"
    " subjectAltName=DNS:HOST,IP:ADDRESS`"
)


@final
class ChannelOptions(NamedTuple):
    connection: ConnectionOptions
    receive_bytes: int
    send_bytes: int


def hidden_pem[T](name: T) -> T:
    """Hide the contents of a PEM file that stand in place of its name."""
    return hidden(name) if PEM.search(str(name)) else name


def addresses_of(host: Hosts, port: int | str, secure: bool) -> list[Address]:
    """Return the members that ``host`` names, in a list or with commas. ``port`` is for those without one."""
    found = []
    host = "localhost" if host is None else hidden_urls(host)
    for one in hidden_urls([host] if isinstance(host, Host) else [*host]):
        text = str(one) if isinstance(one, IPv4Address | IPv6Address) else one
        refuse_secrets(text)
        resolver = next((start for start in _RESOLVERS if text.startswith(start)), "")
        names = text if text.removeprefix(resolver).isdigit() else hidden_urls(text.removeprefix(resolver))
        refuse_ignored_parts(names)
        found += [_address(name.strip(), port, secure) for name in names.split(",") if name.strip()]
    if not found:
        raise ValueError("host is empty")
    return [*dict.fromkeys(found)]


def _address(name: str, port: int | str, secure: bool) -> Address:
    if not name.startswith(("unix:", "unixs:")):
        scheme, separator, rest = name.rpartition("://")
        rest = rest.partition("/")[0] if scheme else rest.rstrip("/")
        if rest.count(":") > 1 and "[" not in rest:
            rest = f"[{rest}]"
        name = scheme + separator + (rest if ":" in rest.rpartition("]")[2] else f"{rest}:{port}")
    address = parse_address(name)
    if secure and name.lower().startswith("http://"):
        raise ValueError(f"{name} would not use the certificates; write https, or leave out the scheme")
    return address._replace(secured=secure or bool(address.secured))


def channel_options(
    addresses: Sequence[Address], tls: Tls | None, given: GrpcOptions | None
) -> ChannelOptions:
    """Return the settings for ``grpc_options``. Warn about each option that may matter and has no effect."""
    options = dict(given or ())
    authority = options.pop("grpc.default_authority", "")
    server_name = options.pop("grpc.ssl_target_name_override", authority)
    is_secure = any(address.secured for address in addresses)
    connection = ConnectionOptions(
        server_name=server_name or (tls.server_name if tls else ""),
        connect_seconds=_ONLY_CONNECT_SECONDS if len(addresses) == 1 else limits.CONNECT_SECONDS,
        keepalive_seconds=_seconds(options.pop("grpc.keepalive_time_ms", 0), limits.KEEPALIVE_SECONDS),
        keepalive_timeout_seconds=_seconds(
            options.pop("grpc.keepalive_timeout_ms", 0),
            _ONLY_CONNECT_SECONDS if len(addresses) == 1 else limits.KEEPALIVE_TIMEOUT_SECONDS,
        ),
        keepalive_without_calls=bool(options.pop("grpc.keepalive_permit_without_calls", False)),
        latest_context=latest_context(tls or Tls(), addresses) if is_secure else None,
    )
    receive, send = (int(options.pop(f"grpc.max_{way}_message_length", -1)) for way in ("receive", "send"))
    options.pop("grpc.enable_http_proxy", None)  # the library always connects directly
    if unknown := [name for name in options if not name.startswith(_TUNING)]:
        warnings.warn(f"kvorum.etcd3 does not use grpcio, and ignores {', '.join(unknown)}", stacklevel=2)
    return ChannelOptions(connection, limits.MESSAGE_BYTES if receive < 0 else receive, send)


def _seconds(milliseconds: int, default: float) -> float:
    return int(milliseconds) / 1000 or default


def tls_advice(details: str) -> str:
    """Return the reason of a failed connection, with a remedy, if it concerns TLS. Otherwise return ""."""
    if any(text in details for text in _NO_NAMES):
        return f"{details}. {_NAMES_REMEDY}"
    return details if any(word in details for word in ("x509", "certificate", "https", "[ssl")) else ""
