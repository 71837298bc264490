"""The tree of keys, and how it follows the store."""

import re
import shutil

from playwright.sync_api import Page

from kvorum.client import Client, Delete, Put, prefix
from kvorum.diagnosis.limits import CROWDED_KEYS
from tests.console.stores import put_keys
from tests.support.clients.console import Console
from tests.support.process import Member
from tests.system.browser.steps import expect, row, rows, value, visit


def test_branches_open_and_follow_the_store(page: Page, console: Console, client: Client) -> None:
    visit(page, console)
    expect(page.get_by_role("heading", name="No keys")).to_be_visible()
    client.txn(then=[Put(key, "") for key in ("app/colour", "app/web/port", "app/web/host", "version")])
    expect(rows(page)).to_have_text(["app/3", "version"])
    row(page, "app/").click()
    expect(rows(page)).to_have_text(["app/3", "colour", "web/2", "version"])
    client.put("app/size", "")
    client.delete(prefix("app/web/"))
    expect(rows(page)).to_have_text(["app/2", "colour", "size", "version"])


def test_a_branch_without_siblings_opens_by_itself(page: Page, console: Console, client: Client) -> None:
    client.txn(then=[Put("/registry/pods/a", ""), Put("/registry/secrets/b", "")])
    visit(page, console)
    expect(rows(page)).to_have_text(["/2", "registry/2", "pods/1", "secrets/1"])
    client.txn(then=[Put("compact_rev_key", "x" * 2048), Put("other/a", ""), Put("other/b/c", "")])
    client.put("compact_rev_key", "x" * 4096)
    put_keys(client, "/registry/pods/", CROWDED_KEYS - 1)
    page.reload()  # a branch with one child opens, too
    opened = ["/5,001", "registry/5,001", "pods/5,000", "secrets/1", "compact_rev_key", "other/2"]
    expect(rows(page)).to_have_text(opened)
    expect(row(page, "pods/")).to_have_attribute("data-size", re.compile(r"1\d\d kB"))
    expect(row(page, "compact_rev_key")).to_have_attribute("title", re.compile(r"4\.1 kB. History: 2\.1 kB"))


def test_a_key_with_very_many_separators_opens_only_some(
    page: Page, console: Console, client: Client
) -> None:
    client.put("/" * 100_000, "")
    visit(page, console)
    expect(rows(page)).to_have_count(17)
    expect(rows(page).last).to_have_attribute("aria-expanded", "false")


def test_a_wide_branch_has_only_the_rows_near_the_visible_ones(
    page: Page, console: Console, client: Client
) -> None:
    put_keys(client, "", 1050)
    visit(page, console)
    expect(rows(page)).to_have_count(201)
    for last in range(199, 1000, 200):
        row(page, f"{last:04}").scroll_into_view_if_needed()
        expect(row(page, f"{last + 1:04}")).to_be_attached()
        expect(row(page, f"{last:04}")).to_be_in_viewport()
    expect(rows(page)).to_have_count(451)
    client.delete("1049")
    expect(rows(page).last).to_have_text("1048")
    for first in (600, 400, 200):
        row(page, f"{first:04}").scroll_into_view_if_needed()
        expect(row(page, f"{first - 1:04}")).to_be_attached()
        expect(row(page, f"{first:04}")).to_be_in_viewport()
    expect(rows(page)).to_have_text([*(f"{number:04}" for number in range(600)), "Show more"])


def test_a_branch_above_the_visible_rows_lists_no_more(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "a/", 300)
    put_keys(client, "b", 40)
    visit(page, console)
    row(page, "a/").click()
    expect(rows(page)).to_have_count(242)
    row(page, "b0039").click()
    expect(page.locator("key-view .facts")).to_be_visible()
    expect(rows(page)).to_have_count(242)


def test_the_tree_is_right_after_too_many_changes(page: Page, console: Console, client: Client) -> None:
    client.put("last", "old")
    put_keys(client, "jobs/", 1000)
    visit(page, console, "last")
    client.delete(prefix("jobs/0"))
    expect(page.get_by_role("status")).to_contain_text("Many changes")
    put_keys(client, "jobs/", 7)
    client.put("last", "new")
    expect(rows(page)).to_have_text(["jobs/7", "last"])
    expect(value(page)).to_have_text("new")
    expect(page.get_by_role("status")).to_have_text("Live")


def test_prefix_and_separator_stay_in_the_address(page: Page, console: Console, client: Client) -> None:
    client.txn(then=[Put(key, "") for key in ("db.main.host", "db.main.port", "db.name", "web.port")])
    visit(page, console)
    page.get_by_label("Separator").fill(".")
    expect(rows(page)).to_have_text(["db.3", "web.1"])
    page.get_by_label("Prefix").fill("db.")
    expect(rows(page)).to_have_text(["main.2", "name"])
    assert "access" not in page.url
    other = page.context.new_page()
    other.goto(page.url)
    expect(rows(other)).to_have_text(["main.2", "name"])


def test_an_address_opens_its_key_and_back_returns(page: Page, console: Console, client: Client) -> None:
    client.txn(then=[Put("a/b/c", "first"), Put("a/b/d", "second"), Put("a/x", ""), Put("z", "")])
    visit(page, console, "a/b/c")
    expect(row(page, "c")).to_have_attribute("aria-current", "true")
    row(page, "d").click()
    expect(value(page)).to_have_text("second")
    page.go_back()
    expect(value(page)).to_have_text("first")
    expect(row(page, "d")).to_have_attribute("aria-current", "false")


def test_the_keyboard_moves_through_the_tree(page: Page, console: Console, client: Client) -> None:
    client.txn(then=[Put("a/b", "found"), Put("z", "")])
    visit(page, console)
    row(page, "a/").press("ArrowRight")
    expect(row(page, "b")).to_be_visible()
    page.keyboard.press("ArrowDown")
    client.put("a/a", "")
    expect(row(page, "a")).to_be_visible()
    page.keyboard.press("Enter")  # the new row has not taken the focus
    expect(value(page)).to_have_text("found")
    page.keyboard.press("ArrowLeft")
    page.keyboard.press("ArrowLeft")
    expect(rows(page)).to_have_text(["a/2", "z"])


def test_counts_follow_the_store_without_a_new_listing(page: Page, console: Console, client: Client) -> None:
    client.txn(then=[Put("a/1", ""), Put("b/1", ""), Put("b/2", "")])
    visit(page, console)
    expect(rows(page)).to_have_text(["a/1", "b/2"])
    calls: list[str] = []
    page.on("request", lambda request: calls.append(request.url))
    client.txn(then=[Put("a/2", ""), Put("a/3/x", "x" * 2048), Put("a/1", "again"), Delete("b/1")])
    expect(rows(page)).to_have_text(["a/3", "b/1"])
    expect(row(page, "a/")).to_have_attribute("data-size", "2.1 kB")
    # The browser loads the icon at any time, and the sizes follow the changes.
    assert not [url for url in calls if "/api/" in url and not url.endswith(("/sizes", "/quorum"))]
    client.delete("b/2")
    expect(rows(page)).to_have_text(["a/3"])


def test_the_tree_shows_an_older_store_after_a_restore(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        for _ in range(5):
            client.put("lost", "")
        visit(page, console)
        expect(rows(page)).to_have_text(["lost"])
        kvorum.kill()
        shutil.rmtree(kvorum.data_dir)
        kvorum.start()
        expect(page.get_by_role("heading", name="No keys")).to_be_visible()
