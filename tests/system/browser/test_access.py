"""What users are offered, what a change of access shows first, and how outcomes are reported."""

from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import Page

from kvorum.client import Client, EtcdError, Tls, prefix
from kvorum.proto import rpc_pb2 as pb
from tests.conftest import StartMember
from tests.console.operating import CHEAP_PASSWORDS, enable_reader, grant
from tests.console.stores import put_keys
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console, console_of
from tests.support.cluster import forming
from tests.support.process import Member, Program
from tests.system.browser.keys.test_bulk import preview_rename
from tests.system.browser.steps import check_layouts, expect, log_in, open_page, press
from tests.system.browser.test_operations import confirm, type_passwords

both = pytest.mark.parametrize("program", [process.kvorum, process.etcd37])


@both
def test_root_changes_its_password_and_narrows_a_role(
    program: Callable[[], Program], page: Page, start_member: StartMember
) -> None:
    member, dialog = start_member(program(), flags=CHEAP_PASSWORDS), page.locator("dialog")
    enable_reader(member.endpoint)
    with (
        Console("--endpoints", member.url) as console,
        Client(member.endpoint, user="root", password="new") as root,
    ):
        page.goto(console.address_of("users"))
        log_in(page, "root", "secret")
        page.locator('[name="Password root"]').click()
        type_passwords(page, "new", "new")
        confirm(page, "Change", "You are logged in as this user")
        expect(page.locator(".outcome")).to_have_text("The password of root was changed.")

        root.roles.grant("reader", prefix("app/"), "readwrite")
        press(page, "Grant a permission")
        dialog.get_by_label("Key", exact=True).fill("app/")
        press(page, "Grant")
        expect(dialog.get_by_role("cell")).to_have_text(["read, write", "read"])
        check_layouts(page)
        assert root.roles.permissions("reader")[0].access == "readwrite"
        confirm(page, "Grant", "Press Grant again")
        assert root.roles.permissions("reader")[0].access == "read"

        press(page, "Delete the role reader")
        expect(dialog).to_contain_text("These users lose the role: ann.")
        root.users.grant("root", "reader")
        press(page, "Delete")
        expect(dialog).to_contain_text("the preview is out of date")
        press(page, "Close", "Delete the role reader")
        confirm(page, "Delete", "ann, root.")
        expect(page.locator(".outcome")).to_have_text("The role reader was deleted.")


@both
def test_root_without_a_password_gets_none(
    program: Callable[[], Program], page: Page, start_member: StartMember
) -> None:
    with Console("--endpoints", start_member(program()).url) as console:
        console.call("add_user", user="root")
        page.goto(console.address_of("users"))
        expect(page.locator(".advice")).to_contain_text("auth enable --create-root")
        press(page, "Password")
        type_passwords(page, "new", "new")
        press(page, "Change")
        expect(page.get_by_role("alert")).to_contain_text("added without a password")


@both
def test_a_refused_member_change_says_why(program: Callable[[], Program], page: Page, tmp_path: Path) -> None:
    with (
        forming(tmp_path, [program()] * 3) as cluster,
        Console("--endpoints", (leader := cluster.wait_leader()).url) as console,
    ):
        stopped = next(one for one in cluster.members if one is not leader)
        stopped.kill()
        page.goto(console.address_of("members"))
        running = page.get_by_role("listitem").filter(has_text="Follower").filter(has_not_text=stopped.url)
        running.get_by_role("button", name="Remove").click()
        press(page, "Remove")
        expect(page.locator("dialog .notice.bad")).to_contain_text("The cluster has refused")
        expect(page.locator("dialog .notice.bad")).to_contain_text("could cost the quorum")


@both
def test_a_certificate_has_the_actions_of_its_user(
    program: Callable[[], Program], page: Page, tmp_path: Path
) -> None:
    authority, buttons = Authority(tmp_path), page.get_by_role("main").get_by_role("button")
    pair, own = (authority.issue(name, common_name=name) for name in ("root", "app"))
    flags = [f"--cert-file={pair.cert}", f"--key-file={pair.key}", f"--trusted-ca-file={authority.path}"]
    flags.append("--client-cert-auth")
    with (
        Member(program(), tmp_path / "m.etcd", flags=flags, client_scheme="https") as member,
        Client(member.url, tls=Tls(str(authority.path), str(pair.cert), str(pair.key))) as root,
        Console("--endpoints", member.url, *authority.ctl_flags(pair)) as roots,
        Console("--endpoints", member.url, *authority.ctl_flags(own)) as apps,
    ):
        for name in ("root", "app"):
            root.users.add(name, None)
            root.roles.add(name)
            root.users.grant(name, name)
        root.roles.grant("app", prefix("app/"), "readwrite")
        root.roles.grant("app", prefix("shared/"), "read")
        grant(root, 1, "app/1")
        grant(root, 2, "shared/2")
        grant(root, 4, "app/4", "shared/4")
        root.users.enable_auth()
        page.goto(roots.address_of("members"))
        expect(buttons).to_have_text(["Snapshot", "Compact", "Add a learner", "Defragment"])

        page.goto(apps.address_of("members"))
        expect(page.locator("member-card")).to_be_visible()
        expect(buttons).to_have_count(0)
        open_page(page, "Users")
        expect(page.get_by_role("rowheader")).to_have_text(["app", "prefix app/", "prefix shared/"])
        for key, count in (("app/1", 1), ("shared/2", 0)):
            page.goto(apps.address_of(f"keys?prefix={key[:-1]}&key={key}"))
            expect(page.locator("key-view")).to_contain_text(key)
            expect(page.locator("key-view").get_by_role("button", name="Edit", exact=True)).to_have_count(
                count
            )
            expect(page.get_by_role("link", name="New key")).to_have_count(count)
        page.goto(apps.address_of("leases"))
        expect(page.locator("td.keys")).to_contain_text(["app/4", "shared/2", "app/1"])
        expect(buttons).to_have_text(["Find", "Revoke"])
        expect(page.get_by_role("navigation")).to_contain_text("OverviewData")  # without root's three pages
        press(page, "Revoke")
        confirm(page, "Revoke", "app/1")
        expect(page.get_by_text("0001 was revoked")).to_be_visible()
        expect(buttons).to_have_text(["Find"])
        grant(root, 3, "secret/3")
        page.goto(apps.address_of("leases?lease=3"))
        expect(page.get_by_role("heading", name="Lease 0000000000000003")).to_be_visible()
        expect(buttons).to_have_text(["Find"])


def test_the_alarm_corrupt_is_explained_and_disarmed(page: Page, kvorum: Member) -> None:
    with Client(kvorum.endpoint) as client:
        grant(client, 1, "key")
        own = client.maintenance.status().member_id
        request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=own, alarm=pb.CORRUPT)
        client.call("Maintenance/Alarm", request, pb.AlarmResponse)
        page.goto(console_of(kvorum).address_of("overview"))
        expect(page.get_by_role("main")).to_contain_text("CORRUPT")
        open_page(page, "Members")
        expect(page.locator("members-page > .notice.bad")).to_contain_text("Alarm CORRUPT of default")
        press(page, "Compact", "Compact")
        expect(page.locator("dialog .notice.bad")).to_contain_text("The cluster has refused")
        expect(page.locator("dialog .notice.bad")).to_contain_text("the alarm CORRUPT is active")
        press(page, "Close", "Disarm")
        check_layouts(page)
        with pytest.raises(EtcdError, match="corrupt"):
            client.put("key", "refused")
        confirm(page, "Disarm", "This repairs nothing")
        expect(page.locator(".outcome")).to_have_text("The alarm CORRUPT was disarmed.")
        client.put("key", "accepted")


def test_the_link_to_undo_outlasts_the_login_of_a_new_tab(page: Page, start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=CHEAP_PASSWORDS)
    enable_reader(member.endpoint)
    with (
        Console("--endpoints", member.url) as console,
        Client(member.endpoint, user="root", password="secret") as root,
    ):
        put_keys(root, "a/", 150)
        page.goto(console.address_of("keys"))
        log_in(page, "root", "secret")
        preview_rename(page)
        press(page, "Rename 150 keys")
        with page.context.expect_page() as opened:
            page.get_by_role("link", name="this link").click()
        log_in(opened.value, "root", "secret")
        press(opened.value, "Revert 300 keys")
        expect(opened.value.locator("dialog h3")).to_have_text(["Reverted 300 keys"])
        assert root.count(prefix("a/")) == 150
