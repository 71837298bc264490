"""The watch below ``watch`` and ``make-mirror``, after a restore and after a refused login."""

import asyncio
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.client import AsyncClient, Client, FutureRevisionError, limits
from kvorum.proto import rpc_pb2 as pb
from kvorum.tools.ctl.watch import ResponseWatch
from tests.client.root import enable_root
from tests.support import process
from tests.support.process import Member
from tests.support.waiting import wait_until


async def idle_watch(client, key, start=1):
    """Return a watch that has read one event and later progress. It reconnects when it is read again."""
    watch = ResponseWatch(client._session, pb.WatchCreateRequest(key=key, start_revision=start), 30)
    await watch.next_response()
    for _ in range(6):
        await watch._receive()
    return watch


def test_a_watch_skips_no_write_after_a_restore_and_outlasts_a_compaction(tmp_path, monkeypatch):
    async def run(member):
        async with asyncio.timeout(120), AsyncClient(member.endpoint, timeout=60) as client:
            await client.put("kept", "old")
            member.stop()
            shutil.copytree(member.data_dir, tmp_path / "backup")
            member.start()
            await client.get("kept")
            for key in ("other", "other", "lost", "other"):
                await client.put(key, "old")
            kept = [await idle_watch(client, b"kept") for _ in range(3)]
            lost = [await idle_watch(client, b"lost") for _ in range(2)]
            member.kill()
            shutil.rmtree(member.data_dir)
            (tmp_path / "backup").rename(member.data_dir)
            member.start()
            await client.get("kept")
            for keys in (["kept"], ["lost"] * 4 + ["kept"]):  # below the old revision, and then beyond it
                for key in keys:
                    await client.put(key, "new")
                for watch in (kept.pop(), lost.pop()):
                    with pytest.raises(FutureRevisionError, match="restore of a backup"):
                        await watch.next_response()
            await client.compact(5)
            with pytest.raises(FutureRevisionError, match="restore of a backup"):
                await kept.pop().next_response()

            quiet = await idle_watch(client, b"kept", 8)
            for _ in range(3):
                revision = (await client.put("other", "new")).revision
            while quiet._stream.cursor._confirmed < revision:
                await quiet._receive()
            await client.compact(revision)
            member.kill()
            member.start()
            await client.get("kept")
            await client.put("kept", "last")
            assert (await quiet.next_response()).events[0].kv.value == b"last"

    monkeypatch.setattr(limits, "PROGRESS_SECONDS", 0.05)
    flags = ["--watch-progress-notify-interval=100ms"]
    with Member(process.kvorum(), tmp_path / "member", flags=flags) as member:
        asyncio.run(run(member))


def test_a_later_refused_login_has_the_exit_code_of_a_bad_connection(tmp_path, kvorumctl):
    def change_password():
        with Client(member.endpoint, user="root", password="secret") as root:
            root.put("a", "")
            wait_until(seen.exists)
            root.users.change_password("root", "other")
        member.kill()
        member.start()

    seen = tmp_path / "seen"
    with Member(process.kvorum(), tmp_path / "member") as member, ThreadPoolExecutor() as pool:
        enable_root(member.endpoint)
        changing = pool.submit(change_password)
        login = f"--endpoints={member.endpoint}", "--user=root:secret"
        done = kvorumctl(*login, "watch", "a", "--rev=1", "--", "touch", str(seen))
        changing.result()
    assert done.status == 2
    assert "authentication failed" in done.error[0]
