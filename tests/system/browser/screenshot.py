"""``make screenshot``: write ``docs/images``, and pictures of all pages to ``dist/screenshots``."""

import itertools
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, Literal

from playwright.sync_api import Page, sync_playwright

from kvorum.client import Client
from kvorum.embed import Cluster
from tests.demo import picture
from tests.system.browser import incidents, sample
from tests.system.browser.pages import PLACES, Place, go_to
from tests.system.browser.steps import log_in, press
from tests.system.docs.pages import ROOT

THEMES: Final[tuple[Literal["light", "dark"], ...]] = ("light", "dark")
WIDTHS: Final = (1280, 800, 360)
MORE_PLACES: Final = {
    "watch": Place("watch?from=2", "main tbody a"),
    "simulator": Place("raft?source=simulator&seed=7&bug=vote-twice", "main [role=alert]"),
}
SETTLE_MS: Final = 500


def take_all(page: Page, address: str) -> None:
    for name, place in (PLACES | MORE_PLACES).items():
        go_to(page, address, place)
        for theme, width in itertools.product(THEMES, WIDTHS):
            page.emulate_media(color_scheme=theme)
            page.set_viewport_size({"width": width, "height": 760})
            page.wait_for_timeout(SETTLE_MS)
            page.screenshot(path=ROOT / "dist" / "screenshots" / f"{name}-{theme}-{width}.png")


def take_for_documents(page: Page, address: str, cluster: Cluster) -> None:
    page.set_viewport_size({"width": 1280, "height": 820})
    page.emulate_media(color_scheme="light")
    go_to(page, address, PLACES["keys"])
    page.get_by_role("button", name="Version 2").click()
    page.locator(".diff").wait_for()
    page.screenshot(path=ROOT / "docs" / "images" / "keys.png")

    page.emulate_media(color_scheme="dark")
    go_to(page, address, PLACES["raft"])
    cluster.kill(cluster.leader())
    election = page.get_by_role("button", name="wins the election").first
    election.wait_for()
    press(page, "Pause")
    election.click()
    page.keyboard.press("ArrowRight")  # the next message
    page.wait_for_timeout(SETTLE_MS)
    page.screenshot(path=ROOT / "docs" / "images" / "raft.png")


def take_overview(page: Page, shop: incidents.Shop) -> None:
    page.set_viewport_size({"width": 1280, "height": 1280})
    page.emulate_media(color_scheme="light")
    shop.fill_quota(until_share=0.8)
    with shop.flood():
        page.goto(shop.members[0].url)
        log_in(page, "root", "secret")
        page.get_by_text("user batch").first.wait_for()
        page.wait_for_timeout(10_000)
        page.screenshot(path=ROOT / "docs" / "images" / "overview.png")


def main() -> None:
    picture.main()
    with Cluster(5) as cluster, sync_playwright() as playwright:
        follower = next(member for member in cluster.members if member is not cluster.leader())
        with Client(follower.endpoint) as client:
            sample.fill(client, follower.endpoint)
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        take_all(page, f"{follower.endpoint}/console/")
        take_for_documents(page, f"{follower.endpoint}/console/", cluster)
        with TemporaryDirectory() as folder, incidents.shop(Path(folder)) as shop:
            take_overview(page, shop)


if __name__ == "__main__":
    main()
