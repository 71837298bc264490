"""Any web page can send the browser to any route. No route runs a script, writes, or breaks a page."""

from typing import Final
from urllib.parse import quote

import pytest
from playwright.sync_api import Page

from kvorum.client import EVERYTHING, Client
from tests.support.clients.console import Console
from tests.system.browser.pages import PLACES
from tests.system.browser.steps import expect, rows, visit

PARTS: Final = (
    "prefix separator key revision time text within case until from path lease start name source seed bug"
    " only span statistic constructor"
)
ROUTES: Final = (
    *(f"{name}?{{all}}" for name in (*PLACES, "new")),
    "keys?{all}&page={one}",
    "keys?revision=1&time={one}",
    "leases?start={one}",
    "v2?path=/{one}",
    "raft?{all}&source=simulator",
)


def follow(page: Page, route: str) -> None:
    page.evaluate("(route) => { location.hash = route; }", f"#/{route}")
    page.wait_for_function("() => document.querySelector('main > *')")


@pytest.mark.parametrize(
    "text",
    [b"javascript:alert(1)//\"'><img src=x onerror=alert(1)>", b"__proto__", b"9" * 16, b"-1\r\n\0\xff/../%"],
    ids=["script", "property", "number", "bytes"],
)
def test_a_harmful_link_has_no_effect(text: bytes, page: Page, console: Console, client: Client) -> None:
    revision = client.put("colour", "green").revision
    visit(page, console)
    query = "&".join(f"{part}={quote(text)}" for part in PARTS.split())
    for route in ROUTES:
        follow(page, route.format(all=query, one=quote(text)))
        assert not page.locator("dialog, main img, a[href]:not([href^='#/'])").count(), route
        assert "Invalid Date" not in page.locator("main").inner_text()
    follow(page, "keys")
    expect(rows(page)).to_have_text(["colour"])
    assert client.range(EVERYTHING).revision == revision
