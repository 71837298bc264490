"""Start two fresh members to compare, each in its own process."""

from collections.abc import Callable
from pathlib import Path
from typing import Final, final

from tests.support import process
from tests.support.client import Client
from tests.support.process import Member, Program
from tests.system.api.differential.runner import Sides
from tests.system.api.differential.sessions import Credentials, Sessions
from tests.system.api.differential.side import Side

PROGRAMS: Final[dict[str, Callable[[], Program]]] = {
    "etcd": process.etcd37,
    "etcd-3.7": process.etcd37,
    "kvorum": process.kvorum,
}


@final
class Members:
    """Starts pairs of members in a folder. ``close`` stops the current pair.

    With a ``kind`` of credentials, the members have authentication enabled.
    """

    def __init__(self, folder: Path, names: tuple[str, str] = ("etcd", "kvorum"), kind: str = "") -> None:
        self._credentials: Final = Credentials(kind, folder) if kind else None
        self._folder: Final = folder
        self._names: Final = names
        self._running: Final[list[Member]] = []
        self._clients: Final[list[Client]] = []
        self._started = 0

    def __call__(self) -> Sides:
        """Start a fresh pair and stop the previous one."""
        self.close()
        first, second = self._names
        members = [self._member(first), self._member(second)]
        for member in members:
            member.wait_ready()
        return self._side(first, members[0]), self._side(second, members[1])

    def close(self) -> None:
        """Stop the running members."""
        while self._clients:
            self._clients.pop().close()
        while self._running:
            self._running.pop().close()

    def _member(self, name: str) -> Member:
        self._started += 1
        flags, scheme = (
            (self._credentials.flags, self._credentials.scheme) if self._credentials else ((), "http")
        )
        data_dir = self._folder / f"{name}-{self._started}.etcd"
        member = Member(PROGRAMS[name](), data_dir, flags=flags, client_scheme=scheme)
        self._running.append(member)
        return member.start(wait=False)

    def _side(self, name: str, member: Member) -> Side:
        sessions = Sessions(self._credentials, member.endpoint) if self._credentials else None
        self._clients.append(sessions.root if sessions else Client(member.endpoint))
        return Side(name, self._clients[-1], sessions=sessions)
