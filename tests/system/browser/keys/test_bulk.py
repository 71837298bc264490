"""The selection in the tree, and changes to many keys."""

from pathlib import Path

from playwright.sync_api import Locator, Page, Route

from kvorum.client import EVERYTHING, Client, Put, prefix
from tests.client.root import enable_root
from tests.console.keys.test_bulk import store
from tests.console.stores import put_keys
from tests.support.clients.console import Console
from tests.support.process import Member
from tests.system.browser.keys.test_past import go_to
from tests.system.browser.steps import (
    check_layout,
    expect,
    log_in,
    press,
    row,
    rows,
    use_dark_phone,
    visit,
)

SCRIPT = "<img src=x onerror=alert(1)>"


def box(page: Page, name: str) -> Locator:
    return page.get_by_role("checkbox", name=name, exact=True)


def groups(page: Page) -> Locator:
    return page.locator("dialog .group")


def preview_rename(page: Page) -> None:
    press(page, "Select")
    box(page, "a/").check()
    press(page, "Rename…")
    page.get_by_label("New prefix").fill("b/")
    press(page, "Preview")
    expect(page.locator("dialog")).to_contain_text("This takes 3 transactions")


def test_the_keyboard_selects_what_is_deleted(page: Page, console: Console, client: Client) -> None:
    client.txn(then=[Put(key, "") for key in (SCRIPT, "a", "a/1", "a/2", "b", "bb")])
    visit(page, console)
    row(page, SCRIPT).press("Control+a")
    expect(box(page, "bb")).to_be_checked()
    for key in ("Escape", "Space", "ArrowDown", "ArrowDown", "Space", "Shift+ArrowDown"):
        page.keyboard.press(key)
    expect(page.get_by_text("1 branch, 2 keys")).to_be_visible()
    check_layout(page)
    press(page, "Delete…")
    expect(page.locator("dialog")).to_contain_text("This is one transaction")
    expect(page.locator("dialog td:first-child")).to_have_text([SCRIPT, "a/1", "a/2", "b"])
    check_layout(page)
    press(page, "Delete 4 keys", "Close")
    expect(rows(page)).to_have_text(["a", "bb"])


def test_a_copy_writes_what_the_last_preview_has_shown(page: Page, console: Console, client: Client) -> None:
    before = {"a/1": "1", "a/2": "2", "a/x/3": "3", "a/x/4": "4", "b/1": "old"}
    client.txn(then=[Put(*item) for item in before.items()])
    use_dark_phone(page)
    visit(page, console)
    press(page, "Select")
    row(page, "a/").click()
    row(page, "x/").click()
    box(page, "a/1").check()
    box(page, "a/x/3").click(modifiers=["Shift"])
    press(page, "Copy…")
    page.get_by_label("New prefix").fill("b/")
    press(page, "Preview")
    expect(groups(page)).to_contain_text(["To create2 keys", "Skipped, because they exist1 key"])
    box(page, "Overwrite keys that exist").check()
    expect(groups(page)).to_have_count(0)
    press(page, "Preview")
    expect(page.get_by_role("button", name="Copy 3 keys")).to_be_visible()
    check_layout(page)
    press(page, "Copy 3 keys", "Close")
    assert store(client) == before | {"b/1": "1", "b/2": "2", "b/x/3": "3"}


def test_a_stop_and_a_conflict_are_reported_exactly(page: Page, console: Console, client: Client) -> None:
    def stop_meanwhile(route: Route) -> None:
        press(page, "Stop")
        route.continue_()

    put_keys(client, "a/", 150)
    visit(page, console)
    preview_rename(page)
    page.route("**/write_batch", stop_meanwhile, times=1)
    press(page, "Rename 150 keys")
    expect(groups(page)).to_have_text(["Done: 64 keysa/0000 … a/0063", "Not done: 86 keysa/0064 … a/0149"])
    assert client.count(prefix("b/")) == 64
    client.delete("a/0140")
    press(page, "Continue")
    expect(page.locator("dialog")).to_contain_text("Renamed 149 of 150 keys")
    expect(page.locator("dialog td:first-child")).to_have_text(["a/0140 → b/0140"])
    assert list(store(client)) == [f"b/{number:04}" for number in range(150) if number != 140]


def test_a_lost_answer_is_unknown_until_the_next_one(page: Page, console: Console, client: Client) -> None:
    def lose_answer(route: Route) -> None:
        route.fetch()
        route.abort()

    put_keys(client, "a/", 150)
    visit(page, console)
    preview_rename(page)
    page.route("**/write_batch", lose_answer)
    press(page, "Rename 150 keys")
    expect(groups(page)).to_contain_text(["Unknown: 64 keys", "Not done: 86 keys"])
    assert (client.count(prefix("a/")), client.count(prefix("b/"))) == (86, 64)
    page.unroute("**/write_batch")
    press(page, "Continue")
    expect(page.locator("dialog")).to_contain_text("Renamed 150 keys")


def test_the_report_stays_when_the_login_ends(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        put_keys(client, "a/", 150)
    enable_root(kvorum.endpoint)
    with Console("--endpoints", kvorum.endpoint) as console:
        page.goto(console.address_of("keys"))
        log_in(page, "root", "secret")
        preview_rename(page)
        page.evaluate("sessionStorage.clear()")
        press(page, "Rename 150 keys")
        expect(groups(page)).to_contain_text(["Not done: 150 keys"])
        press(page, "Close")
        expect(page.get_by_label("Password")).to_be_visible()


def test_an_export_of_the_past_restores_all_bytes(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "many/", 4200)
    with client.lease(600) as lease:
        client.put(bytes(range(256)), bytes(range(256)) * 4000, lease=lease)
        for number in range(4):  # so that the file has several pieces
            client.put(f"large/{number}", "ü" * 500_000)
        before = client.range(EVERYTHING)
    client.delete(EVERYTHING)
    visit(page, console)
    go_to(page, before.revision)
    press(page, "Select")
    box(page, "All keys").check()
    expect(page.locator(".selection button")).to_have_text(["Export", "Restore…"])
    with page.expect_download() as download:
        press(page, "Export")
    expect(page.get_by_role("alert")).to_contain_text(f"4,205 keys as of revision {before.revision}")
    press(page, "Close", "Back to now", "Import…")
    page.get_by_label("File from").set_input_files(download.value.path())
    press(page, "Preview")
    expect(page.locator("dialog")).to_contain_text("would lose its lease")
    page.get_by_label("Keys that had a lease").select_option("permanent")
    press(page, "Preview", "Import 4,205 keys", "Close")
    assert [(kv.key, kv.value) for kv in client.range(EVERYTHING)] == [(kv.key, kv.value) for kv in before]


def test_a_wrong_file_is_explained_and_read_again(page: Page, console: Console, tmp_path: Path) -> None:
    visit(page, console)
    press(page, "Import…")
    reasons = {
        SCRIPT: "valid JSON",
        '{"key": "name", "value": "blue"}': "does not say whether it is text or Base64",
        '{"text": {"port": 8080}}': "not a string in quotes",
        '{"text": {"a": "1"}}' + " " * 5_000_000 + '{"text": {"a": "2"}}': "repeats the key a",
        '{"header": {"revision": 1}}': "There is nothing to write",
        '{"text": {"name": "blue"}}': "nameno keyblue",
    }
    for content, reason in reasons.items():
        (file := tmp_path / "keys.json").write_text(content)
        page.get_by_label("File from").set_input_files(file)
        press(page, "Preview")
        expect(page.locator("dialog")).to_contain_text(reason)


def test_a_read_only_console_only_exports(page: Page, member: Member) -> None:
    with Console("--endpoints", member.endpoint, "--read-only") as console:
        visit(page, console)
        press(page, "Select")
        expect(page.locator(".tools button, .selection button")).to_have_text(["Select", "As of…", "Export"])
