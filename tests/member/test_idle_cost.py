"""What an idle second and a lone write cost. The tests count work, on a clock that they drive."""

import asyncio
import selectors
import sys
import threading
from collections import Counter

import pytest

from kvorum.client import AsyncClient
from kvorum.config.sources import load
from kvorum.member.member import Member
from kvorum.runtime.system import own_thread
from kvorum.telemetry.logging import ERROR, Logger
from tests.support.memory import FIXED_BUDGET
from tests.support.ports import free_port

SECONDS = WRITES = 20
JOBS = (
    "member",
    "server/observe",
    *(f"features/{name}" for name in ("archive", "compaction", "maintenance", "scrub")),
)
FOLDERS = (*(f"/kvorum/{job}/" for job in JOBS), "/pathlib", "/dataclasses.py", "/enum.py")


class Counting(selectors.DefaultSelector):
    """Skips each wait for a timer once ``is_skipping`` is set, but stops the clock while a thread works."""

    now, is_skipping = 1000.0, False

    def __init__(self):
        super().__init__()
        self.counts, self.in_threads = Counter(), []

    def select(self, timeout=None):
        self.in_threads = [one for one in self.in_threads if not one.done()]
        ready = super().select(0 if self.is_skipping and not self.in_threads else timeout)
        if timeout and not ready and not self.in_threads:
            self.now += timeout
            self.counts["wake-ups"] += 1
        return ready

    def profile(self, frame, event, result):
        code = frame.f_code
        if event == "return" and code is own_thread.in_own_thread.__code__:
            self.in_threads.append(result)
            self.counts["calls in threads"] += 1
        elif event == "call":
            self.counts[code] += 1


def url():
    return f"http://127.0.0.1:{free_port()}"


def flags(folder, peers):
    clients = url()
    return f"""--data-dir={folder}/data --listen-client-urls={clients} --advertise-client-urls={clients}
        --listen-peer-urls={peers} --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}
        --archive-url={folder}/archive --auto-compaction-near-quota --auto-defrag --auto-repair
        --auto-compaction-retention=1h --election-timeout=1000 {FIXED_BUDGET}""".split()


async def count_idle_work(folder, selector):
    log = Logger([], level=ERROR)
    member = Member(load(flags(folder, url()), {}, log, default_host=lambda: ""), log)
    await member.start()
    try:
        sys.setprofile(selector.profile)  # from now on, so that no thread works unnoticed
        while not member.running.early.archive.archiver._is_asleep:  # noqa: ASYNC110 - it has uploaded its snapshot then
            await asyncio.sleep(0.1)
        selector.is_skipping = True
        await asyncio.sleep(SECONDS)
        selector.counts.clear()
        await asyncio.sleep(SECONDS)
        return selector.counts.copy()
    finally:
        sys.setprofile(None)
        selector.is_skipping = False
        await member.stop()


def counted(work, folder):
    selector = Counting()
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.get_loop().time = lambda: selector.now
        return runner.run(work(folder, selector))


@pytest.mark.long
@pytest.mark.interpreted
def test_the_jobs_of_an_idle_member_do_little(tmp_path):
    counts = counted(count_idle_work, tmp_path)
    assert counts.pop("wake-ups") <= 13 * SECONDS, "ten of them are Raft's ticks"
    assert counts.pop("calls in threads") <= 3 * SECONDS
    assert counts[asyncio.BaseEventLoop.call_at.__code__] <= 25 * SECONDS
    assert counts[threading.Thread.start.__code__] <= 8, "at most one for each job"
    calls = Counter({code: n for code, n in counts.items() if any(f in code.co_filename for f in FOLDERS)})
    assert calls.total() <= 250 * SECONDS, calls.most_common(20)


async def start_three(folder):
    log, peers = Logger([], level=ERROR), [url() for _ in range(3)]
    cluster = "--initial-cluster=" + ",".join(f"m{n}={peer}" for n, peer in enumerate(peers))
    own = [[*flags(folder / str(n), peer), f"--name=m{n}", cluster] for n, peer in enumerate(peers)]
    configs = [load([one for one in given if not one.startswith(("--ar", "--au"))], {}, log) for given in own]
    members = [Member(config, log) for config in configs]
    await asyncio.gather(*(member.start() for member in members))
    return members


async def count_lone_writes(folder, selector):
    members = await start_three(folder)
    try:
        async with AsyncClient(str(members[0].config.advertise_client_urls[0])) as client:
            await client.put("key", "first")
            await asyncio.sleep(1)
            selector.in_threads.append(asyncio.Future())  # stops the clock
            sys.setprofile(selector.profile)
            for _ in range(WRITES):
                selector.now += 0.01
                await client.put("key", "value")
            return selector.counts.copy()
    finally:
        sys.setprofile(None)
        selector.in_threads.clear()
        await asyncio.gather(*(member.stop() for member in members))


@pytest.mark.long
@pytest.mark.interpreted
def test_a_lone_write_costs_three_members_little(tmp_path):
    counts = counted(count_lone_writes, tmp_path)
    calls = Counter()
    for code, number in counts.items():
        if "/kvorum/" in (path := getattr(code, "co_filename", "")) and "/kvorum/client/" not in path:
            calls[code.co_qualname] += number / WRITES
    assert 5 <= calls["OutgoingStream.write"] <= 8.7, "seven through a follower, and the rest is periodic"
    assert calls["ReadyLoop._run_scheduled_round"] <= 4, "a lone message needs no further turn"
    assert calls["WalWriter.submit"] <= 3.2
    assert calls.total() <= 1800, calls.most_common(20)


async def find_stalls(folder, selector):
    members = await start_three(folder)
    try:
        async with AsyncClient(str(members[0].config.advertise_client_urls[0])) as client:
            sys.setprofile(selector.profile)
            for _ in range(5):
                await client.put("key", "value")
                selector.is_skipping = True
                await asyncio.sleep(0.7)
                selector.is_skipping = False
        return [member.running.core.node.ready.timeline.stalls for member in members]
    finally:
        sys.setprofile(None)
        await asyncio.gather(*(member.stop() for member in members))


@pytest.mark.long
@pytest.mark.interpreted
def test_a_dropped_heartbeat_is_no_stall_of_the_followers_loop(tmp_path):
    """That would start a fast timer for ten seconds. The loop is never late on this clock."""
    assert not any(stalls.periods for stalls in counted(find_stalls, tmp_path))
