"""Nothing old passes as current: the ages of panels, a lost quorum, and what a page keeps or reveals."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest
from playwright.sync_api import Page

from kvorum.client import Client, Put
from kvorum.proto.v3lock_pb2 import LockRequest, LockResponse
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS, enable_reader, grant
from tests.support import process
from tests.support.clients.console import Console, RefusedCallError, console_of
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.browser.steps import check_layouts, expect, log_in, open_page, press, row, visit
from tests.system.browser.test_modules import results

MINUTES_OLD = re.compile(r"[Uu]pdated \d+ min")


@pytest.mark.parametrize("route", ["overview", "search?text=e", "deleted", "audit", "users", "keys?key=old"])
def test_what_is_read_once_shows_its_age(page: Page, console: Console, client: Client, route: str) -> None:
    revision = client.put("old", "value").revision
    page.clock.install()
    page.goto(console.address_of(route + f"&revision={revision}" * route.startswith("keys")))
    age = page.locator("main data-age:visible")
    expect(age).to_have_text(re.compile(r"Updated \d+ s ago"))
    page.route("**/api/space", lambda call: call.abort())
    page.clock.fast_forward(200_000)
    expect(age.first).to_have_text(MINUTES_OLD)


def test_the_space_follows_a_small_store(page: Page, kvorum: Member) -> None:
    page.clock.install()
    page.goto(kvorum.url)
    expect(page.locator("space-picture")).to_contain_text("The store has no keys")
    with Client(kvorum.endpoint) as client:
        client.put("first/key", "small")  # the database keeps its size
        expect(page.locator("space-picture")).to_contain_text("first/")
        client.put("reports/a", "small")

    def has_reports() -> bool:
        page.clock.fast_forward(5000)
        return "reports/" in page.locator("space-picture").inner_text()

    wait_until(has_reports, "a new measurement")


def test_sizes_and_rows_that_cannot_be_read_again_show_their_age(
    page: Page, console: Console, client: Client
) -> None:
    client.put("colour", "green")
    visit(page, console)
    expect(row(page, "colour")).to_have_attribute("data-size", re.compile(" B"))
    page.route("**/api/sizes", lambda call: call.abort())
    client.put("colour", "dark green")
    expect(page.locator(".ages data-age:visible")).to_have_text(re.compile("Sizes updated"))
    page.unroute("**/api/sizes")
    expect(page.locator(".ages")).to_be_hidden()
    page.route("**/api/list", lambda call: call.abort())
    client.put("size", "9")
    expect(page.locator(".ages data-age:visible")).to_have_text(re.compile("^Updated"))


def test_a_long_list_of_a_lease_shows_its_age(page: Page, console: Console, leasing: Client) -> None:
    grant(leasing, 7, *(f"{number}" + "x" * 10_000 for number in range(30)))
    page.goto(console.address_of("leases"))
    expect(page.locator("timed-view data-age")).to_contain_text("Long lists were updated")


def logs_in(console: Console) -> bool:
    try:
        return bool(console.log_in("ann", "secret"))
    except RefusedCallError as error:
        if "no_quorum" in str(error):
            raise
        return False


@pytest.mark.parametrize("program", [process.kvorum, process.etcd37])
def test_a_lost_quorum_is_on_every_page_but_an_election_is_not(page: Page, tmp_path: Path, program) -> None:
    with forming(tmp_path, [program()] * 3, CHEAP_PASSWORDS) as cluster:
        leader, (survivor, other) = cluster.wait_leader(), cluster.followers()
        enable_reader(survivor.endpoint)
        with Console("--endpoints", survivor.endpoint) as console:
            address = (console_of(survivor) if program is process.kvorum else console).address_of("keys")
            page.goto(address)
            log_in(page, "ann", "secret")
            expect(page.get_by_role("navigation")).to_be_visible()
            stranger = page.context.new_page()
            stranger.goto(address)
            expect(stranger.get_by_label("Password")).to_be_visible()

            leader.kill()
            with ThreadPoolExecutor() as pool:
                login = pool.submit(wait_until, lambda: logs_in(console), "a login after the election")
                while not login.done():
                    assert console.call("quorum") == {"is_lost": False}
                login.result()
            other.kill()
            expect(stranger.locator("#quorum")).to_contain_text("No quorum.")
            log_in(stranger, "ann", "secret")
            expect(stranger.locator("form")).to_contain_text("the password was not checked")
            check_layouts(stranger)
            for link in page.get_by_role("navigation").get_by_role("link").all():
                link.click()
                expect(page.locator("#quorum").get_by_role("alert")).to_be_in_viewport()
            page.reload()
            expect(page.locator("#quorum")).to_contain_text("No quorum.")

            other.start()
            for one in (page, stranger):
                expect(one.locator("#quorum")).to_be_empty()
            log_in(stranger, "ann", "secret")
            expect(stranger.get_by_role("navigation")).to_be_visible()


def test_all_pages_have_one_word_for_a_dead_member_and_clean_advice(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 3) as cluster:
        survivor, others = cluster.wait_leader(), cluster.followers()
        keys = page.context.new_page()
        visit(keys, console_of(survivor))
        page.goto(survivor.url)
        for dead, member in enumerate(others, 1):
            member.kill()
            if dead == 2:
                expect(page.locator("#quorum")).to_contain_text("No quorum.")
            for name, labels in (("Members", ".badge"), ("Raft", ".ring .role"), ("Overview", ".badge")):
                open_page(page, name)
                expect(page.locator(labels).filter(has_text=re.compile("^Unreachable$"))).to_have_count(dead)
            expect(page.locator(".findings p code").first).to_have_text("journalctl -u kvorum")
            assert not re.search("`|unix:|/member", page.locator("body").inner_text())
        expect(keys.get_by_role("status")).to_contain_text(re.compile(r"Not live.*Updated \d+ s ago"))


def test_advice_is_text_without_the_private_socket(page: Page, kvorum: Member) -> None:
    console = console_of(kvorum)
    socket = next(one for one in arguments_of_children(kvorum) if one.endswith("/member"))
    advice = [f"no member responds ({socket}: refused)", f"At unix://{socket}: run `<b>x</b>` or `"]
    function = "(text) => m.h('p', {}, m.prose(text)).innerHTML"
    assert results(page, console, "lib/dom.js", function, advice) == [
        f"no member responds ({console.authority}: refused)",
        f"At {console.authority}: run <code>&lt;b&gt;x&lt;/b&gt;</code> or `",
    ]


def arguments_of_children(member: Member) -> list[str]:
    """Return the arguments of a member's child processes, once its console runs."""
    console_of(member).call("clusters")
    return [word for child in psutil.Process(member.pid).children() for word in child.cmdline()]


def test_a_watch_continues_after_a_link_and_back(page: Page, console: Console, client: Client) -> None:
    page.goto(console.address_of("watch"))
    expect(page.get_by_role("status")).to_have_text("Live")
    keys = page.locator("event-list td.code a")
    client.put("first", "")
    keys.click()
    expect(page.locator("key-view .facts")).to_be_visible()
    client.put("meanwhile", "")
    page.go_back()
    expect(keys).to_have_text(["meanwhile", "first"])

    open_page(page, "Leases")
    client.put("compacted", "")
    client.compact(client.put("compacted", "").revision)
    page.go_back()
    expect(page.locator("tr.note")).to_contain_text("removed by a compaction")
    press(page, "Pause")
    keys.first.click()
    page.go_back()
    expect(page.get_by_role("status")).to_contain_text(re.compile("Paused.*Updated"))
    expect(keys).to_have_text(["meanwhile", "first"])
    press(page, "Watch")
    expect(page.get_by_text("No changes yet")).to_be_visible()


def test_the_tree_reveals_the_open_key(page: Page, console: Console, client: Client) -> None:
    names = [f"jobs/{number:04}/state" for number in range(2000)]
    for at in range(0, len(names), 100):
        client.txn(then=[Put(name, "") for name in names[at : at + 100]])
    current = page.locator('key-tree [aria-current="true"]')
    page.goto(console.address_of("search?text=1500"))
    page.locator("search-hits a").click()
    expect(current).to_be_in_viewport()
    page.reload()
    expect(current).to_be_in_viewport()
    for number in ("1650", "0150", "1999"):
        page.goto(f"http://{console.authority}/console/#/keys?key=jobs/{number}/state")
        expect(current).to_have_attribute("href", re.compile(number))
        expect(current).to_be_in_viewport()
    press(page, "Go to the first rows")
    expect(row(page, "0000/")).to_be_in_viewport()


def test_a_lock_names_the_user_of_its_holder_if_the_audit_log_has_it(page: Page, tmp_path: Path) -> None:
    flags = (*CHEAP_PASSWORDS, f"--audit-log={tmp_path / 'audit.log'}")
    with Member(process.kvorum(), tmp_path / "data", flags=flags) as member:
        with Client(member.endpoint) as client:
            client.users.add("ann", "secret")
        enable_root(member.endpoint)
        with (
            Client(member.endpoint, user="root", password="secret") as root,
            Client(member.endpoint, user="ann", password="secret") as ann,
        ):
            root.users.grant("ann", "root")
            grant(ann, 7, "written/7")
            root.put("written/7", "", lease=7)
            ann.call("v3lockpb.Lock/Lock", LockRequest(name=b"service", lease=7), LockResponse)
            with ann.lock("recipe"):
                page.goto(console_of(member).address_of("locks"))
                log_in(page, "root", "secret")
                expect(page.locator(".holder")).to_have_text(["user ann"] * 3)


def test_a_date_stays_on_one_line(page: Page, console: Console, client: Client) -> None:
    client.put("gone", "")
    client.delete("gone")
    page.goto(console.address_of("deleted"))
    date = page.locator("td time .moment").first
    expect(date).to_be_visible()
    assert date.evaluate(
        """(date) => date.getClientRects().length === 1
          && date.getBoundingClientRect().right <= date.closest("td").getBoundingClientRect().right"""
    )
