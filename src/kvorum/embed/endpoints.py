"""Clients of embedded members."""

import sys
from collections.abc import Sequence
from weakref import WeakKeyDictionary

from kvorum.client import AsyncClient, Client, Tls
from kvorum.client.hidden import hidden, hidden_user
from kvorum.client.keys import Text
from kvorum.client.threads.portal import Portal
from kvorum.runtime.system.platforms import NOT_ON_WINDOWS, require_64_bits
lazy from kvorum.embed.links.link import Link


class Served:
    """The base class of members and clusters: their endpoints, and clients that are closed with them."""

    def __init__(self) -> None:
        if sys.platform == "win32":
            raise RuntimeError(NOT_ON_WINDOWS)
        require_64_bits()
        self._used: WeakKeyDictionary[Portal, AsyncClient] = WeakKeyDictionary()
        """The parts of each client. Its portal lasts while the program has the client or a recipe of it."""
        self._links: list[Link] = []

    def __repr__(self) -> str:
        try:
            return self._describe()
        except AttributeError:  # error trackers also show an object whose ``__init__`` has failed
            return object.__repr__(self)

    def _describe(self) -> str:
        return object.__repr__(self)

    @property
    def _clients(self) -> list[Client]:
        return [Client.wrap(portal, inner) for portal, inner in self._used.copy().items()]

    @property
    def endpoints(self) -> Sequence[str]:
        """The URLs for clients."""
        return ()

    @property
    def endpoint(self) -> str:
        """The first of the ``endpoints``."""
        return self._known_endpoints()[0]

    def client(
        self, *, user: str = "", password: str = "", tls: Tls | None = None, namespace: Text | None = None
    ) -> Client:
        """Return a new client. Each has a thread of its own, until it is closed or dropped."""
        user, password = hidden_user(user), hidden(password)
        client = Client(self._known_endpoints(), user=user, password=password, tls=tls, namespace=namespace)
        self._used[client._portal] = client._inner
        return client

    def async_client(
        self, *, user: str = "", password: str = "", tls: Tls | None = None, namespace: Text | None = None
    ) -> AsyncClient:
        """Return a new client for asyncio. The caller must close it, preferably with ``async with``."""
        user, password = hidden_user(user), hidden(password)
        return AsyncClient(
            self._known_endpoints(), user=user, password=password, tls=tls, namespace=namespace
        )

    def link(self) -> Link:
        """Return a new link, whose clients a test can cut off. It is closed with the member or cluster."""
        return Link(self)

    def _parts(self) -> Sequence[Served]:
        """Return the members, each of which has its own endpoints."""
        return (self,)

    def _known_endpoints(self) -> Sequence[str]:
        if endpoints := self.endpoints:
            return endpoints
        raise RuntimeError("with port 0, the address is known when the member is ready; call wait_ready()")

    def _close_links(self) -> None:
        for served in (self, *self._parts()):
            while served._links:
                served._links.pop().close()

    def _close_clients(self) -> None:
        self._close_links()
        for client in self._clients:
            if not client.closed:
                client.close()
