"""Watches and recipes after a restore or a compaction."""

import asyncio
import queue
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from kvorum import etcd3
from kvorum.client import AsyncClient, Client, CompactedError, FutureRevisionError, limits, prefix
from kvorum.client.transport.calls import ClientStream
from kvorum.client.watching import progress
from tests.client.asynchronous import SECONDS
from tests.support import process
from tests.support.process import Member

pytestmark = pytest.mark.long


@pytest.mark.parametrize("is_compacted", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_another_history_that_has_passed_the_revision(tmp_path: Path, is_compacted: bool) -> None:
    """For clients, a compacted one is a restore with a bumped revision."""

    def replace(member: Member) -> None:
        member.kill()
        shutil.rmtree(member.data_dir)
        with Client(member.start().endpoint, timeout=SECONDS) as other:
            for key, value in (("c/same", ""), ("c/a", "restored"), ("barrier", ""), *[("other", "")] * 9):
                revision = other.put(key, value).revision
            if is_compacted:
                other.compact(revision)

    async def run(member: Member) -> None:
        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint, timeout=SECONDS) as client:
            watch, seen = client.watch("c/a"), asyncio.Queue()
            for key, value in (("c/same", ""), ("c/a", "lost"), ("c/gone", ""), ("barrier", "")):
                await client.put(key, value)
            await anext(watch)
            barrier = asyncio.create_task(client.barrier("barrier").wait())
            await client.on_change(prefix("c/"), seen.put, current=True)
            assert [(await seen.get()).key for _ in range(3)] == [b"c/same", b"c/a", b"c/gone"]
            lock = client.lock("lock", ttl=600)
            async with client.cached("c/") as cached:
                await lock.acquire()
                replace(member)  # it blocks the loop, so that the other client comes first
                assert await cached.wait()
                assert cached.copy() == {"same": "", "a": "restored"}
            changed, gone = await seen.get(), await seen.get()
            assert (changed.value, gone.key, gone.deleted) == (b"restored", b"c/gone", True)
            await client.put("c/a", "next")
            assert (await seen.get()).value == b"next"
            with pytest.raises(CompactedError if is_compacted else FutureRevisionError):
                await anext(watch)
            await lock.wait_lost()
            assert barrier.cancel()

    with Member(process.kvorum(), tmp_path / "member") as member:
        asyncio.run(run(member))


@pytest.mark.parametrize("program", [process.kvorum, pytest.param(process.etcd37, marks=pytest.mark.slow)])
def test_quiet_watches_survive_a_compaction_and_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: Callable[[], process.Program]
) -> None:
    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 0.05)
    seen, responses = queue.SimpleQueue(), queue.SimpleQueue()
    with (
        Member(program(), tmp_path / "member") as member,
        Client(member.endpoint, timeout=SECONDS) as client,
        etcd3.client("127.0.0.1", member.client_port) as old,
    ):
        old.add_watch_callback("quiet", responses.put, progress_notify=True)
        client.on_change("quiet", seen.put, on_error=seen.put)
        with client.watch("quiet") as watch:
            revisions = []
            for _ in range(10):  # the other watches ask as often as this one
                revisions.append(client.put("other", "").revision)
                while watch.revision < revisions[-1]:
                    watch.batch(wait_seconds=0.02)
        client.compact(revisions[1])
        member.kill()  # an orderly stop would report progress by itself
        member.start()
        client.put("quiet", "on")
        assert seen.get(timeout=SECONDS).value == b"on"
        assert responses.get(timeout=SECONDS).events[0].value == b"on"


def test_old_releases_are_not_asked_for_progress(member: Member) -> None:
    async def is_asked() -> bool:
        async with AsyncClient(member.endpoint) as client:
            connection = await client._session.channel.reach(None, SECONDS)
            return await progress.is_reliable(client._session, connection)

    assert asyncio.run(is_asked()) == (member.program.name in ("kvorum", "etcd-3.6", "etcd-3.7"))


def test_a_callback_gets_the_current_value_first(client: Client) -> None:
    seen = queue.SimpleQueue()
    with client.on_change("current/a", seen.put, current=True, previous=True):
        client.put("current/a", "1")
        client.put("current/a", "2")
        missing, first, second = (seen.get(timeout=SECONDS) for _ in range(3))
        assert (missing.deleted, first.value, second.value, second.previous) == (True, b"1", b"2", first.kv)
    with client.on_change("current/a", seen.put, current=True, deletes=False):
        client.delete("current/a")
        client.put("current/a", "3")
        assert [seen.get(timeout=SECONDS).value for _ in range(2)] == [b"2", b"3"]
    with pytest.raises(ValueError, match="start_revision"):
        client.on_change("current/a", seen.put, current=True, start_revision=1)


def test_a_member_reports_progress_before_it_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 3600)
    with (
        Member(process.kvorum(), tmp_path / "member") as member,
        Client(member.endpoint, timeout=SECONDS) as client,
        client.watch("quiet") as watch,
        etcd3.client("127.0.0.1", member.client_port) as old,
    ):
        responses = queue.SimpleQueue()
        old.add_watch_callback("last", responses.put, progress_notify=True)
        client.put("quiet", "before")
        client.compact([client.put(key, "").revision for key in ("other", "other", "last")][-1])
        member.stop()
        member.start()
        client.put("quiet", "after")
        assert [next(watch).value, next(watch).value] == [b"before", b"after"]
        client.put("last", "")  # its watch had the newest revision, and needed no notification
        assert all(responses.get(timeout=SECONDS).events for _ in range(2))


def test_unanswered_progress_requests_become_rare(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 3600)

    async def run() -> None:
        async with AsyncClient(member.endpoint) as client, client.watch("quiet") as watch:
            sent, write = [], ClientStream.write
            monkeypatch.setattr(ClientStream, "write", lambda *args: sent.append(write(*args)))
            for _ in range(100):  # the loop does not run, so no response arrives
                watch._stream._confirm_position(watch._stream.call)
            assert len(sent) == 7
            await watch.batch(wait_seconds=SECONDS)
            watch._stream._confirm_position(watch._stream.call)
            assert len(sent) == 8

    asyncio.run(run())


@pytest.mark.parametrize(
    ("compacted", "is_notified", "is_complete"),
    [
        pytest.param(4, False, True, id="compacted before the backup"),
        pytest.param(7, False, False, id="compacted after the restore"),
        pytest.param(4, True, False, id="periodic notification", marks=pytest.mark.slow),
    ],
)
def test_progress_in_a_lost_history_hides_no_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, compacted: int, is_notified: bool, is_complete: bool
) -> None:
    """Both histories are equal up to revision 4, like a cluster and its backup."""
    orders = [f"orders/{number}" for number in range(10)]

    async def run(member: Member) -> None:
        async with (
            asyncio.timeout(SECONDS),
            AsyncClient(member.endpoint, timeout=SECONDS) as client,
            client.watch(prefix("orders/")) as watch,
        ):
            for _ in range(9):
                await client.put("other", "")
            while watch.revision < 10:
                await watch.batch(wait_seconds=0.02)
            member.kill()
            shutil.rmtree(member.data_dir)
            with Client(member.start().endpoint, timeout=SECONDS) as other:
                for key in ["other"] * 3 + orders:
                    other.put(key, "")
                other.compact(compacted)
            if is_complete:
                for key in orders:
                    assert (await anext(watch)).kv.name == key
            else:
                with pytest.raises(FutureRevisionError, match="restore of a backup"):
                    await anext(watch)

    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 3600 if is_notified else 0.05)
    flags = ["--watch-progress-notify-interval=100ms"] if is_notified else []
    with Member(process.kvorum(), tmp_path / "member", flags=flags) as member:
        asyncio.run(run(member))


@pytest.mark.slow
def test_writes_that_a_watch_leaves_out_are_no_sign_of_a_restore(tmp_path: Path) -> None:
    with (
        Member(process.kvorum(), tmp_path / "member") as member,
        Client(member.endpoint, timeout=SECONDS) as client,
        client.watch(prefix("a/"), puts=False) as deletions,
    ):
        client.put("a/1", "")
        with client.watch(prefix("a/")) as later:
            client.compact([client.put("other", "").revision for _ in range(3)][-1])
            member.stop()
            member.start()
            client.delete("a/1")
            assert next(deletions).key == next(later).key == b"a/1"
