"""Values: how they are shown, copied, edited and restored."""

from pathlib import Path
from typing import Final

import pytest
from playwright.sync_api import Page

from kvorum.client import EVERYTHING, Client
from tests.support.clients.console import Console
from tests.support.process import Member
from tests.system.browser.steps import editor, expect, press, row, rows, save, value, visit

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
    page.clock.pause_at("2100-01-01")  # the label would return after a moment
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
    expect(page.locator("key-editor")).to_contain_text("now at version 2")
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
        press(page, "Restore the value that was shown last")
        expect(page.locator("dialog")).to_contain_text("will not expire")
        press(page, "Restore")
        expect(value(page)).to_have_text("green")
    assert stored(client) == {b"colour": b"green"}


def test_a_write_cannot_be_cancelled_while_it_runs(page: Page, kvorum: Member) -> None:
    with (
        Client(kvorum.endpoint) as client,
        Console("--endpoints", kvorum.endpoint, "--command-timeout=5m") as console,
    ):
        client.put("colour", "green")
        visit(page, console, "colour")
        press(page, "Edit")
        editor(page).fill("red")
        kvorum.pause()
        press(page, "Review and save", "Save")
        expect(page.locator("dialog").get_by_role("button", name="Cancel")).to_be_disabled()
        for _ in range(3):
            page.keyboard.press("Escape")
        expect(page.locator("dialog")).to_be_visible()
        kvorum.resume()
        expect(value(page)).to_have_text("red")


def test_a_change_of_the_key_does_not_lose_a_click(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    visit(page, console, "colour")
    page.get_by_role("button", name="Edit").hover()
    page.mouse.down()
    client.put("colour", "blue")
    expect(value(page)).to_have_text("blue")
    page.mouse.up()
    expect(editor(page)).to_have_value("blue")


def test_holding_enter_does_not_confirm(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    visit(page, console, "colour")
    press(page, "Edit")
    page.get_by_role("button", name="Review and save").focus()
    for _ in range(3):
        page.keyboard.down("Enter")
    page.keyboard.up("Enter")
    assert page.locator("dialog").get_by_role("button", name="Save", exact=True).is_enabled()
    press(page, "Cancel")
    assert [kv.version for kv in client.range("colour")] == [1]


_LINES: Final = "".join(f"line {number}\n" for number in range(2500))


@pytest.mark.parametrize(
    ("before", "after", "added"),
    [
        (f"a\n{_LINES}b", f"first\n{_LINES}last", ["first", "last"]),
        (_LINES, _LINES.upper(), ["LINE 0"]),
        ("x" * 110_000 + "old\nb", "x" * 110_000 + "new\nlast", ["xnew", "last"]),
        ("role=user", "role=\u202eresu", ["role=<U+202E>resu"]),
    ],
    ids=["many lines", "many changes", "a long line", "an invisible character"],
)
def test_the_difference_shows_what_is_written(
    before: str, after: str, added: list[str], page: Page, console: Console, client: Client
) -> None:
    client.put("file", after)
    client.put("file", before)
    visit(page, console, "file")
    page.get_by_role("button", name="Version 1").click()
    press(page, "Restore")
    expect(page.locator("dialog ins")).to_contain_text(added)


def test_the_tree_marks_a_draft_and_its_branch(page: Page, console: Console, client: Client) -> None:
    for key in ("app/colour", "app/size"):
        client.put(key, "old")
    visit(page, console, "app/colour")
    press(page, "Edit")
    editor(page).fill("new")
    marked = page.locator("key-tree .row:has(.badge) .name")
    expect(marked).to_have_text(["app/", "colour"])
    page.evaluate("location.hash = '/search'")
    expect(page.locator("search-page")).to_be_visible()
    page.go_back()
    expect(marked).to_have_text(["app/", "colour"])
    press(page, "Review and save", "Save")
    expect(marked).to_have_count(0)


def test_a_review_hides_no_difference(page: Page, console: Console, client: Client) -> None:
    filler = "x" * 3000
    client.put("file", f"old {filler} 1 {filler} old")
    visit(page, console, "file")
    press(page, "Edit")
    editor(page).fill(f"mine {filler} 1 {filler} old")
    client.put("file", f"old {filler} 2 {filler} theirs")
    press(page, "Review and save", "Save", "Close")
    expect(page.get_by_text("Your edit is kept")).to_be_visible()
    press(page, "Review and save")
    for part in ("old x", "x 2 x", "x theirs", "unchanged characters"):
        expect(page.locator("dialog del")).to_contain_text(part)
    for text in (f"{filler.upper()} middle {filler.upper()}", "a\n" * 300 + "middle"):
        press(page, "Cancel")
        editor(page).fill(text)
        press(page, "Review and save", "Show all changes")
        expect(page.locator("dialog ins").last).to_contain_text("middle")


@pytest.mark.parametrize("line", ["a" + "\u0301" * 99_000, "a\u0780" * 50_000], ids=["accents", "directions"])
def test_a_long_line_does_not_freeze_the_page(
    line: str, page: Page, console: Console, client: Client
) -> None:
    """The time to lay out such a line grows with the square of its length: 15 to 25 s."""
    client.put("file", line)
    visit(page, console, "file")
    assert value(page).text_content() == line
    longest = "(pre) => Math.max(...[...pre.childNodes].map((node) => node.textContent.length))"
    assert value(page).evaluate(longest) <= 2000
    press(page, "Edit")
    expect(page.get_by_role("button", name="Hex")).to_have_attribute("aria-pressed", "true")


def test_the_history_of_a_changing_key_reads_only_new_versions(
    page: Page, console: Console, client: Client
) -> None:
    for number in range(1, 31):
        client.put("counter", str(number))
    visit(page, console, "counter")
    expect(page.locator("key-history li")).to_have_count(20)
    with page.expect_response("**/api/history") as response:
        client.put("counter", "31")
    assert [one["version"] for one in response.value.json()["versions"]] == [31, 30]
    press(page, "Show older versions")
    expect(page.locator("key-history .name")).to_have_text([str(number) for number in range(31, 0, -1)])


def test_a_version_can_be_chosen_after_the_key_has_changed(
    page: Page, console: Console, client: Client
) -> None:
    for number in (1, 2, 3):
        client.put("counter", str(number))
    visit(page, console, "counter")
    page.get_by_role("button", name="Version 1").click()
    expect(page.locator(".diff > *")).to_have_text(["1", "3"])
    client.put("counter", "4")
    page.get_by_role("button", name="Version 3").click()
    expect(page.locator(".diff > *")).to_have_text(["3", "4"])


def test_the_history_drops_compacted_versions(page: Page, console: Console, client: Client) -> None:
    client.put("counter", "1")
    newest = client.put("counter", "2").revision
    visit(page, console, "counter")
    expect(page.locator("key-history li")).to_have_count(2)
    client.compact(newest)
    page.get_by_role("button", name="Version 1").click()
    expect(page.locator("key-history .name")).to_have_text(["2"])
    expect(page.get_by_text("A compaction has removed the older versions")).to_be_visible()


def test_a_failed_history_can_be_read_again(page: Page, console: Console, client: Client) -> None:
    client.put("counter", "1")
    page.route("**/api/history", lambda route: route.abort(), times=1)
    visit(page, console, "counter")
    press(page, "Try again")
    expect(page.locator("key-history .name")).to_have_text(["1"])


@pytest.mark.parametrize(
    ("line", "form"),
    [("\u05d0" + "1 " * 50_000, "Hex"), ("\u0e01\u0e32" * 50_000, "Hex"), ("\u00e9\u4e2d " * 30_000, "Text")],
    ids=["one Hebrew letter", "Thai", "simple scripts"],
)
def test_the_editor_avoids_only_slow_lines(
    line: str, form: str, page: Page, console: Console, client: Client
) -> None:
    client.put("file", line)
    visit(page, console, "file")
    press(page, "Edit")
    expect(page.get_by_role("button", name=form)).to_have_attribute("aria-pressed", "true")


def test_versions_before_a_deletion_are_compared_and_restored(
    page: Page, console: Console, client: Client
) -> None:
    first = client.put("lives", "red").revision
    client.put("lives", "green")
    client.delete("lives")
    client.put("lives", "blue")
    visit(page, console, "lives")
    press(page, "Look for deleted versions")
    expect(page.locator("key-history li")).to_contain_text(["blue", "Deleted", "green", "red"])
    expect(page.locator("key-history time[datetime]")).to_have_count(4)
    page.get_by_role("button", name="Version 2").click()
    expect(page.locator("del, ins")).to_have_text(["green", "blue"])
    page.get_by_label("Compare with").select_option(label=f"version 1, revision {first}")
    expect(page.locator("del, ins")).to_have_text(["red", "green"])
    client.delete("lives")
    page.reload()
    page.get_by_role("button", name="Version 2").click()
    expect(value(page)).to_have_text("green")
    press(page, "Restore", "Restore")
    expect(page.locator("key-history li")).to_contain_text(["green", "Deleted", "blue", "Deleted", "green"])
    assert stored(client) == {b"lives": b"green"}


def test_the_search_for_deleted_versions_can_be_stopped(page: Page, kvorum: Member) -> None:
    with (
        Client(kvorum.endpoint) as client,
        Console("--endpoints", kvorum.endpoint, "--command-timeout=5m") as console,
    ):
        client.put("colour", "red")
        client.delete("colour")
        client.put("colour", "blue")
        visit(page, console, "colour")
        expect(page.locator("key-history .name")).to_have_text(["blue"])
        kvorum.pause()
        press(page, "Look for deleted versions", "Stop", "Look for deleted versions")
        kvorum.resume()
        expect(page.locator("key-history .name")).to_have_text(["blue", "red"])


def test_the_history_has_a_key_that_existed_between_two_reads(
    page: Page, console: Console, client: Client
) -> None:
    client.compact(client.put("brief", "first").revision)
    visit(page, console, "brief")
    client.delete("brief")
    expect(page.get_by_role("button", name="Version 1")).to_be_visible()
    expect(page.locator("key-history li")).to_contain_text(["Deleted", "first"])
    page.route("**/api/get", lambda route: route.continue_())  # a read now waits until the test uses the page
    client.put("brief", "second")
    client.delete("brief")
    expect(page.locator("key-history li")).to_contain_text(["Deleted", "second", "Deleted", "first"])
    page.unroute_all(behavior="wait")
