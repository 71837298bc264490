"""The console without a mouse."""

from playwright.sync_api import Page

from kvorum.client import Client
from tests.console.stores import put_keys
from tests.support.clients.console import Console, console_of
from tests.support.process import Member
from tests.system.browser.steps import (
    editor,
    expect,
    open_page,
    press,
    row,
    save,
    use_dark_phone,
    value,
    visit,
)


def test_the_tree_is_one_stop_of_the_tab_key(page: Page, console: Console, client: Client) -> None:
    """Otherwise a wide branch lists more and more rows, and Tab never reaches the value."""
    put_keys(client, "k", 3)
    visit(page, console)
    expect(row(page, "k0002")).to_be_visible()
    page.get_by_role("button", name="As of…").focus()
    for key in ("Tab", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    expect(value(page)).to_be_visible()
    page.keyboard.press("Tab")
    expect(page.get_by_role("button", name="Edit")).to_be_focused()
    page.keyboard.press("Shift+Tab")
    expect(row(page, "k0001")).to_be_focused()
    client.delete("k0001")
    expect(row(page, "k0001")).to_have_count(0)
    page.get_by_role("button", name="As of…").press("Tab")
    expect(row(page, "k0000")).to_be_focused()


def test_the_focus_returns_from_the_editor(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    visit(page, console, "colour")
    page.get_by_role("button", name="Edit").press("Enter")
    editor(page).fill("blue")
    page.keyboard.press("Control+Enter")
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_focused()
    page.keyboard.press("Enter")
    expect(value(page)).to_have_text("blue")
    expect(page.get_by_role("button", name="Edit")).to_be_focused()


def test_the_focus_returns_from_a_new_key(page: Page, console: Console, client: Client) -> None:
    visit(page, console)
    new = page.get_by_role("link", name="New key")
    new.press("Enter")
    press(page, "Cancel")
    expect(new).to_be_focused()
    new.press("Enter")
    page.get_by_label("Key", exact=True).fill("colour")
    save(page)
    expect(page.get_by_role("button", name="Edit")).to_be_focused()
    assert client.get("colour")


def test_the_name_of_a_new_key_has_the_focus_on_a_phone(page: Page, console: Console) -> None:
    use_dark_phone(page)
    visit(page, console)
    page.get_by_role("link", name="New key").press("Enter")
    expect(page.get_by_label("Key", exact=True)).to_be_focused()


def test_enter_in_an_input_confirms_unless_data_is_lost(page: Page, kvorum: Member) -> None:
    visit(page, console_of(kvorum))
    open_page(page, "Members")
    press(page, "Compact")
    page.get_by_label("Oldest revision").press("Enter")
    press(page, "Cancel")
    open_page(page, "Users")
    press(page, "Add a role")
    page.keyboard.type("deploy\n")
    expect(page.get_by_role("columnheader", name="deploy")).to_have_count(2)
    expect(page.get_by_role("button", name="Add a role")).to_be_focused()
