"""Write ``docs/console.png``, the picture in the guide to the console: ``make screenshot``."""

import shutil

from playwright.sync_api import expect, sync_playwright

from kvorum.client import Client
from kvorum.embed import Member
from tests.browser.steps import row, visit
from tests.docs.pages import ROOT
from tests.support.console import Console


def fill(client: Client) -> None:
    client.put("config/database/url", "postgres://db/shop")
    client.put("config/web/colour", "green")
    for replicas in (2, 3, 5):
        client.put_json("config/web/limits", {"replicas": replicas, "timeout_seconds": 30})
    for number in range(450):
        client.put(f"jobs/{number:04}", "waiting")
    for number in range(3):
        client.put(f"services/web/{number}", f"10.0.0.{number}")


def main() -> None:
    with Member() as member, member.client() as client, sync_playwright() as playwright:
        fill(client)
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport={"width": 1040, "height": 620})
        with Console("--endpoints", member.endpoint) as console:
            visit(page, console, "config/web/limits")
            page.get_by_role("button", name="Version 2").click()
            expect(page.locator(".diff")).to_be_visible()
            expect(row(page, "limits")).to_be_visible()
            page.screenshot(path=ROOT / "docs" / "console.png")


if __name__ == "__main__":
    main()
