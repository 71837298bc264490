"""The pages of members, leases, locks and users."""

import hashlib
import re
import subprocess
from pathlib import Path
from typing import Final

import pytest
from playwright.sync_api import Locator, Page

from kvorum.client import Client, CompactedError, Permission, prefix
from kvorum.console import limits
from tests.conftest import StartMember
from tests.console.operating import CHEAP_PASSWORDS, enable_reader, grant, raise_alarm
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member
from tests.system.browser.steps import (
    check_layout,
    check_layouts,
    expect,
    log_in,
    open_page,
    press,
    visit,
)

SCRIPT: Final = "<script>alert('$(exit)')</script>"


def card(page: Page, name: str) -> Locator:
    return page.get_by_role("listitem").filter(has=page.get_by_role("heading", name=name, exact=True))


def confirm(page: Page, action: str, sentence: str = "") -> None:
    """Agree to a dialog that has this sentence, and wait until the page has loaded again."""
    expect(page.locator("dialog")).to_contain_text(sentence or action)
    press(page, action)
    expect(page.locator("dialog, [aria-busy=true]")).to_have_count(0)


def test_a_third_member_starts_with_the_shown_flags(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 2, LOOSE) as cluster:
        new = cluster.make(process.kvorum())
        visit(page, console_of(cluster.members[0]))
        open_page(page, "Members")
        expect(page.get_by_text("The quorum is 2 of 2 voters. The next failure")).to_be_visible()
        press(page, "Add a learner")
        page.get_by_label("Peer URLs").fill(new.peer_url)
        confirm(page, "Add", "The quorum does not change")
        page.get_by_label("Name").fill(SCRIPT)
        check_layouts(page)
        echo = f"printf '%s\\n' {page.locator('pre').inner_text()}"
        new.flags += tuple(subprocess.check_output(["bash", "-c", echo], text=True).splitlines())
        cluster.wait_level()
        cluster.members.append(new)
        new.start()
        third = card(page, SCRIPT)
        expect(third.locator(".badge")).to_have_text(["Learner", "Healthy"])
        cluster.wait_level()
        press(page, "Promote")
        confirm(page, "Promote", "The quorum will be 2 of 3 voters")
        cluster.wait_level()
        third.get_by_role("button", name="Make leader").click()
        confirm(page, "Make leader")
        expect(page.get_by_role("heading", level=2)).to_have_text(f"The leader is {SCRIPT}")
        card(page, "m1").get_by_role("button", name="Remove").click()
        confirm(page, "Cancel", "The console will lose the cluster")
        card(page, "m2").get_by_role("button", name="Remove").click()
        confirm(page, "Remove", "The quorum will be 2 of 2 voters")
        expect(page.get_by_role("heading", level=3)).to_have_text([SCRIPT, "m1"])


def test_an_operator_frees_space_and_disarms_the_alarm(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        for value in "abc":
            client.put("key", value)
        raise_alarm(client, client.maintenance.status().member_id)
        visit(page, console_of(kvorum))
        open_page(page, "Members")
        expect(page.get_by_role("alert")).to_contain_text("Alarm NOSPACE of default")
        expect(card(page, "default").locator(".badge")).to_have_text(["Leader", "Unhealthy"])
        press(page, "Compact")
        page.get_by_label("Oldest revision").fill("3")
        confirm(page, "Compact", "cannot be undone")
        assert client.get("key", revision=3)
        with pytest.raises(CompactedError):
            client.get("key", revision=2)
        press(page, "Defragment")
        confirm(page, "Defragment")
        expect(page.get_by_text("default is defragmented")).to_be_visible()
        check_layouts(page)
        press(page, "Disarm")
        confirm(page, "Disarm")
        expect(page.get_by_role("alert")).to_have_count(0)
        client.put("key", "accepted")


def test_a_snapshot_is_cancelled_and_then_downloaded(page: Page, console: Console, client: Client) -> None:
    client.put("large", b"marker" * 200_000)
    visit(page, console)
    open_page(page, "Members")
    network = page.context.new_cdp_session(page)
    network.send("Network.enable")
    conditions = {"offline": False, "latency": 0, "uploadThroughput": -1}
    press(page, "Snapshot")
    network.send("Network.emulateNetworkConditions", conditions | {"downloadThroughput": 20_000})
    press(page, "Download")
    expect(page.locator("dialog")).to_contain_text("received")
    with page.expect_event("requestfailed", lambda request: request.url.endswith("/snapshot")):
        press(page, "Cancel")
    network.send("Network.emulateNetworkConditions", conditions | {"downloadThroughput": -1})
    with page.expect_download() as download:
        press(page, "Snapshot", "Download")
    file = download.value.path().read_bytes()
    assert (b"marker" * 200_000 in file, file[-32:]) == (True, hashlib.sha256(file[:-32]).digest())
    expect(page.get_by_text("has the correct checksum")).to_be_visible()


def test_a_key_leads_to_its_lease_which_is_revoked(page: Page, console: Console, leasing: Client) -> None:
    grant(leasing, -0xAB, SCRIPT, "long" * 1000)
    visit(page, console, SCRIPT)
    page.get_by_role("link", name="-0000000000000ab").click()
    expect(page.get_by_role("timer")).to_contain_text("of 1 h")
    expect(page.get_by_role("timer")).not_to_have_text(page.get_by_role("timer").inner_text())
    expect(page.get_by_role("link", name=SCRIPT)).to_be_visible()
    check_layouts(page)
    press(page, "Revoke")
    expect(page.locator("dialog")).to_contain_text("deletes 2 keys")
    leasing.put("late", "", lease=-0xAB)
    press(page, "Revoke")
    expect(page.get_by_role("alert")).to_contain_text("the preview is out of date")
    expect(page.locator("timed-view")).to_contain_text("3 keys")
    check_layout(page)
    press(page, "Close", "Revoke")
    confirm(page, "Revoke", "deletes 3 keys")
    expect(page.get_by_text("This lease does not exist")).to_be_visible()
    assert not leasing.count(prefix(""))


def test_the_list_of_leases_is_live_and_has_parts(page: Page, console: Console, leasing: Client) -> None:
    visit(page, console)
    open_page(page, "Leases")
    expect(page.get_by_text("There are no leases")).to_be_visible()
    grant(leasing, 1, SCRIPT, "second")
    for lease_id in range(2, limits.LEASES + 2):
        grant(leasing, lease_id)
    press(page, "Next")
    expect(page.locator("td.keys")).to_have_text([f"{SCRIPT} and 1 more"])
    check_layouts(page)
    page.get_by_label("Lease ID").fill("1A")
    press(page, "Find")
    expect(page.get_by_role("heading", level=3)).to_have_text("Lease 000000000000001a")


def test_an_election_gets_a_new_leader(page: Page, console: Console, leasing: Client) -> None:
    visit(page, console)
    open_page(page, "Locks")
    expect(page.get_by_text("No locks or elections found")).to_be_visible()
    election = leasing.election(SCRIPT, ttl=600)
    election.campaign(SCRIPT + "\u202e")
    grant(leasing, 1, f"{SCRIPT}/1", value="second" * 1000)
    with leasing.lock("reports", ttl=600):
        expect(page.locator("td:first-child")).to_have_text(["Leader", "Waiter 1", "Holder"])
        expect(page.locator("td.code").first).to_have_text(SCRIPT + r"\xe2\x80\xae")
        check_layouts(page)
    expect(page.get_by_role("heading", level=3)).to_have_text([SCRIPT])
    page.get_by_role("link", name=SCRIPT).click()
    election.resign()
    expect(page.locator("tbody tr")).to_have_text([re.compile("^Leader.*second")])
    page.get_by_label("Name").fill("reports")
    press(page, "Find")
    expect(page.get_by_text("No client holds this lock")).to_be_visible()


def type_passwords(page: Page, first: str, second: str) -> None:
    page.get_by_label("New password").fill(first)
    page.get_by_label("Repeat the password").fill(second)


def test_root_manages_a_user_and_a_role(page: Page, start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=CHEAP_PASSWORDS)
    enable_reader(member.endpoint)
    console, user, dialog = console_of(member), f"é{SCRIPT}", page.locator("dialog")
    page.goto(console.address_of("keys"))
    log_in(page, "root", "secret")
    open_page(page, "Users")
    expect(page.get_by_text("Authentication is on")).to_be_visible()
    press(page, "Add a user")
    dialog.get_by_label("Name", exact=True).fill(user)
    type_passwords(page, "typo", "first")
    press(page, "Add")
    type_passwords(page, "first", "first")
    confirm(page, "Add")
    console.log_in(user, "first")
    press(page, "Add a role")
    dialog.get_by_label("Name").fill(SCRIPT)
    confirm(page, "Add")
    press(page, f"{user} lacks the role {SCRIPT}")
    confirm(page, "Grant")
    expect(page.get_by_label(f"{user} has the role {SCRIPT}")).to_be_visible()
    press(page, "Grant a permission")
    dialog.get_by_label("Key", exact=True).fill(SCRIPT)
    check_layout(page)
    confirm(page, "Grant")
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Key", exact=True).fill(SCRIPT + "x")
    press(page, "Check")
    expect(page.locator(".verdict")).to_contain_text(
        [f"by the role {SCRIPT}: prefix {SCRIPT}", "May not put"]
    )
    check_layouts(page)
    press(page, f"{SCRIPT}, prefix {SCRIPT}: read")
    dialog.get_by_label("Access").select_option("write")
    confirm(page, "Change")
    expect(page.locator(".verdict")).to_contain_text(["May not read", "May put"])
    page.get_by_label("Filter users").fill("é")
    expect(page.get_by_role("button", name="Password")).to_have_count(1)
    press(page, "Password")
    type_passwords(page, "second", "second")
    confirm(page, "Change")
    with Client(member.endpoint, user=user, password="second") as client:
        assert client.roles.permissions(SCRIPT) == [Permission("write", *prefix(SCRIPT))]
    for label, action in (
        (f"{user} has the role {SCRIPT}", "Revoke"),
        (f"Delete the role {SCRIPT}", "Delete"),
        ("Delete", "Delete"),
    ):
        press(page, label)
        confirm(page, action)
    expect(page.locator(".matrices")).not_to_contain_text(SCRIPT)


def test_a_user_sees_only_what_it_may_read(page: Page, start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=CHEAP_PASSWORDS)
    with Client(member.endpoint) as client:
        grant(client, 1, "app/lock/1", "private/1")
    enable_reader(member.endpoint)
    page.goto(console_of(member).address_of("keys"))
    log_in(page, "ann", "secret")
    open_page(page, "Users")
    expect(page.get_by_role("rowheader")).to_have_text(["ann", "prefix app/"])
    expect(page.get_by_role("main").get_by_role("button")).to_have_text(["Reload", "Check"])
    for name, typed, text in (("Leases", "1", "may not read all keys"), ("Locks", "app/lock", "Holder")):
        open_page(page, name)
        expect(page.get_by_role("alert")).to_contain_text("You can still find")
        page.get_by_role("textbox").fill(typed)
        press(page, "Find")
        expect(page.get_by_text(text)).to_be_visible()
    page.get_by_role("textbox").fill("private")
    press(page, "Find")
    expect(page.get_by_text("may not read the keys below")).to_be_visible()
    open_page(page, "Members")
    expect(card(page, "default")).to_be_visible()
    expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)


def test_a_read_only_console_has_no_buttons_that_write(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client, Console("--endpoints", kvorum.url, "--read-only") as console:
        grant(client, 1)
        client.users.add("ann", None)
        client.roles.add("reader")
        raise_alarm(client, 1)
        visit(page, console)
        for name, text, buttons in (
            ("Members", "Alarm NOSPACE", ["Snapshot"]),
            ("Leases", "no keys", ["Find"]),
            ("Users", "Authentication is off", ["Reload", "Check"]),
        ):
            open_page(page, name)
            expect(page.get_by_text(text)).to_be_visible()
            expect(page.get_by_role("main").get_by_role("button")).to_have_text(buttons)
