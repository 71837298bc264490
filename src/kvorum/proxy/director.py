"""The client URLs to which the v2 proxy may send requests, without those that failed recently.

Each refresh rebuilds the list in random order, so that not all proxies use the same member. A refresh also
restores endpoints that failed before. Sans-IO. Source of behaviour: etcd
``server/proxy/httpproxy/director.go``.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, final

from kvorum.base.urls import Url, parse_url


@final
@dataclass(slots=True, eq=False)
class Endpoint:
    """One client URL. It is excluded until ``available_at`` (seconds of the loop's clock)."""

    url: Url
    available_at: float = 0.0


@final
class Director:
    """The endpoints of the v2 proxy. A failed one is excluded for ``failure_wait`` seconds."""

    def __init__(self, failure_wait: float, shuffle: Callable[[list[Endpoint]], None]) -> None:
        self._failure_wait: Final = failure_wait
        self._shuffle: Final = shuffle
        self._endpoints: list[Endpoint] = []

    def refresh(self, urls: Sequence[str]) -> list[str]:
        """Replace the endpoints. Return the URLs that are invalid."""
        endpoints, invalid = [], []
        for text in urls:
            try:
                endpoints.append(Endpoint(parse_url(text)))
            except ValueError:
                invalid.append(text)
        self._shuffle(endpoints)
        self._endpoints = endpoints
        return invalid

    def available(self, now: float) -> list[Endpoint]:
        """Return the endpoints that may be used now, in the order in which to try them."""
        return [endpoint for endpoint in self._endpoints if endpoint.available_at <= now]

    def try_last(self, endpoint: Endpoint) -> None:
        """Prefer the other endpoints. This one stays in use, so that clients get its error if all refuse."""
        self._endpoints.sort(key=lambda other: other is endpoint)

    def failed(self, endpoint: Endpoint, now: float) -> bool:
        """Exclude an endpoint for a while. Return False if it was excluded already."""
        if endpoint.available_at > now:
            return False
        endpoint.available_at = now + self._failure_wait
        return True
