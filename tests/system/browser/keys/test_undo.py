"""Large mistakes are undone, and a large change outlasts its leader."""

import json
from pathlib import Path

import pytest
from playwright.sync_api import Page, Route

from kvorum.client import EVERYTHING, Client, Put, prefix
from tests.console.keys.test_bulk import store
from tests.console.stores import put_keys
from tests.support import process
from tests.support.clients.console import Console
from tests.support.cluster import forming
from tests.system.browser.keys.test_bulk import box, groups, preview_rename
from tests.system.browser.keys.test_past import go_to
from tests.system.browser.steps import check_layouts, expect, open_page, press, visit


def test_one_action_restores_a_large_deletion(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "a/", 20)
    keys = sorted(put_keys(client, "b/", 12_000))
    client.delete(prefix("a/"))
    before = store(client)
    visit(page, console)
    press(page, "Select")
    box(page, "b/").check()
    press(page, "Delete…", "Next")
    expect(page.locator("dialog tbody tr").first).to_have_text(f"{keys[50]}vno keyDeleteCompare")
    expect(page.locator("dialog")).to_contain_text("This is one transaction")
    press(page, "Delete 12,000 keys", "Close")
    open_page(page, "Deleted keys")
    page.get_by_role("button", name="Restore the whole deletion…").first.click()
    expect(page.locator("dialog")).to_contain_text("Keys 1\u201350 of 12,000")
    check_layouts(page)
    press(page, "Restore 12,000 keys", "Close")
    assert store(client) == before
    expect(page.get_by_text("Exists again")).to_have_count(50)  # the list was read again
    client.compact(client.put("c", "").revision)
    page.get_by_role("button", name="Restore the whole deletion…").first.click()
    expect(page.locator("dialog")).to_contain_text("A compaction has removed")


def test_a_deletion_among_busy_keys_is_restored_without_those_of_others(page, console, client) -> None:
    def delete_others(route: Route) -> None:
        client.delete(prefix("revoked/"))
        route.continue_()

    keys = put_keys(client, "a/", 1000)
    put_keys(client, "revoked/", 20)
    visit(page, console)
    press(page, "Select")
    box(page, "a/").check()
    press(page, "Delete…")
    expect(page.locator("dialog")).to_contain_text("unless a client first writes")
    for key in keys[503:700]:
        client.put(key, "heartbeat")
    page.route("**/write_batch", delete_others)
    press(page, "Delete 1,000 keys")
    expect(page.locator("dialog")).to_contain_text("took several transactions")
    press(page, "Close")
    page.reload()
    open_page(page, "Deleted keys")
    page.get_by_role("button", name="Restore the whole deletion…").first.click()
    press(page, "Restore 803 keys", "Close")
    assert list(store(client)) == keys


def test_a_split_deletion_is_restored_whole_after_a_lost_response(page, console, client) -> None:
    def lose_answer(route: Route) -> None:
        route.fetch()
        route.abort()

    keys = put_keys(client, "e/", 300) + put_keys(client, "g/", 300)
    put_keys(client, "f/", 20)
    visit(page, console)
    press(page, "Select")
    box(page, "e/").check()
    box(page, "g/").check()
    press(page, "Delete…")
    expect(page.locator("dialog")).to_contain_text("unless a client first writes")
    client.delete(prefix("f/"))
    client.put("e/new", "")
    page.route("**/write_batch", lose_answer, times=1)
    press(page, "Delete 600 keys", "Close")
    open_page(page, "Deleted keys")
    page.get_by_role("button", name="Restore the whole deletion…").first.click()
    press(page, "Restore 600 keys", "Close")
    assert set(store(client)) == {*keys, "e/new"}


def test_an_import_is_undone_at_once_or_later(
    page: Page, console: Console, client: Client, tmp_path: Path
) -> None:
    before = {"long": "same\n" * 50 + "old", "same": "1"}
    client.txn(then=[Put(*item) for item in before.items()])
    (file := tmp_path / "keys.json").write_text(
        json.dumps({"text": before | {"long": "same\n" * 50 + "new", "new": ""}})
    )
    visit(page, console)
    press(page, "Import…")
    page.get_by_label("File from").set_input_files(file)
    box(page, "Overwrite keys that exist").check()
    press(page, "Preview")
    expect(page.get_by_role("row", name="long")).to_contain_text("…me same old…me same new")
    page.get_by_role("row", name="long").get_by_role("button", name="Compare").click()
    expect(page.locator("dialog :is(del, ins)")).to_have_text(["old", "new"])
    check_layouts(page)
    page.get_by_label("List").select_option("restore")
    expect(page.locator("dialog tbody tr")).to_have_text(["newno keyemptyCreateCompare"])
    press(page, "Import 2 keys", "Undo…")
    revision = client.put("other", "").revision
    press(page, "Revert 2 keys")
    expect(page.get_by_text("Reverted 2 keys")).to_be_visible()
    assert store(client) == before | {"other": ""}
    expect(page.get_by_text("Imported 2 keys")).to_have_count(0)
    page.reload()
    go_to(page, revision - 2)
    press(page, "Select")
    box(page, "All keys").check()
    press(page, "Restore…", "Restore 1 key", "Close")
    assert store(client) == before


@pytest.mark.parametrize("is_later", [False, True])
def test_an_undo_spares_what_has_changed_since(is_later: bool, page, console, client) -> None:
    def write_among_them(route: Route) -> None:
        client.put("b/0001-other", "other")
        route.fetch()
        route.abort()  # the next attempt finds the keys

    put_keys(client, "a/", 150)
    before = store(client) | {"b/0001-other": "other"}
    visit(page, console)
    preview_rename(page)
    expect(groups(page)).to_contain_text(["To create150 keys", "Originals to delete150 keys"])
    page.route("**/write_batch", write_among_them, times=1)
    press(page, "Rename 150 keys")
    address = page.get_by_role("link", name="this link").evaluate("(link) => link.href")
    changed = {"a/0005": "again", "b/0007": "new", "b/0149": "v"}
    client.txn(then=[Put(*item) for item in changed.items()])
    paired = {f"{side}/{key[2:]}" for key in changed for side in "ab"}
    if is_later:
        page.goto("about:blank")
        page.goto(address)
    else:
        press(page, "Undo…")
    page.get_by_label("List").select_option("changed_since")
    expect(listed := page.locator("dialog td:first-child")).to_have_count(len(paired))
    assert set(listed.all_inner_texts()) == paired
    if is_later:
        box(page, "Also revert keys that have changed since, and lose those changes").check()
        press(page, "Preview")
    press(page, f"Revert {300 if is_later else 294} keys")
    expect(page.locator("dialog h3")).to_have_text([f"Reverted {300 if is_later else 294} keys"])
    kept = {key: value for key, value in before.items() if key not in paired} | {"b/0005": "v"}
    assert store(client) == (before if is_later else kept | changed)


def test_a_part_of_a_deletion_is_not_called_the_whole(page: Page, console: Console, client: Client) -> None:
    put_keys(client, "a/", 25)
    client.compact(client.put("start", "").revision)
    first, _, last = (client.delete(prefix(f"a/00{tens}")).revision for tens in range(3))
    visit(page, console)
    open_page(page, "Deleted keys")
    press(page, "Restore these 5 keys…")
    expect(page.locator("dialog")).to_contain_text(f"{first} to {last} have deleted 20 more keys")
    page.get_by_label("From revision").fill(str(first))
    press(page, "Preview", "Restore 25 keys")
    expect(page.get_by_text("Exists again")).to_have_count(25)
    press(page, "Undo…", "Revert 25 keys")
    expect(page.locator("dialog h3")).to_have_text(["Reverted 25 keys"])
    press(page, "Close")
    expect(page.get_by_role("button", name="Restore", exact=True)).to_have_count(25)
    expect(page.get_by_text("Exists again")).to_have_count(0)


def test_a_rename_outlasts_the_leader(page: Page, tmp_path: Path) -> None:
    sent = []

    def kill_leader(route: Route) -> None:
        sent.append(route)
        route.continue_()
        if len(sent) == 5:
            leader.kill()

    with forming(tmp_path, [process.kvorum()] * 3) as cluster:
        endpoints = ",".join(member.endpoint for member in cluster.members)
        with Client(endpoints) as client, Console("--endpoints", endpoints) as console:
            keys, leader = put_keys(client, "a/", 1280), cluster.wait_leader()
            visit(page, console)
            press(page, "Select")
            box(page, "a/").check()
            press(page, "Rename…")
            page.get_by_label("New prefix").fill("b/")
            press(page, "Preview")
            expect(page.locator("dialog")).to_contain_text("This takes 20 transactions")
            client.put("a/1000", "changed")
            page.route("**/write_batch", kill_leader)
            press(page, "Rename 1,280 keys")
            expect(page.locator("dialog")).to_contain_text("Renamed 1,279 of 1,280 keys")
            expect(page.locator("dialog td:first-child")).to_have_text(["a/1000 → b/1000"])
            found = {kv.name: kv.version for kv in client.range(EVERYTHING)}
    assert found == {f"b{key[1:]}": 1 for key in keys if key != "a/1000"} | {"a/1000": 2}
