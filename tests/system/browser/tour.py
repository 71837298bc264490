"""The main action of each feature, checked against the store. It needs the data of ``sample.py``."""

import hashlib
import json
import re
from dataclasses import dataclass

import pytest
import yaml
from playwright.sync_api import Page

from kvorum.client import Client, CompactedError, prefix
from tests.state.auth.users import http_ask
from tests.support.cluster import Cluster
from tests.support.process import Member
from tests.system.browser.keys.test_bulk import box
from tests.system.browser.keys.test_past import go_to
from tests.system.browser.keys.test_transaction import build_put
from tests.system.browser.steps import editor, expect, open_page, press, row, rows, save, value
from tests.system.browser.test_charts import chart
from tests.system.browser.test_find import keys
from tests.system.browser.test_forms import POD, STORED_POD
from tests.system.browser.test_operations import card, confirm
from tests.system.browser.test_raft import SIMULATOR_MS, nodes


@dataclass(frozen=True)
class Tour:
    """A page of the console that ``member`` serves. Each step begins where the one before has ended."""

    page: Page
    cluster: Cluster
    member: Member
    client: Client
    has_users: bool

    def run(self) -> None:
        self.open_a_new_object()
        self.edit_and_restore()
        self.rename_export_and_delete()
        self.visit_the_past()
        self.search_and_watch()
        self.run_a_transaction()
        self.edit_a_v2_key()
        self.revoke_a_lock()
        self.grant_a_role()
        self.read_a_chart()
        self.follow_raft()
        self.maintain()
        self.change_the_members()

    def leader_name(self) -> str:
        leader = self.client.maintenance.status().leader_id
        return next(one.name for one in self.client.members.list() if one.id == leader)

    def open_a_new_object(self) -> None:
        page = self.page
        expect(rows(page)).to_have_text(["config/4", "elections/3", "jobs/35", "locks/3", "services/3"])
        self.client.put("pod", STORED_POD)
        row(page, "pod").click()
        press(page, "Show managedFields")
        assert yaml.safe_load(value(page).inner_text()) == POD

    def edit_and_restore(self) -> None:
        page = self.page
        for name in ("config/", "web/", "limits"):
            row(page, name).click()
        press(page, "Edit")
        editor(page).fill('{"replicas":7}')
        press(page, "Format")
        expect(editor(page)).to_have_value(formatted := '{\n  "replicas": 7\n}')
        save(page)
        assert self.client.range("config/web/limits")[0].text == formatted
        expect(page.locator("key-history li")).to_have_count(4)
        page.get_by_role("button", name="Version 1").click()
        press(page, "Restore")
        confirm(page, "Restore", "timeout_seconds")
        assert json.loads(self.client.range("config/web/limits")[0].value)["replicas"] == 2

    def rename_export_and_delete(self) -> None:
        page, jobs = self.page, [kv.value for kv in self.client.range(prefix("jobs/"))]
        press(page, "Select")
        box(page, "jobs/").check()
        with page.expect_download() as download:
            press(page, "Export")
        press(page, "Close", "Rename…")
        page.get_by_label("New prefix").fill("done/")
        press(page, "Preview", "Rename 35 keys", "Close", "Import…")
        page.get_by_label("File from").set_input_files(download.value.path())
        page.get_by_label("Encoding").select_option("base64")
        page.get_by_label("Keys that had a lease").select_option("skip")
        for choice in (
            "Accept a partial file",
            "Accept missing values as empty",
            "Overwrite keys that exist",
        ):
            box(page, choice).check()
        press(page, "Preview")
        expect(page.locator("dialog tbody tr")).to_have_count(35)
        press(page, "Import 35 keys", "Close")
        for branch in ("done/", "jobs/"):
            assert [kv.value for kv in self.client.range(prefix(branch))] == jobs
        row(page, "done/").press("Space")
        press(page, "Delete…", "Delete 35 keys", "Close")
        assert not self.client.count(prefix("done/"))

    def visit_the_past(self) -> None:
        page = self.page
        go_to(page, self.client.delete("pod").revision - 2)
        expect(row(page, "done/")).to_have_text("done/35")
        open_page(page, "Deleted keys")
        expect(keys(page).first).to_have_text("pod")
        page.get_by_role("button", name="Restore", exact=True).first.click()
        confirm(page, "Restore")
        assert self.client.range("pod")[0].value == STORED_POD

    def search_and_watch(self) -> None:
        page = self.page
        open_page(page, "Search")
        page.get_by_label("Text").fill("postgres")
        press(page, "Search")
        expect(keys(page)).to_have_text(["config/database/url"])
        open_page(page, "Watch")
        expect(page.get_by_role("status")).to_have_text("Live")
        self.client.put("news", "")
        expect(keys(page)).to_have_text(["news"])

    def run_a_transaction(self) -> None:
        page = self.page
        build_put(page, "built")
        press(page, "Go")
        expect(value(page)).to_contain_text('clientv3.OpPut("built"')
        press(page, "Review and run")
        confirm(page, "Run")
        assert self.client.range("built")[0].version == 1

    def edit_a_v2_key(self) -> None:
        page = self.page
        open_page(page, "v2 keys")
        if self.has_users:
            expect(page.get_by_text("log in as the root user of v3")).to_be_visible()
            page.get_by_label("User", exact=True).fill("root")
            page.get_by_label("Password").fill("secret")
            page.keyboard.press("Enter")
        page.get_by_role("link", name="primary").click()
        press(page, "Edit")
        editor(page).fill("db-2")
        press(page, "Review and save", "Save")
        expect(value(page)).to_have_text("db-2")
        _, stored = http_ask("GET", f"{self.member.url}/v2/keys/primary", user="root:secret")
        assert b'"value":"db-2"' in stored

    def revoke_a_lock(self) -> None:
        page, lease = self.page, self.client.range("services/web/0")[0].lease
        open_page(page, "Locks")
        page.get_by_role("row", name="Holder").get_by_role("link", name=f"{lease:x}").click()
        expect(page.locator("leases-page").get_by_role("timer")).to_contain_text("of 1 h")
        press(page, "Revoke")
        confirm(page, "Revoke", "deletes 3 keys")
        assert lease not in self.client.leases.list()
        open_page(page, "Locks")
        expect(page.get_by_role("row", name="Leader")).to_contain_text("web-1")

    def grant_a_role(self) -> None:
        page = self.page
        open_page(page, "Users")
        press(page, "ada lacks the role jobs")
        confirm(page, "Grant")
        assert self.client.users.roles("ada") == ["deploy", "jobs"]
        page.get_by_label("User", exact=True).fill("ada")
        page.get_by_label("Key", exact=True).fill("jobs/1")
        press(page, "Check")
        expect(page.locator(".verdict")).to_contain_text(["May read", "May put"])

    def read_a_chart(self) -> None:
        open_page(self.page, "Charts")
        sizes = [re.compile(rf"{one.name}[\d.]+ [kM]B") for one in self.cluster.members]
        expect(chart(self.page, "Database size").locator(".reading")).to_have_text(sizes)

    def follow_raft(self) -> None:
        page, size = self.page, len(self.cluster.members)
        open_page(page, "Raft")
        expect(nodes(page, "follower")).to_have_count(size - 1)
        expect(nodes(page, "leader")).to_contain_text(self.leader_name())
        self.client.put("news", "")
        applied = re.compile(rf"Entry {self.client.maintenance.status().raft_index} of term \d+: applied")
        expect(page.get_by_title(applied)).to_have_count(size)
        page.goto(f"{self.member.url}/console/#/raft?source=simulator&seed=7&bug=vote-twice")
        expect(page.get_by_role("alert")).to_contain_text("election-safety", timeout=SIMULATOR_MS)

    def maintain(self) -> None:
        """Use the last member, which is not the serving one of three."""
        page, last = self.page, card(self.page, self.cluster.members[-1].name)
        open_page(page, "Members")
        press(page, "Compact")
        page.get_by_label("Oldest revision").fill("3")
        confirm(page, "Compact")
        with pytest.raises(CompactedError):
            self.client.get("pod", revision=2)
        last.get_by_role("button", name="Defragment").click()
        confirm(page, "Defragment")
        expect(page.get_by_text("is defragmented")).to_be_visible()
        with page.expect_download() as download:
            press(page, "Snapshot", "Download")
        file = download.value.path().read_bytes()
        assert (STORED_POD in file, file[-32:]) == (True, hashlib.sha256(file[:-32]).digest())

    def change_the_members(self) -> None:
        page, size = self.page, len(self.cluster.members)
        expect(page.locator("dialog")).to_have_count(0)
        if self.leader_name() != self.member.name:
            card(page, self.member.name).get_by_role("button", name="Make leader").click()
            confirm(page, "Make leader")
            assert self.leader_name() == self.member.name
        self.client.put("news", "")  # a new leader changes no members before it has applied an entry
        press(page, "Add a learner")
        page.get_by_label("Peer URLs").fill("http://127.0.0.1:1")
        confirm(page, "Add")
        assert len(self.client.members.list()) == size + 1
        page.get_by_role("listitem").filter(has_text="Learner").get_by_role("button", name="Remove").click()
        confirm(page, "Remove")
        assert len(self.client.members.list()) == size
