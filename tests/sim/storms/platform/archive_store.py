"""The store of a simulated archive: files in memory, with requests that are slow, refused or unanswered."""

import asyncio
import random
from collections.abc import Callable, Sequence
from math import inf
from typing import Final, final

from kvorum.features.archive.errors import ArchiveError

REFUSALS: Final = ("put", "blocks", "list", "delete")
"""The kinds of request that the store can refuse. ``blocks`` are the uploads of snapshots."""
_USUAL_SECONDS: Final = 0.01


@final
class SimulatedStore:
    """An ``ArchiveStore``. ``on_delete`` sees the names of files before they are deleted."""

    def __init__(self, dice: random.Random, on_delete: Callable[[Sequence[str]], None]) -> None:
        self.url = "sim://archive"
        self.files: Final[dict[str, bytes]] = {}
        self._dice: Final = dice
        self._on_delete: Final = on_delete
        self.repair()

    def repair(self) -> None:
        """End all faults."""
        self.refused = ""
        self.capacity_bytes = inf
        self.request_seconds = _USUAL_SECONDS
        self.loses_responses = False
        """Whether an upload is stored, and then reported as failed."""

    @property
    def used_bytes(self) -> int:
        """The size of all files."""
        return sum(map(len, self.files.values()))

    async def run_in_thread[T](self, call: Callable[[], T]) -> T:
        """Run a member's call. The member may die before the store gets it, or before the response."""
        await asyncio.sleep(self.request_seconds * self._dice.random())
        result = call()
        await asyncio.sleep(self.request_seconds * self._dice.random())
        return result

    def _admit(self, kind: str) -> None:
        if kind == self.refused:
            raise ArchiveError(f"the store refuses {kind}")

    def create(self) -> None:
        """Do nothing, as an object store does."""

    def put(self, name: str, data: bytes) -> None:
        """Write a file."""
        self._admit("put")
        if "/blocks/" in name:
            self._admit("blocks")
        if self.capacity_bytes < inf and self.used_bytes + len(data) > self.capacity_bytes:
            raise ArchiveError("the store is full")
        self.files[name] = data
        if self.loses_responses:
            raise ArchiveError("the store has not responded")

    def get(self, name: str) -> bytes | None:
        """Return a file; None if it does not exist."""
        return self.files.get(name)

    def folders(self) -> list[str]:
        """Return the folders at the top."""
        self._admit("list")
        return sorted({name.partition("/")[0] for name in self.files})

    def names(self, folder: str, start: str) -> list[str]:
        """Return the files below a folder, by their names within it, if these sort after ``start``."""
        self._admit("list")
        parts = (name.partition("/") for name in self.files)
        return sorted(rest for top, _, rest in parts if top == folder and rest > start)

    def delete(self, names: Sequence[str]) -> None:
        """Delete files, also if they do not exist."""
        self._admit("delete")
        self._on_delete(names)
        for name in names:
            self.files.pop(name, None)
