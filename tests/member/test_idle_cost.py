"""What a second costs an idle member with all background jobs. It counts work, on a clock that it drives."""

import asyncio
import selectors
import sys
import threading
from collections import Counter

import pytest

from kvorum.config.sources import load
from kvorum.member.member import Member
from kvorum.runtime.system import own_thread
from kvorum.telemetry.logging import ERROR, Logger
from tests.support.memory import FIXED_BUDGET
from tests.support.ports import free_port

SECONDS = 20
JOBS = ("archive", "member", "server/auto_maintenance", "server/near_quota", "server/observe")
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


def flags(folder):
    clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    return f"""--data-dir={folder}/data --listen-client-urls={clients} --advertise-client-urls={clients}
        --listen-peer-urls={peers} --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}
        --archive-url={folder}/archive --auto-compaction-near-quota --auto-defrag --auto-repair
        --auto-compaction-retention=1h --election-timeout=1000 {FIXED_BUDGET}""".split()


async def count_idle_work(folder, selector):
    log = Logger([], level=ERROR)
    member = Member(load(flags(folder), {}, log, default_host=lambda: ""), log)
    await member.start()
    try:
        while not member.running._archiver._is_asleep:  # noqa: ASYNC110 - it has uploaded its snapshot then
            await asyncio.sleep(0.1)
        sys.setprofile(selector.profile)
        selector.is_skipping = True
        await asyncio.sleep(SECONDS)
        selector.counts.clear()
        await asyncio.sleep(SECONDS)
        return selector.counts.copy()
    finally:
        sys.setprofile(None)
        selector.is_skipping = False
        await member.stop()


@pytest.mark.long
def test_the_jobs_of_an_idle_member_do_little(tmp_path):
    selector = Counting()
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.get_loop().time = lambda: selector.now
        counts = runner.run(count_idle_work(tmp_path, selector))
    assert counts.pop("wake-ups") <= 13 * SECONDS, "ten of them are Raft's ticks"
    assert counts.pop("calls in threads") <= 3 * SECONDS
    assert counts[asyncio.BaseEventLoop.call_at.__code__] <= 25 * SECONDS
    assert counts[threading.Thread.start.__code__] <= 8, "at most one for each job"
    calls = Counter({code: n for code, n in counts.items() if any(f in code.co_filename for f in FOLDERS)})
    assert calls.total() <= 250 * SECONDS, calls.most_common(20)
