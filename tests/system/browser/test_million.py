"""A member with a million keys. ``bench/separate/console.py`` measures the times."""

from typing import Final

import pytest
from bench.harness.load import generator, messages
from playwright.sync_api import Page

from kvorum.client import Client, span
from tests.support.clients.console import console_of
from tests.support.process import Member
from tests.system.browser import pages, sample
from tests.system.browser.keys.test_past import go_to
from tests.system.browser.steps import expect, open_page, press, row, rows, visit
from tests.system.browser.test_find import keys

KEYS: Final = 1_000_000
SEARCH_MS: Final = 180_000
STOP_AT_FIRST_PROGRESS: Final = """(main) => new MutationObserver((_, observer) => {
  if (!main.querySelector("progress")?.value) return;
  observer.disconnect();
  main.querySelector(".query-status button").click();
}).observe(main, { subtree: true, attributes: true })"""
"""A click of the test could come after the end of the search."""


def scroll(page: Page) -> None:
    row(page, "bench/").click()
    for last in range(199, 800, 200):
        row(page, f"{last:010}").scroll_into_view_if_needed()
        expect(row(page, f"{last + 1:010}")).to_be_attached()
    expect(row(page, f"{0:010}")).to_have_count(0)


def search(page: Page) -> None:
    open_page(page, "Search")
    page.get_by_label("Text").fill("999999")
    page.get_by_label("Prefix").fill("bench/")
    page.get_by_role("main").evaluate(STOP_AT_FIRST_PROGRESS)
    press(page, "Search")
    expect(page.get_by_role("status")).to_contain_text("of 999,000 keys")
    press(page, "Continue")
    expect(page.get_by_role("status")).to_contain_text("1 hit in 999,000 keys", timeout=SEARCH_MS)
    expect(keys(page)).to_have_text(["bench/0000999999"])


@pytest.mark.timeout(900)
def test_the_pages_work_with_a_million_keys(page: Page, kvorum: Member) -> None:
    bodies = messages.txns(range(KEYS), b"value")
    generator.run(kvorum.endpoint, messages.TXN_PATH, bodies, connections=1, in_flight=4)
    with Client(kvorum.endpoint) as client:
        sample.fill(client, kvorum.url)
        deleted = client.delete(span(messages.key(500_000), messages.key(501_000))).revision
    visit(page, console_of(kvorum))
    expect(rows(page).first).to_have_text("bench/999,000")
    scroll(page)
    go_to(page, deleted - 1)
    expect(rows(page).first).to_have_text("bench/1,000,000")
    open_page(page, "Deleted keys")
    expect(keys(page).first).to_have_text("bench/0000500000")
    expect(page.get_by_text("This revision deleted 1,000 keys")).to_be_visible()
    search(page)
    for place in pages.PLACES.values():
        pages.go_to(page, console_of(kvorum).address, place)
