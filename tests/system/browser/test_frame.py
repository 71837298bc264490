"""Access, logins, members, failures, and the accessibility of all pages."""

import signal
from pathlib import Path
from typing import Literal

import pytest
from playwright.sync_api import Page

from kvorum.client import Client, prefix
from tests.client.root import enable_root
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import forming
from tests.support.process import Member
from tests.system.browser.steps import (
    check_layout,
    editor,
    expect,
    log_in,
    open_page,
    press,
    row,
    rows,
    value,
    visit,
)


def test_a_browser_needs_the_printed_address(page: Page, console: Console, client: Client) -> None:
    client.put("colour", "green")
    page.goto(f"http://{console.authority}")
    expect(page.get_by_text("Open the address that kvorum console has printed")).to_be_visible()
    page.goto(console.address)
    expect(page.get_by_role("heading", name="No problem found")).to_be_visible()
    open_page(page, "Keys")
    expect(rows(page)).to_have_text(["colour"])


def test_a_user_logs_in_and_finds_the_permitted_keys(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        client.put("app/colour", "green")
        client.roles.add("reader")
        client.roles.grant("reader", prefix("app/"), "read")
        client.users.add("ada", "lovelace")
        client.users.grant("ada", "reader")
    enable_root(kvorum.endpoint)
    with Console("--endpoints", kvorum.endpoint) as console:
        page.goto(console.address_of("keys"))
        log_in(page, "ada", "wrong")
        expect(page.get_by_role("alert")).to_contain_text("authentication failed")
        log_in(page, "ada", "lovelace")
        page.get_by_role("link", name="app/…").click()
        row(page, "colour").click()
        expect(value(page)).to_have_text("green")
        expect(page.get_by_role("button", name="Delete")).to_have_count(0)
        press(page, "Log out ada")
        log_in(page, "root", "secret")
        expect(value(page)).to_have_text("green")


def test_a_read_only_console_offers_no_changes(page: Page, member: Member, client: Client) -> None:
    client.put("colour", "green")
    client.put("colour", "blue")
    with Console("--endpoints", member.endpoint, "--read-only") as console:
        visit(page, console, "colour")
        page.get_by_role("button", name="Version 1").click()
        expect(page.locator(".diff")).to_be_visible()
        for label in ("New key", "Edit", "Delete", "Restore"):
            expect(page.get_by_text(label, exact=True)).to_have_count(0)


def test_the_page_recovers_after_a_restart_of_the_member(page: Page, kvorum: Member) -> None:
    with Console("--endpoints", kvorum.endpoint, "--command-timeout=2s") as console:
        visit(page, console)
        kvorum.kill()
        expect(page.get_by_role("status")).to_contain_text("Not live: no member responds")
        with Client(kvorum.start().endpoint) as client:
            client.put("back", "")
        expect(rows(page)).to_have_text(["back"])
        expect(page.get_by_role("status")).to_have_text("Live")
        console.stop(signal.SIGTERM)
        row(page, "back").click()
        expect(page.locator("key-view").get_by_role("alert")).to_contain_text("The console does not respond")


def test_the_members_show_a_new_leader(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum(), process.etcd(), process.kvorum()]) as cluster:
        leader = cluster.wait_leader()
        with Console("--endpoints", cluster.followers()[0].endpoint) as console:
            visit(page, console)
            page.get_by_role("link", name="Members").click()
            expect(page.get_by_role("heading", level=2)).to_have_text(f"The leader is {leader.name}")
            leader.kill()
            expect(page.get_by_role("heading", level=2)).to_have_text(
                f"The leader is {cluster.wait_leader().name}"
            )
            expect(page.get_by_text("2 of 3 members respond")).to_be_visible()
            expect(page.get_by_role("listitem").filter(has_text="Unreachable")).to_contain_text(
                "connection refused"
            )


@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 800), ("light", 360)])
def test_all_pages_are_accessible_and_fit(
    scheme: Literal["light", "dark"], width: int, page: Page, console: Console, client: Client
) -> None:
    for size in (1, 2):
        client.put("app/" + "long" * 50, f'{{"size": {size}, "name": "{"long" * 50}"}}')
    page.emulate_media(color_scheme=scheme)
    page.set_viewport_size({"width": width, "height": 700})
    visit(page, console)
    expect(rows(page)).to_have_count(2)
    check_layout(page)
    rows(page).last.click()
    page.get_by_role("button", name="Version 1").click()
    expect(page.locator(".diff")).to_be_visible()
    check_layout(page)
    press(page, "Edit")
    editor(page).fill("other")
    check_layout(page)
    press(page, "Review and save")
    check_layout(page)
    press(page, "Cancel", "Cancel", "Discard")
    page.get_by_role("link", name="Members").click()
    expect(page.get_by_text("The cluster has one member")).to_be_visible()
    check_layout(page)


def test_a_wrong_access_key_does_not_replace_the_right_one(
    page: Page, console: Console, client: Client
) -> None:
    """Any web page can send the browser to such an address."""
    client.put("colour", "green")
    visit(page, console)
    other = page.context.new_page()
    other.goto(f"http://{console.authority}/console/#access=wrong/keys")
    expect(rows(other)).to_have_text(["colour"])


def test_the_next_user_does_not_see_an_edit_of_the_former_one(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        client.put("secret", "42")
        client.users.add("ada", "lovelace")
    enable_root(kvorum.endpoint)
    with Console("--endpoints", kvorum.endpoint) as console:
        page.goto(console.address_of("keys"))
        log_in(page, "root", "secret")
        row(page, "secret").click()
        press(page, "Edit", "Review and save")
        console.call("logout", login=page.evaluate("sessionStorage.getItem('kvorum-login')"))
        expect(page.get_by_label("Password")).to_be_visible()
        expect(page.locator("dialog")).to_have_count(0)
        log_in(page, "ada", "lovelace")
        expect(page.locator("key-view")).to_contain_text("permission denied")
        expect(editor(page)).to_have_count(0)


def test_the_address_of_a_member_leads_to_its_console(page: Page, kvorum: Member) -> None:
    page.goto(kvorum.url)
    expect(page).to_have_url(console_of(kvorum).address)
    open_page(page, "Keys")
    expect(page.locator("keys-page").get_by_role("status")).to_have_text("Live")
    with Client(kvorum.restart().endpoint) as client:
        client.put("colour", "green")
    expect(rows(page)).to_have_text(["colour"])


def test_calls_to_a_member_leave_the_authorization_to_a_proxy(page: Page, member: Member) -> None:
    with page.expect_request("**/api/about") as sent:
        page.goto(member.url)
    assert "authorization" not in sent.value.headers


def test_the_theme_stays_when_the_cluster_changes(
    page: Page, member: Member, client: Client, etcd: Member, tmp_path: Path
) -> None:
    client.put("colour", "green")
    path = tmp_path / "clusters.toml"
    path.write_text(f'[empty]\nendpoints = "{etcd.endpoint}"\n["<b>a & b"]\nendpoints = "{member.endpoint}"')
    with Console(f"--clusters={path}") as console:
        visit(page, console)
        expect(page.get_by_text("No keys", exact=True)).to_be_visible()
        page.get_by_label("Theme").select_option("Dark")
        page.get_by_label("Cluster").select_option("<b>a & b")
        expect(rows(page)).to_have_text(["colour"])
        expect(page.locator("html")).to_have_css("color-scheme", "dark")
        check_layout(page)


def test_a_link_with_an_access_key_does_not_hide_its_cluster(
    page: Page, member: Member, tmp_path: Path
) -> None:
    path = tmp_path / "clusters.toml"
    path.write_text("".join(f'[{name}]\nendpoints = "{member.endpoint}"\n' for name in ("test", "shop")))
    with Console(f"--clusters={path}") as console:
        page.goto(console.address_of("keys").replace("#", "?cluster=shop#"))
        expect(page).to_have_title("Keys · shop · Kvorum")
        assert page.url.endswith("?cluster=shop#/keys")
        page.get_by_label("Cluster").select_option("test")
        expect(page).to_have_title("Keys · test · Kvorum")
