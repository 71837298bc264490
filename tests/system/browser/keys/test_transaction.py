"""The builder of transactions."""

from typing import Final

import pytest
from playwright.sync_api import Locator, Page, Route

from kvorum.client import EVERYTHING, Client, prefix
from tests.client.root import enable_root
from tests.support.clients.console import Console, RefusedCallError
from tests.support.process import Member
from tests.system.browser.steps import (
    check_layout,
    expect,
    log_in,
    open_page,
    press,
    use_dark_phone,
    value,
    visit,
)

SCRIPT: Final = "<img src=x onerror=alert(1)>"


def group(page: Page, name: str) -> Locator:
    return page.get_by_role("group", name=name, exact=True)


def fill_row(page: Page, name: str, **controls: str) -> None:
    """Fill a row such as "Then 2". Add it if it is missing."""
    expect(group(page, "If")).to_be_visible()
    if not group(page, name).count():
        group(page, name.partition(" ")[0]).get_by_role("button", name="Add").click()
    for control, text in controls.items():
        found = group(page, name).locator(f"[name={control}]")
        if found.evaluate("(one) => one.tagName") == "SELECT":
            found.select_option(text)
        else:
            found.fill(text)


def build_put(page: Page, key: str) -> None:
    open_page(page, "Transaction")
    group(page, "If 1").get_by_role("button", name="Remove").click()
    fill_row(page, "Then 1", key=key, value="a\\\\b\n")


def test_both_branches_run_and_show_their_results(page: Page, console: Console, client: Client) -> None:
    client.put(SCRIPT, SCRIPT)
    visit(page, console)
    open_page(page, "Transaction")
    with client.lease(600) as lease:
        fill_row(page, "If 1", target="version", key="job\\xff", number="0")
        fill_row(page, "Then 1", action="get", scope="prefix")
        fill_row(
            page, "Then 2", key="job\\xff", form="hex", value="00 f", leasing="id", lease=f"{lease.id:x}"
        )
        fill_row(page, "Else 1", action="delete", scope="prefix", key=SCRIPT)
        press(page, "Review and run")
        expect(group(page, "Then 2").locator("textarea")).to_be_focused()
        fill_row(page, "Then 2", value="00 fe")
        group(page, "Then 2").get_by_role("button", name="Move up").click()
        press(page, "Python")
        expect(value(page)).to_contain_text(f'Put(b"job\\xff", b"\\x00\\xfe", lease={lease.id:#x})')
        press(page, "Review and run")
        expect(page.locator("dialog")).to_contain_text(f'Delete each key with the prefix "{SCRIPT}"')
        check_layout(page)
        press(page, "Run")
        expect(page.locator(".result td.code")).to_have_text([SCRIPT, SCRIPT, "job\\xff", "00 fe"])
        expect(page.locator("dialog")).to_have_count(0)
        check_layout(page)
        use_dark_phone(page)
        check_layout(page)
        open_page(page, "Keys")
        open_page(page, "Transaction")
        press(page, "Review and run", "Run")
        expect(page.locator(".result .badge")).to_have_text(["Else has run", "1 key deleted"])
        assert [(kv.value, kv.lease) for kv in client.range(EVERYTHING)] == [(b"\0\xfe", lease.id)]


def test_a_put_keeps_the_lease_by_default(page: Page, console: Console, client: Client) -> None:
    visit(page, console)
    open_page(page, "Transaction")
    with client.lease(600) as lease:
        for key in ("compared", "other"):
            client.put(key, "old", lease=lease.id)
        fill_row(page, "If 1", key="compared", value="old")
        for number, key in enumerate(("compared", "other", "missing"), 1):
            fill_row(page, f"Then {number}", key=key, value="new")
        press(page, "Review and run", "Run")
        expect(page.locator(".result .badge")).to_have_text(["Then has run", *["written"] * 3])
        stored = [(kv.value, kv.lease) for kv in client.range(EVERYTHING)]
        assert stored == [(b"new", lease.id), (b"new", 0), (b"new", lease.id)]


def test_back_returns_to_the_result(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    page.set_viewport_size({"width": 1280, "height": 400})
    visit(page, console)
    open_page(page, "Transaction")
    fill_row(page, "If 1", key="colour", value="green")
    fill_row(page, "Then 1", action="get", key="colour")
    press(page, "Review and run", "Run")
    page.locator(".result a").click()
    expect(page.locator("key-view .facts")).to_be_visible()
    page.go_back()
    expect(page.locator(".result a")).to_be_in_viewport()


def test_a_run_without_an_answer_cannot_be_repeated(page: Page, console: Console, client: Client) -> None:
    def lose_answer(route: Route) -> None:
        route.fetch()
        route.abort()

    visit(page, console)
    build_put(page, "once")
    page.route("**/api/transaction", lose_answer)
    press(page, "Review and run", "Run")
    expect(page.locator("dialog")).to_contain_text("Check that before you try again")
    expect(page.locator("dialog").get_by_role("button", name="Run")).to_be_disabled()
    assert [(kv.value, kv.version) for kv in client.range("once")] == [(b"a\\\\b\n", 1)]


def test_a_read_only_console_gives_only_the_code(page: Page, member: Member) -> None:
    with Console("--endpoints", member.endpoint, "--read-only") as console:
        visit(page, console)
        build_put(page, "colour")
        press(page, "Go")
        expect(value(page)).to_contain_text(r'clientv3.OpPut("colour", "a\\\\b\n")')
        expect(page.get_by_role("button", name="Review and run")).to_have_count(0)
        with pytest.raises(RefusedCallError, match="403 read_only"):
            console.call("transaction", when=[], then=[], otherwise=[])


def test_a_user_has_only_the_own_permissions(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        client.put("app/colour", "green")
        client.delete("app/colour")
        client.roles.add("app")
        client.roles.grant("app", prefix("app/"), "readwrite")
        client.users.add("ada", "password")
        client.users.grant("ada", "app")
    enable_root(kvorum.endpoint)
    with Console("--endpoints", kvorum.endpoint) as console:
        page.goto(console.address_of("keys"))
        log_in(page, "ada", "password")
        build_put(page, "secret")
        press(page, "Review and run", "Run")
        expect(page.locator("dialog")).to_contain_text("no permission")
        press(page, "Close")
        fill_row(page, "Then 1", key="app/colour")
        fill_row(page, "Then 2", action="get", key="app/colour")
        press(page, "Review and run", "Run")
        page.get_by_role("link", name="app/colour").click()
        press(page, "Look for deleted versions")
        expect(page.locator("key-history li")).to_contain_text(["current", "Deleted", "green"])
