"""``Link``: endpoints that lead to members, and that a test can break for the clients that use them."""

import socket
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, Self, final

from kvorum.base.host_port import join_host_port
from kvorum.base.urls import SCHEMES, Url, is_ip_address, is_loopback
from kvorum.client.address import refuse_secrets
from kvorum.client.hidden import hidden_urls
from kvorum.embed.contexts import Started
from kvorum.embed.endpoints import Served
from kvorum.embed.links.connection import Address, Fault, Resolver
from kvorum.embed.links.relay import Relay


@final
class Link(Started):
    """A network path to members, with endpoints of its own for any client.

        with Member() as etcd, etcd.link() as link:
            worker = link.client()
            link.cut()

    A fault applies to present and new connections from when its method returns, and replaces the previous
    one. These methods do not wait for the network, so coroutines can call them.
    """

    def __init__(self, *targets: Served | str) -> None:
        """Open a link with one endpoint for each endpoint of the targets, in their order.

        Args:
            targets: Members, clusters, or the URLs of other servers. The link follows a member through
                restarts, even if its port changes.

        Raises:
            ValueError, TypeError: There is no target, or an invalid one.
            RuntimeError: The address of a member is not known yet.
        """
        targets = tuple(map(hidden_urls, targets))
        super().__init__()
        routes = [route for target in targets for route in _routes(target)]
        if not routes:
            raise ValueError("a Link needs a member, a cluster or a URL")
        self._relay: Final = Relay([(_local_ip(url), resolve) for url, resolve in routes])
        self._endpoints: Final = tuple(
            _own_url(url, port) for (url, _), port in zip(routes, self._relay.ports, strict=True)
        )
        for target in targets:
            if isinstance(target, Served):
                target._links = [*(each for each in target._links if not each._relay.closed), self]

    def _describe(self) -> str:
        state = "closed" if self._relay.closed else self._relay.fault.value
        return f"<Link at {','.join(self._endpoints)}: {state}>"

    @property
    def endpoints(self) -> Sequence[str]:
        """The URLs for the clients that the faults shall affect. They never change."""
        return self._endpoints

    def start(self) -> Self:
        """Return the link, which works from its creation on. Raises RuntimeError if it is closed."""
        with self._relay.changing():
            return self

    def cut(self) -> None:
        """Let nothing pass in either direction, and tell neither end, as when a cable is pulled.

        What was sent on an open connection arrives after ``heal``, because TCP would retransmit it. Call
        ``reset`` first to discard it.
        """
        self._relay.set_fault(Fault.CUT)

    def drop_responses(self) -> None:
        """Let requests reach the members, but discard the responses, including the events of watches.

        Handshakes pass, so a new client can send its first request. A client that logs in, or uses gRPC
        with TLS, needs a response before that, and must have made a call already.
        """
        self._relay.set_fault(Fault.DROP)

    def reset(self) -> None:
        """End the present connections with a TCP reset. Clients can reconnect, and a fault stays in force."""
        self._relay.reset()

    def heal(self) -> None:
        """End the fault. Connections that have lost a response are reset, and the others continue."""
        self._relay.set_fault(Fault.NONE)

    def close(self) -> None:
        """Close the link and its clients, and discard what a cut has held. A fork closes only the clients."""
        try:
            has_clients = not all(client.closed for client in self._clients)
            if has_clients and not self._relay.closed and self._relay.fault is not Fault.NONE:
                with self._relay.changing():  # or each client would wait in vain to revoke its leases
                    self.reset()
                    self.heal()
            self._close_clients()
        finally:
            self._relay.close()


def _routes(target: object) -> Iterator[tuple[Url, Resolver]]:
    """Yield each URL of a target, with a function that returns where it is now."""
    if isinstance(target, str):
        url = _parse(target)
        yield url, _addresses(url).copy
    elif isinstance(target, Served):
        for member in target._parts():
            urls = [_parse(text) for text in member._known_endpoints()]
            for number, url in enumerate(urls):
                position = sum(_is_alike(url, other) for other in urls[:number])
                yield url, partial(_follow, member, url, position)
    else:
        raise TypeError(f"a Link leads to members, clusters or URLs, not to {target!r}")


def _parse(text: str) -> Url:
    refuse_secrets(text)
    scheme, _, address = text.rpartition("://")
    url = Url(scheme or "http", address.rstrip("/"))
    if url.scheme not in SCHEMES or not (
        url.is_unix or (url.port.isdecimal() and 0 < int(url.port) < 1 << 16)
    ):
        raise ValueError(f"a Link needs a URL such as http://127.0.0.1:2379, not {text!r}")
    return url


def _is_alike(one: Url, other: Url) -> bool:
    return (one.scheme, one.host) == (other.scheme, other.host)


def _follow(member: Served, url: Url, position: int) -> list[Address]:
    """Return the addresses that have taken the place of a URL, because port 0 changes at each start."""
    try:
        return _addresses([each for each in map(_parse, member.endpoints) if _is_alike(url, each)][position])
    except IndexError, ValueError, OSError:  # the member is starting, or its name cannot be resolved
        return []


def _addresses(url: Url) -> list[Address]:
    if url.is_unix:
        return [(socket.AF_UNIX, url.address)]
    return [
        (one[0], one[4]) for one in socket.getaddrinfo(url.host or None, url.port, type=socket.SOCK_STREAM)
    ]


def _local_ip(url: Url) -> str:
    """Return where the link listens. That is a loopback address, so it opens nothing to other machines."""
    return url.host if is_ip_address(url.host) and is_loopback(url.host) else "127.0.0.1"


def _own_url(url: Url, port: int) -> str:
    """Return an endpoint of the link. It keeps a local host, for which the member's certificate is valid."""
    host = url.host if url.host == "localhost" else _local_ip(url)
    return f"{'https' if url.secure else 'http'}://{join_host_port(host, port)}"
