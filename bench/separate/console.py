"""``make bench-console``: each page of a member's console with a million keys, and what an open page costs.

The first table has the time from loading the page to its first content, on an idle member. Then h2load puts
one key, at 10,000 a second and as fast as possible. A window with an open page is compared with the windows
before and after it, which have none. The row "no page" shows the noise. The browser runs on the same machine.
"""

import argparse
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import psutil
from playwright.sync_api import Page, sync_playwright
from tests.support import process
from tests.support.clients.console import console_of
from tests.support.process import Member
from tests.system.browser import sample
from tests.system.browser.pages import PLACES, go_to

from bench.harness.load import generator, h2load, messages
from kvorum.client import Client
from kvorum.proto import rpc_pb2 as pb

KEYS: Final = 1_000_000
RATE: Final = 10_000
CONNECTIONS: Final = 4
NO_PAGE: Final = "no page"
LIVE_PAGES: Final = (NO_PAGE, "keys", "watch", "v2", "leases", "locks", "members", "raft", "charts")
"""The other pages make no calls once they have their content."""


class Window(NamedTuple):
    """Puts in a second, and the member's CPU time for each."""

    rate: float
    seconds_per_put: float


@contextmanager
def putting(member: Member, rate: int | None) -> Iterator[None]:
    """Put one key again and again, for an hour at most."""
    body = member.data_dir.with_name("put")
    body.write_bytes(messages.framed(pb.PutRequest(key=messages.key(0), value=b"value")))
    command = ["h2load", "-D3600", f"-c{CONNECTIONS}", "-m256", f"--data={body}"]
    command += [f"-H{header}" for header in h2load.HEADERS]
    command += [f"--rps={rate // CONNECTIONS}"] if rate else []
    with subprocess.Popen([*command, member.url + messages.PUT_PATH], stdout=subprocess.DEVNULL) as load:
        try:
            yield
        finally:
            load.kill()


def measure_window(member: Member, client: Client, seconds: float) -> Window:
    def counters() -> tuple[float, float, float]:
        revision = client.maintenance.status().revision
        return time.perf_counter(), revision, sum(psutil.Process(member.pid).cpu_times()[:2])

    time.sleep(1)  # the page has just been opened or closed
    before = counters()
    time.sleep(seconds)
    elapsed, puts, busy = (new - old for new, old in zip(counters(), before, strict=True))
    return Window(puts / elapsed, busy / puts)


def measure_page(member: Member, page: Page, name: str, seconds: float, rounds: int) -> list[float]:
    """Return the rate without the page, and the ratios of the rate and of the CPU time with it."""
    rows = []
    with Client(member.endpoint) as client:
        before = measure_window(member, client, seconds)
        for _ in range(rounds):
            if name != NO_PAGE:
                go_to(page, console_of(member).address, PLACES[name])
            opened = measure_window(member, client, seconds)
            page.goto("about:blank")
            after = measure_window(member, client, seconds)
            closed = Window(*map(statistics.mean, zip(before, after, strict=True)))
            rows.append(
                (closed.rate, opened.rate / closed.rate, opened.seconds_per_put / closed.seconds_per_put)
            )
            before = after
    return [statistics.median(column) for column in zip(*rows, strict=True)]


def first_contents(member: Member, page: Page) -> Iterator[tuple[str, ...]]:
    """Yield the headings, and a row for each page."""
    yield "page", "first content"
    for name, place in (("keys, with the start of the console", PLACES["keys"]), *PLACES.items()):
        began = time.perf_counter()
        go_to(page, console_of(member).address, place)
        yield name, f"{time.perf_counter() - began:.2f} s"
    page.goto("about:blank")


def costs(
    member: Member, page: Page, names: Sequence[str], seconds: float, rounds: int
) -> Iterator[tuple[str, ...]]:
    """Yield the headings, and a row for each of these pages."""
    yield (
        "page",
        f"throughput at {RATE:,} puts/s",
        "member's CPU time for such a put",
        "throughput at full load",
    )
    with putting(member, RATE):
        paced = {name: measure_page(member, page, name, seconds, rounds) for name in names}
    with putting(member, None):
        for name, (_, share, cost) in paced.items():
            closed, full_share, _ = measure_page(member, page, name, seconds, rounds)
            yield name, f"{share:.1%}", f"{cost:.1%}", f"{full_share:.1%} of {closed:,.0f}/s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--seconds", type=float, default=3, help="length of a window")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", nargs="*", choices=LIVE_PAGES, default=LIVE_PAGES)
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        Member(
            process.kvorum(), Path(folder, "member.etcd"), flags=[f"--quota-backend-bytes={8 << 30}"]
        ) as member,
        sync_playwright() as playwright,
    ):
        bodies = messages.txns(messages.scattered(given.keys), b"value")
        generator.run(member.endpoint, messages.TXN_PATH, bodies, connections=4, in_flight=4)
        with Client(member.endpoint) as client:
            sample.fill(client, member.url)
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        for section, table in (
            ("The console's pages", first_contents(member, page)),
            ("The cost of an open page", costs(member, page, given.only, given.seconds, given.rounds)),
        ):
            headings, *rows = table
            print(section, *map(" | ".join, (headings, *rows)), sep="\n", flush=True)


if __name__ == "__main__":
    main()
