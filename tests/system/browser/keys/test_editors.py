"""What all editors share: lost responses, line ends, drafts, and changes by others."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Route

from kvorum.client import Client
from tests.client.root import enable_root
from tests.support import process
from tests.support.clients.console import Console
from tests.support.clients.lost_response import losing_response
from tests.support.clients.v2_keys import v2_get, v2_set
from tests.support.process import Member
from tests.system.browser.keys.test_single_write import losing_answer
from tests.system.browser.keys.test_transaction import build_put
from tests.system.browser.keys.test_v2 import open_path
from tests.system.browser.steps import (
    check_layouts,
    editor,
    expect,
    log_in,
    open_page,
    press,
    row,
    save,
    value,
    visit,
)

SAVED = "The change is saved"


def lose_answer(page: Page, call: str, meanwhile: Callable[[], object] = lambda: None) -> None:
    def lose(route: Route) -> None:
        route.fetch()
        meanwhile()
        route.abort()

    page.route(f"**/api/{call}", lose, times=1)


def close_report(page: Page, text: str) -> None:
    expect(page.locator("dialog")).to_contain_text(text)
    press(page, "Close")


def edit(page: Page, text: str) -> None:
    press(page, "Edit")
    editor(page).fill(text)


def paste(page: Page, field: Locator, text: str) -> None:
    page.evaluate("(text) => navigator.clipboard.writeText(text)", text)
    field.press("Control+v")


def is_asked_before_leaving(page: Page) -> bool:
    return not page.evaluate("dispatchEvent(new Event('beforeunload', {cancelable: true}))")


def test_each_write_of_a_key_is_found_after_a_lost_answer(
    page: Page, console: Console, client: Client
) -> None:
    with losing_answer(console, "put") as tunnel:
        visit(page, tunnel)
        page.get_by_role("link", name="New key").click()
        page.get_by_label("Key", exact=True).fill("colour")
        editor(page).fill("green")
        press(page, "Review and save", "Save")
        close_report(page, SAVED)
        edit(page, "red")
        lose_answer(page, "put", lambda: client.put("colour", "blue"))
        press(page, "Review and save", "Save")
        close_report(page, "The change was saved, although")
        expect(value(page)).to_have_text("blue")
        page.get_by_role("button", name="Version 1").click()
        lose_answer(page, "put")
        press(page, "Restore", "Restore")
        close_report(page, SAVED)
        expect(page.locator(".facts")).to_contain_text("Version4")
        lose_answer(page, "delete")
        press(page, "Delete", "Delete")
        close_report(page, SAVED)


def test_a_save_is_found_after_a_lost_response_of_the_member(
    page: Page, member: Member, client: Client
) -> None:
    client.put("colour", "green")
    with (
        losing_response(member.endpoint, lambda data: b"crimson" in data, lambda: None) as link,
        Console("--endpoints", link.endpoint) as console,
    ):
        visit(page, console, "colour")
        edit(page, "crimson")
        press(page, "Review and save", "Save")
        close_report(page, SAVED)
        expect(page.locator(".facts")).to_contain_text("Version2")


def test_a_repeated_save_finds_the_first_one(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    visit(page, console, "colour")
    edit(page, "red")
    lose_answer(page, "put")
    page.route("**/api/outcome", lambda route: route.abort(), times=1)
    press(page, "Review and save", "Save")
    expect(page.locator("dialog")).to_contain_text("may have happened")
    expect(page.locator("key-editor")).to_contain_text("The value is saved as version 2")
    press(page, "Save")
    close_report(page, SAVED)


def test_the_write_of_another_client_is_not_taken_for_the_own(
    page: Page, console: Console, client: Client
) -> None:
    client.put("colour", "green")
    visit(page, console, "colour")
    edit(page, "red")
    client.put("colour", "blue")
    expect(page.locator("key-editor")).to_contain_text("now at version 2")
    expect(page.locator(".facts")).to_contain_text("Version1")
    check_layouts(page)
    lose_answer(page, "put")
    press(page, "Review and save", "Save")
    close_report(page, "another change of the key came first")
    expect(editor(page)).to_have_value("red")
    press(page, "Edit the current value", "Discard")
    expect(editor(page)).to_have_value("blue")
    expect(page.locator(".facts")).to_contain_text("Version2")
    client.delete("colour")
    expect(page.locator("key-editor")).to_contain_text("has been deleted")


@pytest.mark.parametrize(
    ("before", "pasted", "shown", "after"),
    [
        ("", "a\r\nb\r\n", "crlf", "a\r\nb\r\nz"),
        ("", "a\rb", "cr", "a\rbz"),
        ("", "a\r\n\nb\rc", "mixed", "a\r\n\nb\rcz"),
        ("\n\n", "\r\n", "mixed", "\n\n\r\nz"),
        ("a\r\n", "b\n", "mixed", "a\r\nb\nz"),
    ],
)
def test_pasted_line_ends_are_stored(
    before: str, pasted: str, shown: str, after: str, page: Page, console: Console, client: Client
) -> None:
    client.put("file", before)
    visit(page, console, "file")
    press(page, "Edit")
    page.keyboard.press("Control+End")
    paste(page, editor(page), pasted)
    expect(page.get_by_label("Line ends")).to_have_value(shown)
    page.keyboard.type("z")
    save(page)
    assert client.range("file")[0].text == after


def test_line_ends_are_undone_dropped_and_chosen(page: Page, console: Console, client: Client) -> None:
    client.put("file", "a\nb")
    visit(page, console, "file")
    press(page, "Edit")
    ends = page.get_by_label("Line ends")
    page.keyboard.press("Control+a")
    paste(page, editor(page), "c\r\nd")
    expect(ends).to_have_value("crlf")
    page.keyboard.press("Control+z")
    expect(ends).to_have_value("lf")
    box = editor(page).bounding_box()
    assert box
    data = {"items": [{"mimeType": "text/plain", "data": "c\r\nd"}], "dragOperationsMask": 1}
    browser = page.context.new_cdp_session(page)
    for kind in ("dragEnter", "dragOver", "drop"):
        place = {"x": box["x"] + 200, "y": box["y"] + 200}
        browser.send("Input.dispatchDragEvent", {"type": kind, "data": data, **place})
    expect(ends).to_have_value("mixed")
    press(page, "Hex")
    expect(editor(page)).to_have_value(b"a\nbc\r\nd".hex(" "))
    press(page, "Text")
    ends.select_option("CRLF")
    page.keyboard.press("Tab")
    editor(page).press("Control+End")
    page.keyboard.insert_text("\re\r\nf")
    save(page)
    assert client.range("file")[0].text == "a\r\nbc\r\nd\re\r\nf"


def test_a_transaction_keeps_line_ends_and_is_a_draft_until_it_runs(
    page: Page, console: Console, client: Client
) -> None:
    visit(page, console)
    open_page(page, "Transaction")
    expect(editor(page).first).to_be_visible()
    assert not is_asked_before_leaving(page)
    build_put(page, "file")
    paste(page, page.get_by_label("Key", exact=True), "a\r\nb")
    close_report(page, "This field takes one line")
    editor(page).select_text()
    paste(page, editor(page), "a\r\nb")
    check_layouts(page)
    open_page(page, "Keys")
    assert is_asked_before_leaving(page)
    page.go_back()
    press(page, "Review and run", "Run")
    expect(page.locator(".result")).to_be_visible()
    assert client.range("file")[0].text == "a\r\nb"
    assert not is_asked_before_leaving(page)


def test_a_draft_ends_only_after_a_question(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        client.put("colour", "green")
    enable_root(kvorum.endpoint)
    page.goto(f"{kvorum.url}/console/#/keys")
    log_in(page, "root", "secret")
    row(page, "colour").click()
    press(page, "Edit", "Cancel")
    edit(page, "red")
    page.keyboard.press("Escape")
    press(page, "Cancel")
    page.keyboard.press("Escape")
    press(page, "Log out root", "Keep editing")
    with page.expect_event("dialog") as asked:
        page.once("dialog", lambda question: question.dismiss())
        page.evaluate("setTimeout(() => location.reload())")
    assert asked.value.type == "beforeunload"
    page.get_by_role("link", name="New key").click()
    editor(page).fill("new")
    press(page, "Cancel", "Discard")
    row(page, "colour").click()
    expect(editor(page)).to_have_value("red")
    page.on("dialog", lambda _: pytest.fail("the user was asked twice"))
    press(page, "Log out root", "Discard")
    expect(page.get_by_label("Password")).to_be_visible()


@pytest.fixture(params=[process.kvorum, process.etcd34])
def v2(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Member, Console]]:
    with (
        Member(request.param(), tmp_path / "member.etcd", flags=["--enable-v2"]) as member,
        Console("--endpoints", member.endpoint) as console,
    ):
        yield member, console


def test_a_v2_key_expires_with_its_directory(page: Page, v2: tuple[Member, Console]) -> None:
    member, console = v2
    v2_set(member, "/jobs", dir="true", ttl=900)
    open_path(page, "/jobs/", console)
    press(page, "New key")
    page.get_by_label("Name", exact=True).fill("deep/k")
    paste(page, editor(page), "a\r\nb")
    lose_answer(page, "v2_put")
    press(page, "Cancel", "Keep editing", "Review and save")
    expect(page.locator("dialog")).to_contain_text("It is in /jobs/, which expires")
    press(page, "Save")
    close_report(page, SAVED)
    assert v2_get(member, "/jobs/deep/k")["value"] == "a\r\nb"
    expect(page.locator(".facts")).to_contain_text("with the directory /jobs/")
    check_layouts(page)
    page.locator(".facts a").click()
    expect(page.locator("tbody")).to_contain_text("with the directory")
    check_layouts(page)
    for ttl in ("5000", "", "700"):
        press(page, "Edit TTL")
        assert not is_asked_before_leaving(page)
        page.get_by_label("TTL in seconds").fill(ttl)
        assert is_asked_before_leaving(page)
        lose_answer(page, "v2_put")
        press(page, "Review and save", "Save")
        close_report(page, SAVED)
        expect(page.locator("v2-editor")).to_have_count(0)
        assert 0 <= int(ttl or 0) - v2_get(member, "/jobs").get("ttl", 0) < 100
    open_path(page, "/jobs/deep/k")
    edit(page, "mine")
    v2_set(member, "/jobs/deep/k", value="theirs")
    expect(page.locator("v2-editor")).to_contain_text("changed since the editor was opened")
    lose_answer(page, "v2_put")
    press(page, "Review and save", "Save")
    close_report(page, "cannot tell")
    press(page, "Cancel", "Discard")
    lose_answer(page, "v2_delete")
    press(page, "Delete", "Delete")
    close_report(page, SAVED)
