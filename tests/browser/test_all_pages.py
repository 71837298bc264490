"""All pages, as a member serves them."""

from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from kvorum.client import Client
from tests.browser import sample
from tests.browser.pages import PLACES, go_to
from tests.browser.steps import log_in
from tests.client.root import enable_root
from tests.support import process
from tests.support.cluster import forming
from tests.support.console import console_of


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("has_users", [False, True])
def test_each_page_shows_its_content(size: int, has_users: bool, page: Page, tmp_path: Path) -> None:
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
