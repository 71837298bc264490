"""A client that keeps writing, and records which writes were acknowledged."""

import secrets
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count

from kvorum.client import DeadlineExceededError, UnavailableError, prefix
from tests.system.platforms.hosts.guest import wait_for


def retried(call):
    """Return the result of a call, as soon as the cluster is available."""

    def attempt():
        with suppress(UnavailableError, DeadlineExceededError):
            return call()

    return wait_for(attempt, "a response")


class Recorder:
    def __init__(self, client):
        self.client, self.prefix = client, f"/app/{secrets.token_hex(4)}/"
        self.revisions, self.failures, self.longest_gap = {}, 0, 0.0
        self.ended = threading.Event()
        self.work = None

    def write(self, pause):
        last = time.monotonic()
        for number in count():
            key = f"{self.prefix}{number}".encode()
            try:
                self.revisions[key] = self.client.put(key, key).revision
                self.longest_gap, last = max(self.longest_gap, time.monotonic() - last), time.monotonic()
            except UnavailableError, DeadlineExceededError:
                self.failures += 1
            if self.ended.wait(pause):
                return

    def wait_writes(self, number=3):
        wanted = len(self.revisions) + number
        wait_for(lambda: self.work.result() if self.work.done() else len(self.revisions) >= wanted, "writes")

    def check(self, client):
        found = retried(lambda: client.range(prefix(self.prefix)))
        kept = {one.key: one.mod_revision for one in found if one.value == one.key}
        assert self.revisions.items() <= kept.items(), "acknowledged writes are lost"


@contextmanager
def recording(connect, endpoints, pause=0.5):
    """Write during the block. Afterwards, the member at each endpoint must have all acknowledged writes."""
    with connect(endpoints) as client, ThreadPoolExecutor(1) as thread:
        recorder = Recorder(client)
        recorder.work = thread.submit(recorder.write, pause)
        try:
            recorder.wait_writes()
            yield recorder
            recorder.wait_writes()
        finally:
            recorder.ended.set()
        recorder.work.result()
    for endpoint in endpoints:
        with connect(endpoint) as client:
            recorder.check(client)
    sys.stdout.write(
        f"{len(recorder.revisions)} acknowledged writes kept, {recorder.failures} failed,"
        f" at most {recorder.longest_gap:.1f} s apart\n"
    )
