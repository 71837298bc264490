"""Endpoints, as flags and users write them."""

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple, final

from kvorum.base.host_port import split_host_port
from kvorum.client.hidden import hidden_urls

DEFAULT_PORT = 2379
_USE_NAMESPACE: Final = "To keep all keys below a prefix, pass namespace= to kvorum.client.Client"
_SOCKET: Final = re.compile(r"\s*unixs?:", re.IGNORECASE)
_AFTER_HOST: Final = re.compile(r"(?:[^/?#]*://)?[^/?#]*(?P<path>[^?#]*)(?P<query>.*)", re.DOTALL)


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
    endpoint = hidden_urls(endpoint)
    refuse_secrets(endpoint)
    scheme, separator, rest = map(hidden_urls, endpoint.strip().partition("://"))
    if not separator:
        is_socket = endpoint.startswith(("unix:", "unixs:"))
        scheme, _, rest = endpoint.strip().partition(":") if is_socket else ("", "", endpoint.strip())
    scheme = scheme.lower()
    if scheme not in ("", "http", "https", "unix", "unixs"):
        raise ValueError(f"endpoint {endpoint!r}: the scheme must be http, https, unix or unixs")
    secured = scheme in ("https", "unixs") if scheme else None
    if scheme.startswith("unix"):
        return Address("", 0, str(rest), secured)
    rest = rest.partition("/")[0] if scheme else rest.rstrip("/")
    if rest.startswith(":"):  # as in Go, a port alone is one of this machine
        rest = f"localhost{rest}"
    elif ":" not in rest.rpartition("]")[2]:
        rest = f"{rest}:{DEFAULT_PORT}"
    host, port = split_host_port(rest)
    if not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 1 << 16:
        advice = f", without a path. {_USE_NAMESPACE}" if "/" in port else ", with a port from 1 to 65535"
        raise ValueError(f"endpoint {endpoint!r}: expected host:port{advice}")
    return Address(host, int(port), "", secured)


def refuse_secrets(endpoints: str) -> None:
    """Raise ValueError for a user, or a query in place of the port, before a message can repeat them.

    The text may have several endpoints. All are checked first, because a password may contain a comma.
    """
    if any("@" in part for part in _urls(endpoints)):
        raise ValueError("an endpoint cannot contain a user or a password; pass them separately")
    if any("?" in part.split("://", 1)[-1].partition("/")[0] for part in _urls(endpoints)):
        raise ValueError("an endpoint cannot have a query")


def refuse_ignored_parts(endpoints: str) -> None:
    """Raise ValueError for more than a scheme, a host and a port. Like etcdctl, the tools drop the rest."""
    if any(match["path"].strip("/") for match in map(_AFTER_HOST.match, _urls(endpoints)) if match):
        raise ValueError(f"an endpoint cannot have a path. {_USE_NAMESPACE}")
    if any(match["query"] for match in map(_AFTER_HOST.match, _urls(endpoints)) if match):
        raise ValueError("an endpoint cannot have a query or fragment. Pass settings as arguments")


def _urls(endpoints: str) -> list[str]:
    """Return the endpoints of a text with commas, except Unix sockets, whose paths may have any character."""
    return [part.strip() for part in endpoints.split(",") if not _SOCKET.match(part)]


def parse_endpoints(endpoints: str | Sequence[str], *, strict: bool = False) -> tuple[Address, ...]:
    """Parse one endpoint, several with commas between them, or a sequence. Equal ones count once.

    With ``strict``, also refuse what etcdctl ignores or misreads, such as a path.

    Raises:
        ValueError: An endpoint is malformed, or the list is empty.
        TypeError: An endpoint is no ``str``.
    """
    endpoints = hidden_urls(endpoints)
    is_one = isinstance(endpoints, str) or not isinstance(endpoints, Iterable)
    texts: list[Any] = hidden_urls([endpoints] if is_one else [*endpoints])
    if not all(isinstance(text, str) for text in texts):
        raise TypeError('endpoints is a str such as "host:2379", or a list of them')
    joined = hidden_urls(",".join(texts))
    refuse_secrets(joined)
    found = dict.fromkeys(parse_address(part) for part in hidden_urls(joined.split(",")) if part.strip())
    if not found:
        raise ValueError('no endpoints: pass at least one, such as "host:2379"')
    if strict:
        refuse_ignored_parts(joined)
        if any(address.host.isdigit() and address.host != "0" for address in found):
            raise ValueError('an endpoint that is only a number names a host, not a port. Write "host:port"')
    return tuple(found)
