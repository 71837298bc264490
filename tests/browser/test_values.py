"""Values: how they are shown, copied, edited and restored."""

from pathlib import Path
from typing import Final

import pytest
from playwright.sync_api import Page, expect

from kvorum.client import EVERYTHING, Client
from tests.browser.steps import editor, press, row, rows, save, value, visit
from tests.support.console import Console

SCRIPTS: Final = (
    "<script>alert(1)<\\/script>",
    "<img src=x onerror=alert(1)>",
    '"><svg onload=alert(1)>',
    "javascript:alert(1)",
)


def stored(client: Client) -> dict[bytes, bytes]:
    return {kv.key: kv.value for kv in client.range(EVERYTHING)}


def test_json_is_indented_but_copied_as_stored(page: Page, console: Console, client: Client) -> None:
    text = '{"id":12345678901234567890,"id":1.0, "é":["\\"]",{}]}'
    client.put("limits", text)
    visit(page, console, "limits")
    indented = '{\n  "id": 12345678901234567890,\n  "id": 1.0,\n  "é": [\n    "\\"]",\n    {}\n  ]\n}'
    assert value(page).text_content() == indented
    press(page, "Copy")
    expect(page.get_by_role("button", name="Copied")).to_be_visible()
    assert page.evaluate("navigator.clipboard.readText()") == text


def test_other_bytes_are_shown_as_hex_and_downloaded(page: Page, console: Console, client: Client) -> None:
    data = bytes(range(256)) * 5000
    client.put("image", data)
    visit(page, console, "image")
    expect(value(page)).to_contain_text(
        "000040  40 41 42 43 44 45 46 47 48 49 4a 4b 4c 4d 4e 4f  @ABCDEFGHIJKLMNO"
    )
    expect(page.get_by_role("button", name="Show the whole value")).to_be_visible()
    with page.expect_download() as download:
        press(page, "Download")
    assert Path(download.value.path()).read_bytes() == data


@pytest.mark.parametrize("script", SCRIPTS)
def test_scripts_in_keys_and_values_are_text(
    script: str, page: Page, console: Console, client: Client
) -> None:
    key = script.replace("\\/", "")
    client.put(key, script)
    client.put(key, f"{script}\n{script}")
    page.on("dialog", lambda _: pytest.fail("a script has run"))
    visit(page, console)
    row(page, key).click()
    page.get_by_role("button", name="Version 1").click()
    expect(page.locator(".diff ins")).to_have_text(script)
    press(page, "Delete")
    expect(page.locator("dialog del")).to_have_text([script, script])
    expect(page.locator("main, dialog").locator("script, img, svg")).to_have_count(0)


def test_a_key_of_any_bytes_can_be_typed_and_opened(page: Page, console: Console, client: Client) -> None:
    shown = "é &#%41\\\\\\x00\\xff\\xe2\\x80\\xae"  # the end is the mark for text from right to left
    visit(page, console)
    page.get_by_role("link", name="New key").click()
    page.get_by_label("Key", exact=True).fill(shown)
    editor(page).fill("value")
    save(page)
    assert stored(client) == {"é &#%41\\\0".encode() + b"\xff\xe2\x80\xae": b"value"}
    page.context.new_page().goto(page.url)
    expect(rows(page.context.pages[1])).to_have_text([shown])
    expect(value(page.context.pages[1])).to_have_text("value")


def test_a_key_of_a_megabyte_can_be_opened(page: Page, console: Console, client: Client) -> None:
    client.put(b"\xff" * 1_000_000, "found")
    visit(page, console)
    rows(page).click()
    expect(value(page)).to_have_text("found")


@pytest.mark.parametrize(
    ("before", "typed", "after"),
    [
        (b"a\nb\n", "c", b"a\nb\nc"),
        (b"a\r\nb", "\nc", b"a\r\nb\r\nc"),
        (b"\xef\xbb\xbfa", "b", b"\xef\xbb\xbfab"),
        (b"\n\ta", "\U0001f600", b"\n\ta\xf0\x9f\x98\x80"),
        (b"a\r\nb\n", " 63", b"a\r\nb\nc"),
        (b"\xff\x00", "0A", b"\xff\x00\n"),
    ],
)
def test_an_edit_changes_no_other_byte(
    before: bytes, typed: str, after: bytes, page: Page, console: Console, client: Client
) -> None:
    client.put("file", before)
    visit(page, console, "file")
    press(page, "Edit")
    page.keyboard.press("Control+End")
    page.keyboard.insert_text(typed)
    save(page)
    assert stored(client) == {b"file": after}


def test_an_edit_does_not_replace_another_change_unseen(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    visit(page, console, "colour")
    press(page, "Edit")
    editor(page).fill("red")
    client.put("colour", "blue")
    expect(page.locator(".facts")).to_contain_text("Version2")
    press(page, "Review and save", "Save")
    expect(page.locator("dialog")).to_contain_text("the key has changed")
    assert stored(client) == {b"colour": b"blue"}
    press(page, "Close")
    expect(page.get_by_text("Your edit is kept")).to_be_visible()
    press(page, "Review and save")
    expect(page.locator("dialog .diff > *")).to_have_text(["blue", "red"])
    press(page, "Save")
    expect(value(page)).to_have_text("red")


def test_an_edit_stays_while_another_key_is_open(page: Page, console: Console, client: Client) -> None:
    client.put("a", '{"size": 1}')
    client.put("b", "other")
    visit(page, console, "a")
    press(page, "Edit")
    editor(page).fill('{"size": 2')
    row(page, "b").click()
    expect(value(page)).to_have_text("other")
    row(page, "a").click()
    expect(editor(page)).to_have_value('{"size": 2')
    press(page, "Review and save")
    expect(page.locator("dialog")).to_contain_text("The old value is JSON, but the new one is not.")


def test_a_new_key_does_not_replace_an_existing_one(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    visit(page, console)
    page.get_by_role("link", name="New key").click()
    page.get_by_label("Key", exact=True).fill("colour")
    press(page, "Review and save", "Save", "Close")
    expect(page.get_by_text("This key exists already")).to_be_visible()
    assert stored(client) == {b"colour": b"green"}


def test_an_old_version_is_compared_and_restored(page: Page, console: Console, client: Client) -> None:
    for number in range(1, 26):
        client.put("config", f"name: shop\nsize: {number}")
    visit(page, console, "config")
    press(page, "Show older versions")
    page.get_by_role("button", name="Version 2 revision").click()
    expect(page.locator(".diff > *")).to_have_text(["name: shop", "size: 2", "size: 25"])
    press(page, "Restore", "Restore")
    expect(page.locator("key-history li").first).to_contain_text("Version 26")
    assert stored(client) == {b"config": b"name: shop\nsize: 2"}


def test_a_deleted_key_can_be_restored(page: Page, console: Console, client: Client) -> None:
    with client.lease(60) as lease:
        client.put("colour", "green", lease=lease)
        visit(page, console, "colour")
        press(page, "Delete", "Delete")
        expect(page.get_by_text("This key was deleted")).to_be_visible()
        assert stored(client) == {}
        press(page, "Restore its last value")
        expect(page.locator("dialog")).to_contain_text("will not expire")
        press(page, "Restore")
        expect(value(page)).to_have_text("green")
    assert stored(client) == {b"colour": b"green"}
