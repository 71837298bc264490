"""The five incidents of the guide "Troubleshooting". The command and the page name each culprit."""

import json
import subprocess
import sys
from pathlib import Path

from kvorum.client import prefix
from tests.support import process
from tests.support.waiting import wait_until
from tests.system.browser import incidents
from tests.system.browser.steps import check_layout, check_layouts, expect, log_in, open_page, press


def ask(shop, *words):
    """Return the exit status and the output of a command of root."""
    command = [Path(sys.executable).with_name("kvorumctl"), f"--endpoints={shop.members[0].endpoint}"]
    done = subprocess.run(
        [*command, "--user=root:secret", *words],
        env=process.clean_environment(),
        capture_output=True,
        text=True,
    )
    assert done.stdout, done.stderr
    return done.returncode, done.stdout


def urgent(shop):
    status, output = ask(shop, "doctor", "-w", "json")
    found = [
        (one["check"], one["member"]) for one in json.loads(output)["findings"] if one["level"] == "action"
    ]
    assert status == bool(found)
    return found


def a_client_floods_a_prefix(page, shop):
    with shop.flood():
        busiest = page.locator(".busiest tbody tr").first
        expect(busiest).to_contain_text("user batch")
        expect(busiest).to_contain_text("jobs/queue/")
        page.get_by_role("link", name="All clients").click()
        expect(page.locator("clients-page tbody tr").first).to_contain_text("user batch")
        first_row = ask(shop, "top", "--once")[1].splitlines()[2]
        assert {"batch", "Put", "jobs/queue/"} <= {*first_row.split()}


def someone_deletes_a_prefix(page, shop):
    with shop.client("batch", 2) as client:
        client.delete(prefix("jobs/reports/"))
    line = wait_until(
        lambda: ask(shop, "audit", "jobs/reports/7", "--limit=1")[1].partition("user=batch")[2] or None
    )
    assert 'delete prefix "jobs/reports/" (12 deleted)' in line
    open_page(page, "Audit log")
    expect(page.get_by_text("Auth/Authenticate").first).to_be_visible()
    page.get_by_label("Prefix").fill("jobs/reports/")
    page.get_by_label("Only deletions").check()
    press(page, "Search")
    expect(page.locator("audit-page tbody tr")).to_have_count(1)
    for text in ("user batch", "delete prefix jobs/reports/ (12 deleted)", "m3"):
        expect(page.locator("audit-page tbody tr")).to_contain_text(text)
    check_layout(page)


def a_certificate_ends_tomorrow(page, shop):
    shop.serve_ending_certificate(shop.members[1])
    assert urgent(shop) == [("certificate", "m2")]
    open_page(page, "Overview")
    expect(page.locator(".findings .bad")).to_contain_text(
        "The certificate of m2's client port expires in 24 hours"
    )


def a_disk_is_slow(page, shop):
    shop.members[1].stop()  # so that the quorum needs the slow disk
    shop.slow_down_disk(shop.members[2])
    with shop.client("deploy", 2) as client:
        for _ in range(3):
            client.put("config/web/colour", "blue")
    assert ("disk", "m3") in urgent(shop)
    expect(page.get_by_role("heading", name="Action: The disk of m3 is slow")).to_be_visible()
    assert "config/web/colour" in ask(shop, "slow")[1]
    open_page(page, "Slow requests")
    group = page.locator("slow-page tbody tr", has_text="user deploy").filter(has_text="Put")
    expect(group).to_contain_text("Disk")
    group.get_by_role("button", name="3 requests").click()
    requests = page.get_by_role("group", name="Put requests of user deploy")
    expect(requests.locator("tbody tr", has_text="config/web/colour")).to_have_count(3)
    expect(requests.locator("td").nth(7)).to_have_class("number cause")
    expect(requests.locator("th").nth(7)).to_have_text("Disk")
    check_layouts(page)
    shop.members[1].start()
    shop.members[2].kill()


def one_history_fills_the_quota(page, shop):
    shop.fill_quota()
    wait_until(lambda: "quota" in dict(urgent(shop)))
    assert "config/web/status" in ask(shop, "du")[1].partition("LARGEST KEYS")[2].splitlines()[1]
    open_page(page, "Overview")
    expect(page.get_by_role("heading", name="Action: The quota was exceeded")).to_be_visible()
    expect(page.locator("space-picture .usages")).to_be_visible()
    press(page, "Measure")
    expect(page.locator("space-picture .rankings a").first).to_have_text("config/web/status")
    check_layouts(page)


def test_the_command_and_the_page_name_the_culprit(page, tmp_path):
    with incidents.shop(tmp_path) as shop:
        assert urgent(shop) == []
        page.goto(shop.members[0].url)
        log_in(page, "root", "secret")
        expect(page.get_by_text("The cluster tolerates the failure of 1 more voter")).to_be_visible()
        a_client_floods_a_prefix(page, shop)
        someone_deletes_a_prefix(page, shop)
        a_certificate_ends_tomorrow(page, shop)
        a_disk_is_slow(page, shop)
        one_history_fills_the_quota(page, shop)
        press(page, "Log out root")
        log_in(page, "deploy", "secret")
        expect(page.locator(".busiest")).to_contain_text("Only a user with the role root")
        expect(page.locator("space-picture")).to_contain_text("config/web/status")
        expect(page.locator("space-picture")).not_to_contain_text("jobs/")
