"""All pages, as a member serves them."""

from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from kvorum.client import Client
from tests.browser import sample
from tests.browser.pages import PLACES, go_to
from tests.browser.steps import (
    check_layout,
    editor,
    log_in,
    open_page,
    press,
    save,
    use_dark_phone,
    value,
    visit,
)
from tests.client.root import enable_root
from tests.support import process
from tests.support.cluster import forming
from tests.support.console import console_of
from tests.support.process import Member


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("has_users", [False, True])
def test_each_page_shows_its_content_and_a_key_is_changed(
    size: int, has_users: bool, page: Page, tmp_path: Path
) -> None:
    with forming(tmp_path, [process.kvorum()] * size, ["--bcrypt-cost=4"]) as cluster:
        member = (cluster.followers() or cluster.members)[0]
        with Client(member.endpoint) as client:
            sample.fill(client, member.url)
        page.goto(member.url)
        if has_users:
            enable_root(member.endpoint)
            page.reload()
            log_in(page, "root", "secret")
        expect(page.get_by_role("navigation").get_by_role("link")).to_have_count(len(PLACES))
        for place in PLACES.values():
            go_to(page, console_of(member).address, place)
        go_to(page, console_of(member).address, PLACES["keys"])
        press(page, "Edit")
        editor(page).fill("{}")
        save(page)
        expect(page.get_by_role("button", name="Version 3")).to_be_visible()
        page.get_by_role("button", name="Version 1").click()
        press(page, "Restore", "Restore")
        expect(value(page)).to_contain_text('"replicas": 2')


def test_the_pages_explain_an_empty_store_on_a_phone(page: Page, kvorum: Member) -> None:
    use_dark_phone(page)
    visit(page, console_of(kvorum))
    for name, text in (
        ("Keys", "kvorumctl put"),
        ("Search", "Type a text"),
        ("Deleted keys", "No deleted keys"),
        ("Watch", "No changes yet"),
        ("v2 keys", "This directory is empty"),
        ("Leases", "kvorumctl lease"),
        ("Locks", "kvorumctl lock"),
        ("Members", "The cluster has one member"),
        ("Users", "No users"),
    ):
        open_page(page, name)
        expect(page.get_by_text(text)).to_be_visible()
        expect(page.get_by_role("link", name=name, exact=True)).to_be_in_viewport()
        check_layout(page)
