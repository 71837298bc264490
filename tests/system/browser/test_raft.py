"""The page of Raft."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

from playwright.sync_api import Locator, Page

from kvorum.client import Client
from tests.client.root import enable_root
from tests.support import process
from tests.support.certificates import Authority
from tests.support.clients.console import Console, console_of
from tests.support.cluster import LOOSE, forming
from tests.support.process import Member
from tests.system.browser.steps import (
    check_layout,
    expect,
    log_in,
    open_page,
    press,
    use_dark_phone,
    visit,
)

SIMULATOR_MS = 120_000
"""The simulator has a low priority, so it is slow on a busy machine."""


def nodes(page: Page, role: str) -> Locator:
    return page.locator(f".ring .node[data-role={role}]")


def notes(page: Page, text: str) -> Locator:
    return page.get_by_role("list", name="Events").get_by_role("button", name=text)


def test_an_election_is_shown_and_replayed(page: Page, tmp_path: Path) -> None:
    with (
        forming(tmp_path, [process.kvorum()] * 3) as cluster,
        Console("--endpoints", cluster.members[0].endpoint) as console,
    ):
        visit(page, console)
        open_page(page, "Raft")
        expect(nodes(page, "follower")).to_have_count(2)
        expect(nodes(page, "leader")).to_have_count(1)
        expect(page.locator(".ring [data-message=heartbeat]").first).to_be_attached()
        cluster.wait_leader().kill()
        expect(nodes(page, "silent")).to_have_count(1)
        expect(notes(page, "wins the election").first).to_be_visible()
        cluster.wait_leader().kill()
        expect(page.locator(".stage h3")).to_have_text("No leader")
        expect(page.locator(".stage")).to_contain_text("1 of 3 voters responds. The quorum is 2.")

        press(page, "Pause")
        notes(page, "votes for").last.click()
        expect(page.locator(".ring [data-message=vote]").first).to_be_visible()
        expect(page.locator(".caption")).to_contain_text("votes for")
        page.get_by_label("Slow motion").check()
        press(page, "Play")
        expect(page.locator(".notes li:not(.ahead)", has_text="wins the election").first).to_be_visible()
        press(page, "Back to now")
        expect(nodes(page, "silent")).to_have_count(2)
        expect(page.get_by_label("Slow motion")).not_to_be_checked()


def test_a_learner_joins_and_leaves_a_mixed_cluster(page: Page, tmp_path: Path) -> None:
    with (
        forming(tmp_path, [process.kvorum(), process.etcd()], LOOSE) as cluster,
        Console("--endpoints", cluster.members[0].endpoint) as console,
    ):
        visit(page, console)
        open_page(page, "Raft")
        expect(page.locator(".stage")).to_contain_text("Needs Kvorum Only the status of m2 is shown")
        learner = cluster.join(process.kvorum(), learner=True)
        expect(nodes(page, "learner")).to_contain_text("m3")
        expect(notes(page, "becomes a learner").first).to_be_visible()
        cluster.remove(learner)
        expect(notes(page, "m3 is removed").first).to_be_visible()
        expect(page.locator(".ring .node")).to_have_count(2)


def test_members_that_the_console_cannot_ask_are_not_shown_as_failed(page: Page, tmp_path: Path) -> None:
    with forming(tmp_path, [process.kvorum()] * 2, LOOSE) as cluster:
        (follower,) = cluster.followers()
        with Console("--endpoints", follower.url, f"--cacert={Authority(tmp_path).path}") as console:
            visit(page, console)
            open_page(page, "Members")
            expect(page.locator(".page-heading")).to_contain_text("The next failure of a voter stops")
            expect(page.locator(".badge", has_text="Running, but unreachable")).to_have_count(1)
            open_page(page, "Raft")
            expect(page.locator(".logs [data-role=unknown]")).to_contain_text(
                "no URL that the console can use"
            )
            expect(page.locator(".stage")).to_contain_text(
                "1 of 2 voters responds, and the state of 1 is unknown"
            )
            expect(page.locator(".stage h3")).to_contain_text(re.compile("follows|leads"))
        page.goto(f"{console_of(cluster.join(process.kvorum(), learner=True)).address}#/raft")
        expect(page.locator(".stage h3")).to_contain_text("follows")
        expect(page.locator(".stage")).to_contain_text("the state of 2 is unknown")


def test_a_single_member_with_a_hostile_name_and_a_login(page: Page, tmp_path: Path) -> None:
    name = "<script>x()</script>" + "w" * 300
    with Member(process.kvorum(), tmp_path / "member.etcd", name=name) as member:
        enable_root(member.endpoint)
        with (
            Console("--endpoints", member.endpoint, "--read-only") as console,
            Client(member.endpoint, user="root", password="secret") as client,
        ):
            page.set_viewport_size({"width": 360, "height": 740})
            page.goto(console.address_of("keys"))
            log_in(page, "root", "secret")
            open_page(page, "Raft")
            expect(page.locator(".stage h3")).to_contain_text("<script>x()</script>")
            client.put("colour", "green")
            index = client.maintenance.status().raft_index
            expect(page.get_by_title(f"Entry {index} of term 2: applied")).to_be_visible()
            press(page, "Pause")
            check_layout(page)
            press(page, "Back to now")
        expect(page.get_by_role("alert")).to_contain_text("The console does not respond")
        expect(nodes(page, "unknown")).to_have_count(1)


def test_a_planted_bug_is_followed_backwards(page: Page, console: Console) -> None:
    visit(page, console)
    open_page(page, "Raft")
    press(page, "Simulator")
    page.get_by_label("Seed").fill("7")
    page.get_by_label("Planted bug").select_option("vote-twice")
    press(page, "Run")
    violation = re.compile(r"election-safety: m\d votes for m\d and for m\d")
    expect(page.get_by_role("alert")).to_contain_text(violation, timeout=SIMULATOR_MS)
    page.keyboard.press("Shift+ArrowLeft")
    expect(page.locator(".caption")).to_have_text(re.compile(r"^m\d votes for m\d in term"))
    page.keyboard.press("ArrowRight")
    expect(page.locator(".caption")).to_contain_text(violation)
    check_layout(page)

    notes(page, "is cut off").first.click()
    expect(page.locator(".link.cut")).to_have_count(4)
    notes(page, "is killed").first.click()
    expect(nodes(page, "down")).to_have_count(1)
    use_dark_phone(page)
    check_layout(page)
    press(page, "Step back")
    expect(nodes(page, "down")).to_have_count(0)
    page.get_by_role("slider", name="Timeline").press("Home")
    expect(page.locator(".clock")).to_contain_text("0.000 s of")
    page.keyboard.press("Space")
    expect(page.locator(".caption")).to_contain_text(violation)

    page.goto(f"http://{console.authority}/console/#/raft?source=simulator&seed=7&bug=unknown")
    expect(page.get_by_role("alert")).to_contain_text("no bug with this name", timeout=SIMULATOR_MS)


def test_slow_motion_waits_for_messages_and_is_bounded(page: Page, console: Console) -> None:
    visit(page, console)
    found = page.evaluate("""async () => {
        const { Player } = await import("./raft/player.js");
        const recording = new (await import("./raft/recording.js")).Recording();
        const send = (member, to) => recording.add({ at: 1, member, sent: [{ type: "MsgApp", to }] });
        const player = new Player(recording, true);
        player.setSlow(true);
        send("a", "b");
        send("b", "a");
        const positions = [0.1, 0.1, 1].map((seconds) => (player.advance(seconds), player.position));
        for (let count = 0; count < 100_000; count++) send("a", "b");
        recording.trim();
        player.advance(0.1);
        return [positions, recording.last - recording.first < 40_000, player.hasSkipped];
    }""")
    assert found == [[0, 0, 1], True, True]


def test_events_have_the_time_of_the_console(page: Page, console: Console) -> None:
    """The browser may read the first message late. That must not move the times of all events."""
    late = datetime.now(UTC) + timedelta(hours=6)
    page.clock.set_fixed_time(late.replace(minute=30))
    visit(page, console)
    open_page(page, "Raft")
    assert not notes(page, "is the leader").first.inner_text().startswith(f"{late:%H}:")
