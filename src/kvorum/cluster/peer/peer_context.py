"""What the parts that talk to one peer share."""

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any, Final, TypeVar, final

from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.interfaces import LocalMember
from kvorum.cluster.peer.metrics import PeerMetrics
from kvorum.cluster.peer.status import PeerActivity, UrlPicker
from kvorum.net.http1.client import HttpClient
from kvorum.telemetry.logging import Logger, hex_id

_T = TypeVar("_T")


class MemberRemovedError(Exception):
    """A peer answered that this member was permanently removed from the cluster."""

    def __init__(self) -> None:
        super().__init__("the member has been permanently removed from the cluster")


@final
class Tasks:
    """The running tasks of the transport. The failure of a task is logged."""

    def __init__(self, log: Logger) -> None:
        self._log: Final = log
        self._tasks: Final[dict[asyncio.Task[Any], None]] = {}

    def spawn(self, work: Coroutine[Any, Any, _T]) -> asyncio.Task[_T]:
        """Start a task, and keep a reference until it ends."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._done)
        return task

    async def stop(self) -> None:
        """Cancel all tasks and wait until they have ended."""
        tasks = tuple(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task)
        if not task.cancelled() and task.exception() is not None:
            self._log.error("peer task failed", error=task.exception())


@final
@dataclass(frozen=True)
class Link:
    """A peer (or remote), and what is needed to talk to it."""

    peer_id: int
    identity: MemberIdentity
    member: LocalMember
    log: Logger
    metrics: PeerMetrics
    tasks: Tasks
    picker: UrlPicker
    status: PeerActivity
    streams: HttpClient
    """For streams, whose connections are used once."""
    posts: HttpClient
    """For all other requests."""

    @property
    def name(self) -> str:
        """The peer's id as text."""
        return hex_id(self.peer_id)

    @property
    def local_name(self) -> str:
        """Our own id as text."""
        return hex_id(self.identity.member_id)

    @property
    def fields(self) -> dict[str, object]:
        """Both ids, for the log."""
        return {"local-member-id": self.local_name, "remote-peer-id": self.name}
