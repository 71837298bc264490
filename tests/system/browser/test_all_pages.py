"""All pages, as a member serves them."""

import re
from datetime import UTC, datetime
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from kvorum.client import Client
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS, STEADY
from tests.support import process
from tests.support.clients.console import console_of
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member
from tests.system.browser import sample
from tests.system.browser.pages import PLACES, Place, go_to
from tests.system.browser.steps import check_layout, expect, log_in, open_page, use_dark_phone, visit
from tests.system.browser.tour import Tour


@pytest.mark.parametrize(
    ("size", "has_users"),
    [
        (1, False),
        (3, True),
        pytest.param(1, True, marks=pytest.mark.slow),
        pytest.param(3, False, marks=pytest.mark.slow),
    ],
)
def test_each_feature_is_used(size: int, has_users: bool, page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * size, (*CHEAP_PASSWORDS, *LOOSE, *STEADY)) as cluster:
        member = (cluster.followers() or cluster.members)[0]
        with Client(member.endpoint) as client:
            sample.fill(client, member.url)
        if has_users:
            enable_root(member.endpoint)
        page.goto(member.url)
        if has_users:
            log_in(page, "root", "secret")
        expect(page.get_by_role("navigation").get_by_role("link")).to_have_count(len(PLACES))
        expect(page.locator("space-picture")).to_contain_text("jobs/")
        open_page(page, "Keys")
        with Client(member.endpoint, user="root", password="secret") as client:
            Tour(page, cluster, member, client, has_users).run()


WITHOUT_OUTLINE = """(buttons) => buttons.filter((button) => {
    const { borderTopStyle, borderTopColor } = getComputedStyle(button);
    return borderTopStyle === "none" || borderTopColor === "rgba(0, 0, 0, 0)";
}).map((button) => button.outerHTML)"""
OUTLINED = "button:visible:not(.primary, .row, .version, .notes *)"
"""A primary button is filled, and the others are rows of lists."""


@pytest.mark.slow
def test_all_pages_have_the_same_times_sizes_and_buttons(browser: Browser, tmp_path: Path) -> None:
    flags = f"--audit-log={tmp_path / 'audit.log'}", "--warning-unary-request-duration=1ns", "--enable-v2"
    places = PLACES | {"watch": Place("watch?from=2", "main tbody a")}
    hours = {datetime.now(UTC).hour}
    with (
        Member(process.kvorum(), tmp_path / "data", flags=flags) as member,
        Client(member.endpoint) as client,
        browser.new_page(timezone_id="Asia/Tokyo") as page,
    ):
        sample.fill(client, member.url)
        for name, place in places.items():
            go_to(page, f"{member.url}/console/", place)
            if name in ("slow", "audit", "keys", "deleted", "watch", "raft", "charts"):
                expect(page.locator("main")).to_contain_text(re.compile(r"\d UTC"))
            text = page.locator("main").inner_text()
            hours.add(datetime.now(UTC).hour)
            for hour, zone in re.findall(r"(?<![\d.])(\d\d):\d\d:\d\d[.\d]*(.{0,4})", text):
                assert (int(hour) in hours, zone) == (True, " UTC"), name
            assert not re.search(r"\d (bytes?|[KMG]iB)\b", text), name
            assert page.locator(OUTLINED).evaluate_all(WITHOUT_OUTLINE) == [], name


def test_the_pages_explain_an_empty_store_on_a_phone(page: Page, kvorum: Member) -> None:
    use_dark_phone(page)
    visit(page, console_of(kvorum))
    for name, text in (
        ("Overview", "The store has no keys"),
        ("Slow requests", "as in kvorumctl slow"),
        ("Audit log", "if they have --audit-log"),
        ("Keys", " put app/colour"),
        ("Search", "Type a text"),
        ("Deleted keys", "No deleted keys"),
        ("Watch", "No changes yet"),
        ("v2 keys", "This directory is empty"),
        ("Leases", " lease grant 60"),
        ("Locks", " lock reports"),
        ("Members", "The cluster has one member"),
        ("Users", "No users"),
    ):
        open_page(page, name)
        expect(page.get_by_text(text)).to_be_visible()
        expect(page.get_by_role("link", name=name, exact=True)).to_be_in_viewport()
        check_layout(page)
