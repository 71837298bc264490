"""``kvorum console`` in front of etcd 3.7."""

import re
from pathlib import Path

from playwright.sync_api import Page

from kvorum.client import Client
from tests.client.root import enable_root
from tests.console.operating import CHEAP_PASSWORDS, STEADY, grant
from tests.support import process
from tests.support.clients.console import Console
from tests.support.cluster import forming
from tests.system.browser.pages import PLACES
from tests.system.browser.steps import editor, expect, log_in, press, save, value

CONTENTS = {
    "overview": "config/",
    "clients": "m1: it is etcd",
    "slow": "m1: it is etcd",
    "audit": "has no audit log",
    "keys": "replicas",
    "search": "1 hit",
    "deleted": "jobs/done",
    "watch": "No changes yet",
    "transaction": "Then",
    "v2": "--enable-v2",
    "leases": "locks/migration/7",
    "locks": "Holder",
    "members": "3 of 3 members respond",
    "raft": "3 of 3 voters respond",
    "charts": "The past hour is not recorded",
    "users": "root",
}


def test_all_pages_work_and_a_key_is_written(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.etcd37()] * 3, (*CHEAP_PASSWORDS, *STEADY)) as cluster:
        endpoint = cluster.members[0].endpoint
        with Client(endpoint) as client:
            client.put_json("config/web/limits", {"replicas": 2})
            client.put("config/colour", "green")
            client.put("jobs/done", "")
            client.delete("jobs/done")
            grant(client, 7, "locks/migration/7")
        enable_root(endpoint)
        with Console("--endpoints", endpoint) as console:
            page.goto(console.address)
            log_in(page, "root", "secret")
            expect(page.get_by_role("navigation")).to_be_visible()
            for name, place in PLACES.items():
                page.goto(f"http://{console.authority}/console/#/{place.route}")
                expect(page.locator(f"{name}-page")).to_contain_text(CONTENTS[name])
                assert page.locator(".notice.bad:visible").all_inner_texts() == [], name
                expect(page.get_by_text(re.compile("No client has called|No slow requests"))).to_have_count(0)

            page.goto(f"http://{console.authority}/console/#/keys?key=config/colour")
            press(page, "Edit")
            editor(page).fill("blue")
            save(page)
            expect(value(page)).to_have_text("blue")
            with Client(endpoint, user="root", password="secret") as root:
                assert root.get("config/colour").text == "blue"
                root.put("config/colour", "red")
            expect(value(page)).to_have_text("red")
