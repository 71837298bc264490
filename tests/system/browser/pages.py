"""Every page of the console, for the screenshots, the benchmark and the tests that visit all of them."""

from typing import Final, NamedTuple

from playwright.sync_api import Page


class Place(NamedTuple):
    """The route of a page, and the selector of its first content. It needs the data of ``sample.py``."""

    route: str
    content: str


PLACES: Final = {
    "overview": Place("overview", "overview-page progress"),
    "clients": Place("clients", "main :is(tbody td, .stack .hint + .hint)"),  # or only consoles have called
    "slow": Place("slow", "main :is(tbody td, .empty)"),
    "audit": Place("audit", "main :is(tbody td, .empty)"),
    "keys": Place("keys?key=config/web/limits", "key-tree .row"),
    "search": Place("search?text=web", "main mark"),
    "deleted": Place("deleted", "main tbody a"),
    "watch": Place("watch", "live-status:is([data-state=live], [data-state=busy])"),
    "transaction": Place("transaction", "main textarea"),
    "v2": Place("v2", "main tbody a"),
    "leases": Place("leases", "main tbody a"),
    "locks": Place("locks", "main tbody a"),
    "members": Place("members", "main .badge.leader"),
    "raft": Place("raft", ".ring .node[data-role=leader]"),
    "charts": Place("charts", "main svg text"),
    "users": Place("users", "main tbody td"),
}


def go_to(page: Page, address: str, place: Place) -> None:
    """Load a page of a member's console, and wait for its first content."""
    page.goto("about:blank")
    page.goto(f"{address}#/{place.route}")
    page.wait_for_function("(content) => document.querySelector(content)", arg=place.content, timeout=120_000)
