"""A restore can bring back the key of a lock's former owner."""

import asyncio
import shutil

from kvorum.client import AsyncClient, prefix
from tests.client.asynchronous import SECONDS
from tests.support import process
from tests.support.process import Member


def test_a_restore_gives_a_lock_no_second_owner(tmp_path):
    async def run(member):
        async with asyncio.timeout(SECONDS), AsyncClient(member.endpoint, timeout=SECONDS) as client:
            former, later = client.lock("lock", ttl=600), client.lock("lock", ttl=600)
            await former.acquire()
            async with client.watch(prefix("lock/")) as joined:
                acquiring = asyncio.create_task(later.acquire())
                await anext(joined)
            member.stop()
            shutil.copytree(member.data_dir, tmp_path / "backup")
            member.start()
            await client.leases.revoke((await former.contenders())[0].lease)
            await asyncio.gather(former.wait_lost(), acquiring)
            member.kill()
            shutil.rmtree(member.data_dir)
            (tmp_path / "backup").rename(member.data_dir)
            member.start()
            assert len(await former.contenders()) == 2
            assert not await client.txn([former.held])
            await later.wait_lost()
            assert not await client.txn([later.held])

    with Member(process.kvorum(), tmp_path / "member") as member:
        asyncio.run(run(member))
