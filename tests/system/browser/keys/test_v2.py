"""The page of v2 keys."""

from datetime import datetime

from playwright.sync_api import Page

from tests.support.clients.console import Console, ServedConsole, console_of
from tests.support.clients.v2_keys import enable_v2_users, v2_get, v2_set
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.browser.steps import (
    check_layout,
    editor,
    expect,
    open_page,
    press,
    use_dark_phone,
    value,
    visit,
)

SCRIPT = "<img src=x onerror=alert(1)>"


def open_path(page: Page, path: str, console: ServedConsole | None = None) -> None:
    """Type a path. With a console, open its page first."""
    if console is not None:
        visit(page, console)
        open_page(page, "v2 keys")
        expect(page.locator("v2-page live-status")).not_to_have_text("Connecting…")
    page.get_by_label("Path").fill(path)
    press(page, "Open")


def test_a_directory_and_a_key_are_created_and_deleted(page: Page, console: Console, member: Member) -> None:
    open_path(page, "/", console)
    press(page, "New directory")
    page.get_by_label("Name", exact=True).fill(SCRIPT)
    press(page, "Review and save", "Save")
    expect(page.get_by_text("This directory is empty")).to_be_visible()
    press(page, "New key")
    page.get_by_label("Name", exact=True).fill("sub/ä?")
    editor(page).fill(SCRIPT)
    page.get_by_label("TTL in seconds").fill("900")
    check_layout(page)
    press(page, "Review and save")
    expect(page.locator("dialog")).to_contain_text(f"{SCRIPT}It will expire 900 seconds")
    press(page, "Save")
    expect(value(page)).to_have_text(SCRIPT)
    assert v2_get(member, f"/{SCRIPT}/sub/ä?")["ttl"] > 600
    press(page, "Delete", "Delete")
    expect(page.get_by_text("This directory is empty")).to_be_visible()
    page.get_by_role("link", name=SCRIPT).click()
    press(page, "Delete", "Delete")
    expect(page.locator("dialog")).to_contain_text("Directory not empty")
    page.get_by_role("checkbox").check()
    press(page, "Delete")
    expect(page.get_by_label("Path")).to_have_value("/")
    assert v2_get(member, f"/{SCRIPT}") is None


def test_an_edit_survives_a_conflict_and_keeps_line_ends_and_ttl(
    page: Page, console: Console, member: Member
) -> None:
    v2_set(member, "/edited", value="a\r\nb", ttl=900)
    open_path(page, "edited", console)
    press(page, "Edit")
    editor(page).fill("a\nmine")
    v2_set(member, "/edited", value="theirs")
    press(page, "Review and save", "Save", "Close")
    expect(page.get_by_text("The key has changed meanwhile")).to_be_visible()
    assert v2_get(member, "/edited")["value"] == "theirs"
    open_page(page, "Keys")
    page.go_back()
    press(page, "Review and save")
    expect(page.locator("dialog del")).to_have_text("theirs")
    press(page, "Save")
    expect(value(page)).to_contain_text("mine")
    saved = v2_get(member, "/edited")
    assert (saved["value"], saved["ttl"] > 600) == ("a\r\nmine", True)


def test_an_edit_of_the_value_keeps_the_expiry(page: Page, console: Console, member: Member) -> None:
    def expiry() -> float:
        return datetime.fromisoformat(v2_get(member, "/timed")["expiration"]).timestamp()

    v2_set(member, "/timed", value="old", ttl=900)
    before = expiry()
    open_path(page, "/timed", console)
    press(page, "Edit")
    editor(page).fill("new")
    press(page, "Review and save")
    expect(page.locator("dialog")).to_contain_text("It keeps its expiry")
    wait_until(lambda: v2_get(member, "/timed")["ttl"] < 898, "a shorter TTL")
    press(page, "Save")
    expect(value(page)).to_have_text("new")
    assert abs(expiry() - before) < 1.5


def test_a_new_key_does_not_bring_its_directory_back(page: Page, console: Console, member: Member) -> None:
    v2_set(member, "/ending", dir="true", ttl=900)
    open_path(page, "/ending", console)
    press(page, "New key")
    page.get_by_label("Name", exact=True).fill("late")
    press(page, "Review and save")
    v2_set(member, "/ending", dir="true", ttl=1, prevExist="true")
    press(page, "Save")
    expect(page.locator("dialog")).to_contain_text("the directory has expired")
    press(page, "Close")
    expect(page.get_by_text("The directory has expired or been deleted")).to_be_visible()
    press(page, "Review and save")
    expect(page.get_by_text("Nothing was saved")).to_be_visible()
    assert v2_get(member, "/ending") is None


def test_a_name_with_a_slash_does_not_bring_its_directory_back(
    page: Page, console: Console, member: Member
) -> None:
    v2_set(member, "/outer/inner", dir="true", ttl=900)
    open_path(page, "/outer", console)
    press(page, "New key")
    page.get_by_label("Name", exact=True).fill("inner/new/late")
    press(page, "Review and save")
    expect(page.locator("dialog")).to_contain_text("/outer/inner")
    v2_set(member, "/outer/inner", dir="true", ttl=1, prevExist="true")
    press(page, "Save")
    expect(page.locator("dialog")).to_contain_text("the directory has expired")


def test_a_double_click_opens_one_review(page: Page, console: Console) -> None:
    """The directories of a name with a slash are read first, so no dialog covers the button at once."""
    open_path(page, "/", console)
    press(page, "New key")
    page.get_by_label("Name", exact=True).fill("twice/key")
    editor(page).fill("once")
    review = page.get_by_role("button", name="Review and save")
    review.evaluate("(button) => { button.click(); button.click(); }")
    page.get_by_role("button", name="Save", exact=True).last.click()
    expect(value(page)).to_have_text("once")
    assert page.locator("dialog").count() == 0


def test_control_characters_are_edited_in_hexadecimal(page: Page, console: Console, member: Member) -> None:
    v2_set(member, "/control", value="\0\r")
    open_path(page, "/control", console)
    press(page, "Edit")
    expect(editor(page)).to_have_value("00 0d")
    editor(page).fill("00 0d 41")
    press(page, "Review and save", "Save")
    expect(value(page)).to_contain_text("00 0d 41")


def test_a_directory_has_pages_and_a_filter_and_is_live(page: Page, member: Member) -> None:
    for number in range(202):
        v2_set(member, f"/wide/{number:03}", value=SCRIPT * 9)
    with Console("--endpoints", member.endpoint, "--read-only") as console:
        open_path(page, "/wide", console)
        names = page.locator("tbody a")
        expect(names).to_have_count(200)
        press(page, "Next")
        expect(names).to_have_text(["200", "201"])
        v2_set(member, f"/wide/{SCRIPT}", value=b"\xff", ttl=900)
        expect(names).to_have_text(["200", "201", SCRIPT])
        expect(page.locator("[data-ends]")).not_to_have_text(page.locator("[data-ends]").inner_text())
        check_layout(page)
        use_dark_phone(page)
        check_layout(page)
        page.get_by_label("Filter by name").fill("img")
        page.keyboard.press("Enter")
        expect(names).to_have_text([SCRIPT])
        names.click()
        expect(page.get_by_text("bytes that are not UTF-8")).to_be_visible()
        expect(page.locator("button[name=edit], button[name=delete]")).to_have_count(0)
        v2_set(member, f"/wide/{SCRIPT}", value="", ttl=1)
        expect(page.get_by_text("Nothing is at this path")).to_be_visible()


def test_the_console_of_a_member_asks_for_a_v2_user(page: Page, kvorum: Member) -> None:
    v2_set(kvorum, "/app/k", value="guarded")
    enable_v2_users(kvorum)
    page.goto(f"{console_of(kvorum).address}#/v2?path=/app/k")
    expect(page.get_by_text("Guests may not read this path.")).to_be_visible()
    check_layout(page)
    page.get_by_label("User", exact=True).fill("ada")
    page.keyboard.press("Enter")
    expect(page.get_by_text("The password is wrong")).to_be_visible()
    page.get_by_label("User", exact=True).fill("ada")
    page.get_by_label("Password").fill("sécret")
    page.keyboard.press("Enter")
    press(page, "Edit")
    editor(page).fill("changed")
    press(page, "Review and save", "Save")
    expect(value(page)).to_have_text("changed")
    press(page, "Log out ada of v2")
    expect(page.get_by_text("Guests may not read this path.")).to_be_visible()
    expect(value(page)).to_have_count(0)


def test_the_page_says_how_to_switch_the_api_on(page: Page, etcd: Member) -> None:
    with Console("--endpoints", etcd.endpoint) as console:
        visit(page, console)
        open_page(page, "v2 keys")
        expect(page.locator("v2-page .empty")).to_contain_text("--enable-v2")
