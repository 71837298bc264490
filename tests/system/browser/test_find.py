"""The pages Search, Deleted keys and Watch."""

import shutil
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import Locator, Page

from kvorum.client import Client, prefix
from tests.console.operating import enable_reader
from tests.console.stores import put_keys
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.browser.steps import (
    check_layout,
    expect,
    log_in,
    open_page,
    press,
    use_dark_phone,
    value,
)

SCRIPT = "<img src=x onerror=alert(1)>"


@pytest.fixture(autouse=True)
def _without_history(client: Client) -> None:
    client.compact(client.put("start", "").revision)


def go(page: Page, console: Console, route: str) -> None:
    page.goto(console.address_of("keys"))
    expect(page.locator("keys-page")).to_be_visible()
    page.goto(f"http://{console.authority}/console/#/{route}")
    expect(page.locator("form.query")).to_be_visible()


def keys(page: Page) -> Locator:
    return page.locator("tbody .code a")


def test_a_search_marks_its_hits_and_links_to_them(page: Page, console: Console, client: Client) -> None:
    client.put("a/dark Grün", "1")
    client.put("b", "€" * 100 + " grün\u202e")
    go(page, console, "search")
    page.keyboard.type("grün\n")
    expect(page.locator("mark")).to_have_text(["Grün", "grün"])
    expect(page.locator("td")).to_have_text(["a/dark Grün", "1", "b", f"…{'€' * 11} grün<U+202E>"])
    page.get_by_label("Match case").check()
    press(page, "Search")
    expect(keys(page)).to_have_text(["b"])
    page.get_by_label("Look in").select_option("keys")
    press(page, "Search")
    expect(page.get_by_text("No hits")).to_be_visible()
    page.go_back()
    keys(page).click()
    expect(value(page)).to_contain_text("grün")


def test_a_search_finds_values_as_they_are_shown(page: Page, console: Console, client: Client) -> None:
    stored = {
        '"größe": 3, "on": true': '{"Größe":3,"on":true}',
        "two lines": "two\n  lines",
        r"\\host\x64": r"\\host\x64",
        "a<U+200B>b": "a\u200bb",
    }
    for number, one in enumerate(stored.values()):
        client.put(str(number), one)
    go(page, console, "search")
    for number, shown in enumerate(stored):
        page.get_by_label("Text").fill(shown)
        press(page, "Search")
        expect(keys(page)).to_have_text([str(number)])
        expect(page.get_by_label("Text")).to_have_value(shown)


@pytest.mark.parametrize("route", ["search?text=k&prefix=k", "watch?prefix=k&from={}"])
def test_back_keeps_the_place(page: Page, console: Console, client: Client, route: str) -> None:
    first = client.put("start", "").revision
    names = put_keys(client, "k", 250)
    go(page, console, route.format(first))
    if route.startswith("search"):
        expect(page.get_by_role("status")).to_contain_text("200 hits")
        press(page, "Continue")
    expect(keys(page)).to_have_count(250)
    chosen = page.get_by_role("link", name=names[220 if route.startswith("search") else 20], exact=True)
    chosen.click()
    expect(page.locator("key-view .facts")).to_be_visible()
    page.go_back()
    expect(chosen).to_be_in_viewport()
    expect(keys(page)).to_have_count(250)


def test_a_search_stops_and_continues(page: Page, client: Client, member: Member) -> None:
    names = put_keys(client, "k", 250)
    with Console("--endpoints", member.endpoint, "--command-timeout=5m") as console:
        go(page, console, "search?text=k&prefix=k")
        expect(page.get_by_role("status")).to_contain_text("200 hits in 200 of 250 keys")
        member.pause()
        try:
            press(page, "Continue", "Stop")
        finally:
            member.resume()
        client.compact(client.put("other", "").revision)
        press(page, "Continue")
        expect(keys(page)).to_have_text(names)
        expect(page.get_by_role("status")).to_contain_text("250 hits in 250 keys")
        expect(page.get_by_role("alert")).to_contain_text("The search has continued at a newer one")


def test_a_restore_is_exact_and_replaces_nothing(page: Page, console: Console, client: Client) -> None:
    for key in "cba":
        client.put(key, bytes(range(256)))
        client.delete(key)
    go(page, console, "deleted")
    expect(keys(page)).to_have_text(["a", "b", "c"])
    expect(page.locator("tbody time[datetime]")).to_have_count(3)
    restore = page.locator("tbody button").first
    newest = client.put("b", "new").revision
    for done, labels in enumerate((["Restore"], ["Restore", "Close"]), 1):
        restore.click()
        expect(page.locator("dialog")).to_be_visible()
        press(page, *labels)
        expect(page.get_by_text("Exists again")).to_have_count(done)
    client.compact(newest)
    restore.click()
    expect(page.get_by_role("alert")).to_contain_text("A compaction has removed")
    assert [kv.value for kv in client.range(prefix(""))] == [bytes(range(256)), b"new", b""]
    press(page, "List")
    expect(page.get_by_text("No deleted keys")).to_be_visible()
    expect(page.get_by_role("status")).to_contain_text(f"compacted up to revision {newest}")


def test_a_read_only_console_lists_large_deletions(page: Page, member: Member, client: Client) -> None:
    put_keys(client, "k", 300)
    for hundred in range(3):
        revision = client.delete(prefix(f"k0{hundred}")).revision
    with Console("--endpoints", member.endpoint, "--read-only") as console:
        go(page, console, "deleted")
        press(page, "Continue")
        expect(page.get_by_text("This revision deleted 100 keys")).to_have_count(3)
        expect(keys(page).first).to_have_attribute("href", f"#/keys?key=k0200&revision={revision - 1}")
        expect(page.locator("tbody button")).to_have_count(0)


def test_a_watch_pauses_filters_and_shows_differences(page: Page, console: Console, client: Client) -> None:
    go(page, console, "watch?prefix=a")
    expect(page.get_by_role("status")).to_have_text("Live")
    client.put("a1", "green")
    expect(keys(page)).to_have_text(["a1"])
    press(page, "Pause")
    changed = client.put("a1", "red").revision
    client.put("a2", "blue")
    client.delete("a1")
    press(page, "Resume")
    expect(page.locator("td .badge")).to_have_text(["Deleted", "Created", "Changed", "Created"])
    press(page, str(changed))
    expect(page.locator("dialog :is(del, ins)")).to_have_text(["green", "red"])
    press(page, "Close")
    page.get_by_label("Change", exact=True).select_option("created")
    expect(keys(page)).to_have_text(["a2", "a1"])
    page.get_by_label("Filter").fill("BLUE")
    expect(keys(page)).to_have_text(["a2"])
    press(page, "Clear", "Pause")
    client.compact(lost := client.delete("a2").revision)
    press(page, "Resume")
    expect(page.locator("tbody tr")).to_have_text([f"Skipped revision {lost}: removed by a compaction."])


def test_skipped_events_can_be_replayed(page: Page, console: Console, client: Client) -> None:
    go(page, console, "watch")
    expect(page.get_by_role("status")).to_have_text("Live")
    press(page, "Pause")
    put_keys(client, "k", 1900)
    press(page, "Resume")
    page.get_by_role("link", name="Replay").click()
    paused, last = page.get_by_text("Paused: more events follow"), page.get_by_text("k1899")
    expect(paused).to_be_visible()
    while not last.count():
        page.get_by_text("Resume").click()
        expect(paused.or_(last)).to_be_visible()
    expect(keys(page).first).to_have_text("k1899")
    expect(keys(page)).to_have_count(1000)


def test_a_watch_survives_the_end_of_each_member(page: Page, tmp_path: Path) -> None:
    with (
        forming(tmp_path, [process.kvorum()] * 3) as cluster,
        Console("--endpoints", ",".join(one.endpoint for one in cluster.live)) as console,
    ):
        go(page, console, "watch")
        expect(page.get_by_role("status")).to_have_text("Live")
        for number, one in enumerate(cluster.live):
            one.stop()
            with Client(cluster.wait_leader().endpoint) as client:
                client.put(str(number), "")
            one.start()
        expect(keys(page)).to_have_text(["2", "1", "0"])


def test_a_user_is_led_to_the_permitted_keys(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        for key in ("app/old", "app/new", "secret"):
            client.put(key, "found")
        client.delete("app/old")
    enable_reader(kvorum.endpoint)
    with Console("--endpoints", kvorum.endpoint) as console:
        page.goto(console.address_of("keys"))
        log_in(page, "ann", "secret")
        open_page(page, "Search")
        page.get_by_label("Text").fill("found")
        press(page, "Search")
        expect(keys(page)).to_have_text(["app/new"])
        expect(page.get_by_role("alert")).to_contain_text("only the keys that this user may read")
        for name, found in (("deleted", ["app/old"]), ("watch", ["app/old", "app/new", "app/old"])):
            page.goto(f"http://{console.authority}/console/#/{name}?from=1")
            page.locator(f"{name}-page").get_by_role("link", name="app/", exact=True).click()
            expect(keys(page)).to_have_text(found)


@pytest.mark.parametrize("route", [f"search?text={quote(SCRIPT)}", "deleted", "watch?from=1"])
def test_hostile_keys_are_text_and_fit(page: Page, console: Console, client: Client, route: str) -> None:
    hostile = SCRIPT.encode() + b"\xff" + b"w" * 20_000
    client.put(hostile, SCRIPT * 1000)
    client.delete(hostile)
    client.put(hostile, SCRIPT * 1000)
    go(page, console, route)
    expect(keys(page).first).to_contain_text(SCRIPT + "\\xff")
    expect(page.locator("td.hint").first).to_contain_text(SCRIPT)
    expect(page.locator("main img")).to_have_count(0)
    check_layout(page)
    use_dark_phone(page)
    check_layout(page)


def test_a_replay_follows_a_store_that_has_gone_back(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.endpoint) as console:
        client.put("lost", "")
        go(page, console, "watch?from=1")
        expect(keys(page)).to_have_text(["lost"])
        press(page, "Pause")
        kvorum.kill()
        shutil.rmtree(kvorum.data_dir)
        kvorum.start()
        press(page, "Resume")
        expect(page.locator("tr.note")).to_be_visible()
        with Client(kvorum.endpoint) as later:
            later.put("new", "")
        expect(keys(page)).to_have_text(["new", "lost"])


@pytest.mark.parametrize("name", ["keys", "locks", "raft"])
def test_a_page_is_not_live_while_its_member_hangs(page: Page, kvorum: Member, name: str) -> None:
    """The member relays the stream, so no error arrives."""
    page.clock.install()
    page.goto(f"{console_of(kvorum).address}#/{name}")
    status = page.locator("live-status")
    expect(status).to_have_text("Live")

    def is_stopped() -> bool:
        page.clock.fast_forward(15_000)
        return "Not live" in status.inner_text()

    kvorum.pause()
    try:
        wait_until(is_stopped, "the status")
    finally:
        kvorum.resume()
    expect(status).to_have_text("Live")
