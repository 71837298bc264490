"""What members tell each other for automatic maintenance, at ``/members/care`` of their peer URLs.

Every member of Kvorum answers, also without a flag. etcd lacks the path, which counts as an empty note.
Notes only decide whether and when a task acts. Raft's safety never depends on them.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from typing import Final, final

from kvorum.base.go_json import json_text
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.cluster.forward import PeerHttpClient
from kvorum.net.http1.server import HttpServer
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.server.node import Node

PATH: Final = "/members/care"


@final
@dataclass(frozen=True)
class Note:
    member_id: int
    priority: int = 0
    """The member's ``--leader-priority``, or 0 while it should not lead."""
    is_defragmenting: bool = False
    stays_learner: bool = False
    former_leaders: tuple[tuple[int, int], ...] = ()
    """The last leaders that the member saw replaced: the ID, and how many milliseconds ago."""


def serve_note(http: HttpServer, node: Node, priority: Callable[[], int], *, stays_learner: bool) -> None:
    """Serve this member's note. ``stays_learner`` is an explicit ``--auto-promote-learners=false``."""

    def answer(_request: HttpRequest) -> HttpResponse:
        now, position = node.timers.time(), node.position
        former = tuple((leader, round((now - at) * 1000)) for leader, at in position.former_leaders)
        is_defragmenting = node.background_jobs.defragmenter.is_running
        note = Note(position.member_id, priority(), is_defragmenting, stays_learner, former)
        return HttpResponse(200, json_text(asdict(note)).encode(), (APPLICATION_JSON,))

    http.route("GET", PATH, answer)


def decode(body: bytes) -> Note:
    """Read a note, and ignore the fields of later releases. Raises ValueError."""
    fields = read_response(body)
    try:
        return Note(
            int(fields["member_id"]),
            int(fields["priority"]),
            bool(fields["is_defragmenting"]),
            bool(fields["stays_learner"]),
            tuple((int(leader), int(age_ms)) for leader, age_ms in fields["former_leaders"]),
        )
    except (KeyError, TypeError, OverflowError) as error:
        raise ValueError(f"not a note: {body[:100]!r}") from error


@final
class PeerNotes:
    """Asks other members for their notes. ``timeout_seconds`` is the longest wait at one URL."""

    def __init__(self, client: PeerHttpClient, timeout_seconds: float) -> None:
        self._client: Final = client
        self._timeout_seconds: Final = timeout_seconds

    async def of_all(self, members: Sequence[MemberInfo]) -> list[Note]:
        return [note for note in await asyncio.gather(*map(self.of, members)) if note is not None]

    async def of(self, member: MemberInfo) -> Note | None:
        """Return a member's note, or None if it does not answer. A URL may lead to another server."""
        empty: Note | None = None
        for url in member.peer_urls:
            try:
                answer = await self._client.get(url, PATH, timeout_seconds=self._timeout_seconds)
                if answer.status == 404:
                    empty = Note(member.id)
                elif answer.status == 200 and (note := decode(answer.body)).member_id == member.id:
                    return note
            except OSError, ValueError:
                continue
        return empty
