"""The store as of a past revision."""

from playwright.sync_api import Page

from kvorum.client import Client, Delete, Put
from tests.support.clients.console import Console
from tests.support.waiting import wait_until
from tests.system.browser.steps import (
    check_layout,
    expect,
    press,
    row,
    rows,
    use_dark_phone,
    value,
    visit,
)


def go_to(page: Page, revision: int) -> None:
    press(page, "As of…")
    page.get_by_label("Revision", exact=True).fill(str(revision))
    press(page, "Show revision")
    expect(page.locator("past-banner")).to_contain_text(f"As of revision {revision}.")


def test_the_tree_and_the_value_are_those_of_the_revision(
    page: Page, console: Console, client: Client
) -> None:
    then = client.txn(then=[Put("app/a", "old"), Put("app/b", ""), Put("gone", "")]).revision
    client.txn(then=[Put("app/a", "new"), Delete("app/b"), Delete("gone"), Put("later", "")])
    visit(page, console, "app/a")
    go_to(page, then)
    expect(rows(page)).to_have_text(["app/2", "a", "b", "gone"])
    expect(value(page)).to_have_text("old")
    for label in ("New key", "Edit", "Delete", "Import…"):
        expect(page.get_by_text(label, exact=True)).to_have_count(0)
    check_layout(page)
    press(page, "Earlier")
    expect(page.get_by_text(f"This key did not exist at revision {then - 1}")).to_be_visible()
    press(page, "Back to now")
    expect(rows(page)).to_have_text(["app/1", "a", "later"])
    expect(value(page)).to_have_text("new")


def test_a_restore_replaces_only_the_value_that_was_shown(
    page: Page, console: Console, client: Client
) -> None:
    then = client.put("colour", "green").revision
    client.delete("colour")
    visit(page, console)
    go_to(page, then)
    row(page, "colour").click()
    press(page, "Restore")
    client.put("colour", "blue")
    press(page, "Restore")
    expect(page.get_by_role("alert")).to_contain_text("the key exists")
    press(page, "Close")
    expect(page.locator("past-key .diff")).to_contain_text("blue")
    press(page, "Restore", "Restore")
    expect(page.get_by_text("The key has the same value now.")).to_be_visible()
    assert client.range("colour")[0].value == b"green"


def test_compacted_and_future_revisions_are_explained(page: Page, console: Console, client: Client) -> None:
    first, second, third = (client.put(key, "").revision for key in "abc")
    client.compact(second)
    use_dark_phone(page)
    visit(page, console)
    go_to(page, third + 1)
    expect(page.get_by_text(f"It does not exist yet. The newest revision is {third}.")).to_be_visible()
    go_to(page, first)
    expect(page.get_by_text(f"A compaction has removed it. The oldest revision is {second}.")).to_be_visible()
    check_layout(page)
    press(page, "Show the oldest")
    expect(rows(page)).to_have_text(["a", "b"])


def test_branches_stay_open_at_another_revision(page: Page, console: Console, client: Client) -> None:
    then = client.txn(then=[Put("a/1", ""), Put("z", "")]).revision
    client.put("a/2", "")
    visit(page, console)
    row(page, "a/").click()
    go_to(page, then)
    expect(rows(page)).to_have_text(["a/1", "1", "z"])
    press(page, "Later")
    expect(rows(page)).to_have_text(["a/2", "1", "2", "z"])


def test_a_time_leads_to_its_revision(page: Page, console: Console, client: Client) -> None:
    revision = client.put("colour", "green").revision
    visit(page, console)
    press(page, "As of…")
    page.get_by_label("Time in UTC").fill("2001-01-01T12:00:01")
    press(page, "Show time")
    expect(page.get_by_role("alert")).to_contain_text("There is no revision for this time")
    check_layout(page)
    wait_until(lambda: console.call("revision_at", time=4 * 10**12)["revision"] == revision, "the record")
    page.get_by_label("Time in UTC").fill("2090-01-01T12:00:01")
    press(page, "Show time")
    expect(page.locator("past-banner")).to_contain_text(f"As of revision {revision}, ")
