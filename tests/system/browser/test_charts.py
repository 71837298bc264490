"""The page of charts."""

import re
from pathlib import Path

from playwright.sync_api import Locator, Page

from kvorum.client import Client
from tests.client.root import enable_root
from tests.conftest import StartMember
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import forming
from tests.system.browser.steps import (
    check_layout,
    expect,
    log_in,
    open_page,
    press,
    use_dark_phone,
    visit,
)


def chart(page: Page, title: str) -> Locator:
    return page.locator("time-chart").filter(has=page.get_by_role("heading", name=title, exact=True))


def test_a_user_reads_values_with_the_mouse_and_the_keyboard(page: Page, start_member: StartMember) -> None:
    name = "<script>alert(1)</script>"
    guarded = start_member(process.kvorum(), name=name, flags=["--bcrypt-cost=4"])
    with Client(guarded.endpoint) as client:
        client.users.add("ada", "secret")
    enable_root(guarded.endpoint)
    page.goto(f"{console_of(guarded).address}#/charts")
    log_in(page, "ada", "secret")
    size, when = chart(page, "Database size"), chart(page, "Reads").locator(".when")
    expect(size.locator(".reading")).to_have_text(re.compile(re.escape(name) + r"[\d.]+ [kM]B"))
    expect(page.get_by_text("Needs Kvorum")).to_have_count(0)
    press(page, "1 hour", "99th percentile")
    expect(page).to_have_url(re.compile("span=60&statistic=p99"))
    size.get_by_role("slider").press("Home")
    expect(size.get_by_role("slider")).to_have_attribute(
        "aria-valuetext", re.compile(r"\d\d:\d\d:\d\d UTC, .*\u2013")
    )
    size.get_by_role("slider").press("End")
    expect(when).to_have_text("now")
    size.get_by_role("slider").hover()
    expect(when).to_have_text(re.compile(r"\d\d:\d\d:\d\d UTC"))
    check_layout(page)
    use_dark_phone(page)
    check_layout(page)


def test_each_member_has_a_line_which_a_restart_interrupts(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum(), process.kvorum(), process.etcd()]) as cluster:
        first, second, etcd = cluster.members
        with Console("--endpoints", first.endpoint, "--read-only") as console:
            visit(page, console)
            open_page(page, "Charts")
            size = chart(page, "Database size")
            expect(size.locator(".reading")).to_have_text([re.compile("[kM]B")] * 3)
            expect(page.get_by_text(f"The past hour is not recorded by {etcd.name}.")).to_contain_text(
                "Needs Kvorum"
            )
            second.kill()
            problem = page.get_by_text(f"{second.name} sends no metrics")
            expect(problem).to_be_visible()
            second.start()
            expect(size.locator(".line.colour-1")).to_have_attribute("d", re.compile("M.+M"))
            expect(problem).to_have_count(0)
            page.get_by_role("checkbox", name=etcd.name).uncheck()
            expect(size.locator(".line")).to_have_count(2)
            check_layout(page)
