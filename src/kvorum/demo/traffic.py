"""The keys of the demo: some samples, and a stream of writes that are read back."""

import asyncio
import itertools
from typing import Final, final

from kvorum.client import AsyncClient, EtcdError, prefix
from kvorum.demo.members import DemoCluster

_SAMPLE_KEYS: Final = {
    "config/colour": "green",
    "config/database": '{"host": "db.example.com", "port": 5432, "pool": 20}',
    "features/dark-mode": "on",
    "services/web/1": "10.0.0.7:8080",
    "services/web/2": "10.0.0.8:8080",
}
_PREFIX: Final = "writes/"
_WRITE_SECONDS: Final = 0.2
_READS_PER_WRITE: Final = 200
"""Each check reads all keys, so the checks become rarer as the keys grow in number."""


async def write_samples(client: AsyncClient) -> None:
    """Write some keys to look at. Raises EtcdError."""
    for key, value in _SAMPLE_KEYS.items():
        try:
            await client.put(key, value)
        except EtcdError:  # on a busy machine, a new cluster may hold a second election
            await client.put(key, value)


@final
class Traffic:
    """Writes each value to a new key, so that a later write cannot hide the loss of an earlier one."""

    def __init__(self, cluster: DemoCluster) -> None:
        self._cluster: Final = cluster
        self.acknowledged: Final[dict[bytes, bytes]] = {}
        self.read_back = 0
        self.lost = 0
        self.is_checked = False
        """Whether ``read_back`` and ``lost`` were counted after the last failure."""
        self.problem = ""
        """Why the last write or check has failed, or empty."""

    async def run(self) -> None:
        """Write and check until the task is cancelled."""
        for number in itertools.count(1):
            await asyncio.sleep(_WRITE_SECONDS)
            if (leader := self._cluster.leader) is None:
                self.is_checked, self.problem = False, "there is no leader"
                continue
            key, value = f"{_PREFIX}{number:07}".encode(), f"sent to {leader.name}".encode()
            try:
                await leader.client.put(key, value)
                self.acknowledged[key] = value
                unchecked = len(self.acknowledged) - self.read_back - self.lost
                if not self.is_checked or unchecked * _READS_PER_WRITE >= len(self.acknowledged):
                    await self._check(leader.client)
                self.problem = ""
            except EtcdError as error:
                self.is_checked, self.problem = False, str(error)

    async def _check(self, client: AsyncClient) -> None:
        """Compare every acknowledged write with the result of a linearizable read."""
        found = 0
        async for stored in client.scan(prefix(_PREFIX)):
            found += self.acknowledged.get(stored.key) == stored.value
        self.read_back, self.lost, self.is_checked = found, len(self.acknowledged) - found, True
