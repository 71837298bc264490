"""What the pages say about refused clients, a member that waits, and a cluster without a quorum."""

import re
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import Request, urlopen

from playwright.sync_api import Page

from kvorum.client import Client, PermissionDeniedError
from tests.conftest import StartMember
from tests.console.operating import CHEAP_PASSWORDS, enable_reader
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import Cluster, forming
from tests.support.waiting import wait_until
from tests.system.browser.steps import expect, log_in, open_page, press
from tests.system.browser.test_charts import chart
from tests.system.repair.support import JOIN


def test_denied_puts_are_refused_and_v2_writes_are_writes(page: Page, start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=(*CHEAP_PASSWORDS, "--enable-v2"))
    page.goto(console_of(member).address_of("charts"))
    reading = chart(page, "Writes").locator(".reading")

    def has_writes() -> bool:
        urlopen(Request(f"{member.url}/v2/keys/a", b"value=1", method="PUT")).close()
        return bool(re.search(r"[1-9][\d.]*/s", " ".join(reading.all_inner_texts())))

    wait_until(has_writes, "v2 writes in the chart")
    enable_reader(member.endpoint)
    page.reload()
    log_in(page, "root", "secret")
    open_page(page, "Clients")
    cells = page.locator("tbody tr", has_text="user ann").filter(has_text="Put").locator("td.number")
    with Client(member.endpoint, user="ann", password="secret") as ann:

        def all_are_refused() -> bool:
            with suppress(PermissionDeniedError):
                ann.put("app/a", "1")
            rates = cells.all_inner_texts()
            return bool(rates) and rates[0] == rates[1] != "0"

        wait_until(all_are_refused, "as many refusals as requests")


def test_a_member_that_waits_shows_its_cause_and_remedy(page: Page, tmp_path: Path) -> None:
    with closing(Cluster(tmp_path, JOIN)) as cluster:
        first, second = (cluster.make(process.kvorum()) for _ in range(2))
        cluster.members += [first, second]
        first.initial_cluster = f"m1={first.peer_url},m2={second.peer_url}"
        first.start(wait=False).wait_log('"problem":"join"', 12)
        page.goto(first.url)
        (problem,) = page.request.get(f"{first.url}/self-repair").json()["problems"]
        page.reload()
        expect(page.locator("body")).to_contain_text("waits to join its cluster (problem join): it ")
        expect(page.locator("body")).to_contain_text(problem["advice"])
        expect(page.locator("body")).not_to_contain_text(second.peer_url)
        with Console("--endpoints", first.endpoint) as console:
            page.goto(console.address_of("members"))
            expect(page.locator("members-page")).to_contain_text("waits to join its cluster")
            expect(page.locator("main")).not_to_contain_text("https")


def test_a_snapshot_needs_no_quorum_and_users_returns_with_it(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 2, CHEAP_PASSWORDS) as cluster:
        first, second = cluster.members
        enable_reader(first.endpoint)
        with Console("--endpoints", first.endpoint, "--command-timeout=2s") as console:
            page.goto(console.address_of("members"))
            log_in(page, "root", "secret")
            expect(page.locator("member-card")).to_have_count(2)
            second.kill()
            expect(page.locator(".page-heading")).to_contain_text("No voter reports a leader")
            press(page, "Snapshot")
            expect(page.locator("dialog")).to_contain_text("lacks any later write")
            with page.expect_download():
                press(page, "Download its own copy")
            expect(page.locator(".outcome")).to_contain_text("may lack acknowledged writes")
            open_page(page, "Users")
            expect(page.locator(".matrices .notice.bad")).to_be_visible()
            second.start()
            expect(page.get_by_role("rowheader", name="ann")).to_be_visible()
