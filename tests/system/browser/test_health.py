"""The overview and the pages of members and of Raft agree with the doctor, and the pages explain outages."""

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.request import Request, urlopen

from playwright.sync_api import Locator, Page

from kvorum import embed
from kvorum.client import Client, PermissionDeniedError
from tests.conftest import StartMember
from tests.console.operating import CHEAP_PASSWORDS, enable_reader
from tests.support import process
from tests.support.clients.console import Console, console_of
from tests.support.cluster import LOOSE, Cluster, forming
from tests.support.waiting import wait_until
from tests.system.browser.steps import check_layouts, expect, log_in, open_page, press
from tests.system.browser.test_charts import chart
from tests.system.repair.support import JOIN


class Pages(NamedTuple):
    overview: Page
    members: Page
    raft: Page

    def row(self, member: embed.Member) -> Locator:
        """Return the badges of a member in the overview."""
        return self.overview.locator(".columns .bar", has_text=member.name).locator(".badge")

    def card(self, member: embed.Member) -> Locator:
        """Return the badges of a member on the page of members."""
        heading = self.members.get_by_role("heading", name=member.name, exact=True)
        return self.members.locator("member-card", has=heading).locator(".badge")

    def expect_health(self) -> None:
        expect(self.overview.locator("main")).to_contain_text("tolerates the failure of 1 more voter")
        expect(self.members.locator(".badge", has_text="Healthy")).to_have_count(3)
        expect(self.raft.locator(".stage")).to_contain_text("3 of 3 voters respond. The quorum is 2.")
        expect(self.raft.locator(".link.cut")).to_have_count(0)
        expect(self.raft.locator(".stage .notice")).to_be_hidden()


@contextmanager
def watching(page: Page) -> Iterator[tuple[embed.Cluster, Pages]]:
    """Yield a healthy cluster of three, as the demo starts it, and its open pages."""
    with embed.Cluster(3) as cluster, Console("--endpoints", ",".join(cluster.endpoints)) as console:
        pages = Pages(page, page.context.new_page(), page.context.new_page())
        for name, one in pages._asdict().items():
            one.goto(console.address_of(name))
        pages.expect_health()
        yield cluster, pages


def test_a_leader_that_is_cut_off_and_a_cluster_in_pieces(page: Page) -> None:
    with watching(page) as (cluster, pages):
        leader = cluster.leader()
        cluster.partition(leader)
        expect(pages.raft.locator(".link.cut")).to_have_count(2)
        expect(pages.raft.locator(".stage")).to_contain_text("3 of 3 voters run, but 2 links are broken.")
        expect(pages.row(leader)).to_have_text(["Needs action"])
        expect(page.locator(".findings")).to_contain_text(pages.raft.locator(".stage .notice").inner_text())
        expect(pages.card(leader)).to_have_text(["Unhealthy"])
        expect(pages.card(cluster.leader())).to_have_text(["Leader", "Healthy"])

        cluster.partition(*cluster.members)
        expect(pages.raft.locator(".link.cut")).to_have_count(3)
        expect(pages.raft.locator(".stage h3")).to_have_text("No leader")
        expect(pages.members.locator(".page-heading")).to_contain_text("accept no writes")
        expect(page.locator(".columns .badge.bad")).to_have_count(3)
        expect(page.locator(".columns")).not_to_contain_text("failure")

        cluster.heal()
        pages.expect_health()


def test_one_broken_link_and_a_follower_that_is_cut_off(page: Page) -> None:
    with watching(page) as (cluster, pages):
        leader = cluster.leader()
        first, second = (one for one in cluster.members if one is not leader)
        for one, other in ((first, second), (second, first)):
            one.set_failpoint("peerUnreachable", f'return("{other.peer_address}")')
        sentence = f"{first.name} and {second.name} cannot connect to each other."
        for one in pages:
            expect(one.locator("main")).to_contain_text(sentence)
        expect(pages.raft.locator(".link.cut")).to_have_count(1)
        expect(pages.card(first)).to_have_text(["Follower", "Broken link"])
        expect(pages.card(leader)).to_have_text(["Leader", "Healthy"])
        check_layouts(pages.raft)

        cluster.partition(first)
        expect(pages.raft.locator(".link.cut")).to_have_count(2)
        expect(pages.row(first)).to_have_text(["Needs action"])
        expect(pages.card(first)).to_have_text(["Unhealthy"])
        expect(pages.card(second)).to_have_text(["Follower", "Healthy"])


def test_members_that_are_paused_or_killed_are_not_blamed_on_the_network(page: Page) -> None:
    with watching(page) as (cluster, pages):
        leader = cluster.leader()
        first, second = (one for one in cluster.members if one is not leader)
        cluster.pause(first)
        expect(page.locator(".columns")).to_contain_text("The next failure of a voter may stop all writes.")
        expect(pages.card(first)).to_have_text(["Unreachable"])
        expect(pages.members.locator(".page-heading")).to_contain_text("The next failure of a voter")
        expect(pages.raft.locator(".stage")).to_contain_text("2 of 3 voters respond. The quorum is 2.")

        cluster.kill(second)
        expect(pages.members.locator(".page-heading")).to_contain_text("accept no writes")
        expect(page.locator(".findings")).to_contain_text("no quorum")
        expect(page.locator(".columns")).not_to_contain_text("failure")
        expect(pages.raft.locator(".stage")).to_contain_text("1 of 3 voters responds. The quorum is 2.")
        expect(pages.raft.locator(".link.cut")).to_have_count(0)


def test_a_single_voter_is_not_described_as_the_last_survivor(page: Page, tmp_path: Path) -> None:
    with (
        forming(tmp_path, [process.kvorum()], LOOSE) as cluster,
        Console("--endpoints", cluster.members[0].endpoint) as console,
    ):
        page.goto(console.address)
        expect(page.get_by_role("heading", name="No problem found")).to_be_visible()
        expect(page.locator(".columns")).to_contain_text("A single voter is enough to serve clients.")
        cluster.join(process.kvorum(), learner=True)
        expect(page.locator(".columns .badge")).to_have_text(["Leader", "Learner"])
        expect(page.locator(".columns")).to_contain_text("A single voter is enough to serve clients.")
        open_page(page, "Members")
        expect(page.locator(".page-heading")).to_contain_text("2 of 2 members respond. The cluster has one")


def test_an_all_clear_names_the_checks_that_etcd_cannot_answer(page: Page, etcd: process.Member) -> None:
    with Console("--endpoints", etcd.endpoint) as console:
        page.goto(console.address)
        expect(page.get_by_role("heading", name="No problem found")).to_be_visible()
        expect(page.locator(".coverage")).to_contain_text(f"Not checked on {etcd.name}: ")


def test_the_overview_has_what_was_shown_and_the_symptoms_of_a_cause(page: Page) -> None:
    with embed.Cluster(3) as cluster, Console("--endpoints", ",".join(cluster.endpoints)) as console:
        page.goto(console.address)
        shown = wait_until(lambda: console.call("doctor")["shown"] or None)
        expect(page.locator(".coverage li")).to_have_text(shown)
        check_layouts(page)

        def symptoms() -> list[dict[str, str]] | None:
            findings = console.call("doctor")["findings"]
            return next((one["symptoms"] for one in findings if one["check"] == "link"), None) or None

        cluster.partition(next(one for one in cluster.members if one is not cluster.leader()))
        symptom = wait_until(symptoms)[0]
        expect(page.locator(".findings h3")).to_have_count(1)
        expect(page.locator(".findings li").first).to_have_text(symptom["summary"] + symptom["evidence"])
        expect(page.locator(".coverage li")).to_have_count(0)
        check_layouts(page)


def test_denied_puts_are_refused_and_v2_writes_are_writes(page: Page, start_member: StartMember) -> None:
    member = start_member(process.kvorum(), flags=(*CHEAP_PASSWORDS, "--enable-v2"))
    page.goto(console_of(member).address_of("charts"))
    reading = chart(page, "Writes").locator(".reading")

    def has_writes() -> bool:
        urlopen(Request(f"{member.url}/v2/keys/a", b"value=1", method="PUT")).close()
        return bool(re.search(r"[1-9][\d.]*/s", " ".join(reading.all_inner_texts())))

    wait_until(has_writes, "v2 writes in the chart")
    enable_reader(member.endpoint)
    page.reload()
    log_in(page, "root", "secret")
    open_page(page, "Clients")
    cells = page.locator("tbody tr", has_text="user ann").filter(has_text="Put").locator("td.number")
    with Client(member.endpoint, user="ann", password="secret") as ann:

        def all_are_refused() -> bool:
            with suppress(PermissionDeniedError):
                ann.put("app/a", "1")
            rates = cells.all_inner_texts()
            return bool(rates) and rates[0] == rates[1] != "0"

        wait_until(all_are_refused, "as many refusals as requests")


def test_a_member_that_waits_shows_its_cause_and_remedy(page: Page, tmp_path: Path) -> None:
    with closing(Cluster(tmp_path, JOIN)) as cluster:
        first, second = (cluster.make(process.kvorum()) for _ in range(2))
        cluster.members += [first, second]
        first.initial_cluster = f"m1={first.peer_url},m2={second.peer_url}"
        first.start(wait=False).wait_log('"problem":"join"', 12)
        page.goto(first.url)
        (problem,) = page.request.get(f"{first.url}/self-repair").json()["problems"]
        page.reload()
        expect(page.locator("body")).to_contain_text("waits to join its cluster (problem join): it ")
        expect(page.locator("body")).to_contain_text(problem["advice"])
        expect(page.locator("body")).not_to_contain_text(second.peer_url)
        with Console("--endpoints", first.endpoint) as console:
            page.goto(console.address_of("members"))
            expect(page.locator("members-page")).to_contain_text("waits to join its cluster")
            expect(page.locator("main")).not_to_contain_text("https")


def test_a_snapshot_needs_no_quorum_and_users_returns_with_it(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 2, CHEAP_PASSWORDS) as cluster:
        first, second = cluster.members
        enable_reader(first.endpoint)
        with Console("--endpoints", first.endpoint, "--command-timeout=2s") as console:
            page.goto(console.address_of("members"))
            log_in(page, "root", "secret")
            expect(page.locator("member-card")).to_have_count(2)
            second.kill()
            expect(page.locator(".page-heading")).to_contain_text("No voter reports a leader")
            press(page, "Snapshot")
            expect(page.locator("dialog")).to_contain_text("lacks any later write")
            with page.expect_download():
                press(page, "Download its own copy")
            expect(page.locator(".outcome")).to_contain_text("may lack acknowledged writes")
            open_page(page, "Users")
            expect(page.locator(".matrices .notice.bad")).to_be_visible()
            second.start()
            expect(page.get_by_role("rowheader", name="ann")).to_be_visible()
