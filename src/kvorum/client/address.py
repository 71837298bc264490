"""Endpoints, as flags and users write them."""

from collections.abc import Sequence
from typing import NamedTuple, final

from kvorum.base.urls import split_host_port

DEFAULT_PORT = 2379


@final
class Address(NamedTuple):
    """Where a member listens: a host and port, or the path of a Unix socket."""

    host: str
    port: int
    path: str
    secured: bool | None
    """Whether the URL's scheme asks for TLS. None if it has no scheme."""

    @property
    def authority(self) -> str:
        """The value of ``:authority``."""
        if self.path:
            return "localhost"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def endpoint(self) -> str:
        """The text from which ``parse_address`` returns this address."""
        if self.secured is None:
            return self.authority
        scheme = ("unix" if self.path else "http") + "s" * self.secured
        return f"{scheme}://{self.path or self.authority}"

    def __str__(self) -> str:
        return f"unix://{self.path}" if self.path else self.authority


def parse_address(endpoint: str) -> Address:
    """Parse ``host:port``, ``host``, ``http://host:port``, ``https://...``, ``unix://path`` or ``unix:path``.

    Raises:
        ValueError: This is no endpoint.
    """
    scheme, separator, rest = endpoint.strip().partition("://")
    if not separator:
        is_socket = endpoint.startswith(("unix:", "unixs:"))
        scheme, _, rest = endpoint.strip().partition(":") if is_socket else ("", "", endpoint.strip())
    scheme = scheme.lower()
    if scheme not in ("", "http", "https", "unix", "unixs"):
        raise ValueError(f"endpoint {endpoint!r}: the scheme must be http, https, unix or unixs")
    secured = scheme in ("https", "unixs") if scheme else None
    if scheme.startswith("unix"):
        return Address("", 0, rest, secured)
    if "@" in rest:
        raise ValueError("an endpoint cannot contain a user or a password")
    rest = rest.partition("/")[0] if scheme else rest.rstrip("/")
    if rest.startswith(":"):  # as in Go, a port alone is one of this machine
        rest = f"localhost{rest}"
    elif ":" not in rest.rpartition("]")[2]:
        rest = f"{rest}:{DEFAULT_PORT}"
    host, port = split_host_port(rest)
    if not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 1 << 16:
        raise ValueError(f"endpoint {endpoint!r}: expected host:port")
    return Address(host, int(port), "", secured)


def parse_endpoints(endpoints: str | Sequence[str]) -> tuple[Address, ...]:
    """Parse one endpoint, several with commas between them, or a sequence. Equal ones count once.

    Raises:
        ValueError: An endpoint is malformed, or the list is empty.
    """
    texts = [endpoints] if isinstance(endpoints, str) else endpoints
    found = dict.fromkeys(parse_address(part) for text in texts for part in text.split(",") if part.strip())
    if not found:
        raise ValueError("no endpoints")
    return tuple(found)
