"""A write happens once and only after an agreement, and the page never denies one that has happened."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import Page, Route

from kvorum.client import Client, prefix
from tests.client.root import enable_root
from tests.console.stores import put_keys
from tests.console.test_served import console_processes
from tests.support.clients.console import Console, ServedConsole, console_of
from tests.support.clients.lost_response import losing_response
from tests.support.process import Member
from tests.system.browser.keys.test_bulk import groups, preview_rename
from tests.system.browser.keys.test_transaction import build_put
from tests.system.browser.steps import expect, log_in, press, row, visit


@contextmanager
def losing_answer(
    console: ServedConsole, call: str, meanwhile: Callable[[], None] = lambda: None
) -> Iterator[ServedConsole]:
    """Yield a tunnel that resets the connection in place of the first answer to a call.

    The browser then sends the request again by itself, which it does not after ``Route.abort``.
    """
    request = f"POST /console/api/{call} ".encode()
    with losing_response(console.authority, lambda data: request in data, meanwhile) as link:
        yield ServedConsole(console.address.replace(console.authority, link.endpoint.removeprefix("http://")))


def run_without_answer(page: Page, console: ServedConsole, client: Client) -> None:
    visit(page, console)
    build_put(page, "once")
    press(page, "Review and run", "Run")
    outcome = page.locator(".result, dialog .notice")
    expect(outcome).to_be_visible()
    assert [kv.version for kv in client.range("once")] == [1]
    assert "Check that before you try again" in outcome.inner_text()
    expect(page.locator("dialog").get_by_role("button", name="Run")).to_be_disabled()


def test_a_new_process_does_not_run_a_transaction_again(page: Page, kvorum: Member) -> None:
    def kill() -> None:
        console_processes(kvorum.pid)[0].kill()
        kvorum.wait_log("the console has ended")

    with losing_answer(console_of(kvorum), "transaction", kill) as tunnel, Client(kvorum.endpoint) as client:
        run_without_answer(page, tunnel, client)


def test_a_batch_that_is_sent_again_is_no_conflict(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "a/", 150)
    with losing_answer(console, "write_batch") as tunnel:
        visit(page, tunnel)
        preview_rename(page)
        press(page, "Rename 150 keys")
        expect(page.get_by_role("heading", name="Renamed 150 keys")).to_be_visible()
        expect(groups(page)).to_have_count(0)
        assert [kv.version for kv in client.range(prefix("b/"))] == [1] * 150


@pytest.mark.parametrize("kind", ["text/plain", "application/json"])
def test_the_error_of_a_proxy_leaves_the_outcome_open(
    kind: str, page: Page, console: Console, client: Client
) -> None:
    def time_out(route: Route) -> None:
        route.fetch()
        route.fulfill(status=504, content_type=kind, body='{"message": "timeout"}')

    page.route("**/api/transaction", time_out)
    run_without_answer(page, console, client)


def test_the_second_click_of_a_double_click_does_not_agree(
    page: Page, console: Console, client: Client
) -> None:
    client.put("kept", "")
    visit(page, console, "kept")
    press(page, "Delete")
    agree = page.locator("dialog").get_by_role("button", name="Delete")
    click = "(one) => { one.dispatchEvent(new MouseEvent('click', {detail: 2})); return one.disabled; }"
    assert not agree.evaluate(click)
    press(page, "Cancel")
    assert client.get("kept")


def test_a_double_click_does_not_stop_a_rename(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "a/", 150)
    visit(page, console)
    preview_rename(page)
    page.get_by_role("button", name="Rename 150 keys").evaluate(
        """(one) => {
            const bar = one.parentNode;
            for (const detail of [1, 2]) bar.lastChild.dispatchEvent(new MouseEvent('click', {detail}));
        }"""
    )
    press(page, "Close")
    assert client.count(prefix("b/")) == 150


def test_a_held_enter_does_not_close_the_report(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "a/", 150)
    visit(page, console)
    preview_rename(page)
    page.get_by_role("button", name="Rename 150 keys").focus()
    page.keyboard.down("Enter")
    expect(page.get_by_role("button", name="Close")).to_be_focused()
    page.keyboard.down("Enter")  # the key repeats
    assert page.locator("dialog").is_visible()


def test_the_end_of_a_login_does_not_hide_an_open_outcome(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        client.put("colour", "green")
    enable_root(kvorum.endpoint)
    page.goto(f"{kvorum.url}/console/#/keys")
    log_in(page, "root", "secret")
    row(page, "colour").click()
    page.route("**/api/delete", lambda route: route.abort())
    press(page, "Delete", "Delete")
    notice = page.get_by_text("the change may have happened")
    expect(notice).to_be_visible()
    console_processes(kvorum.pid)[0].kill()
    expect(page.get_by_label("Password")).to_be_visible()
    assert notice.is_visible()
    press(page, "Close")
    log_in(page, "root", "secret")
    expect(row(page, "colour")).to_be_visible()
