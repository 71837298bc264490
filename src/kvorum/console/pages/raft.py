"""The stream of the page of Raft: the events of all members, in the order of the console's clock.

Each message has ``events`` (``raft_events.py``), and the time ``until`` which they are complete. Times count
from ``began``, in seconds since 1970.

No call needs a leader. Once the members are found, the stream also outlasts the failure of all endpoints.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from typing import Final, final

from kvorum.client import AsyncClient, AuthenticationError, EtcdError, Status
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.console.pages.raft_events import id_text, message_fields, state_fields
from kvorum.diagnosis import inspect
from kvorum.diagnosis.doctor.network import describe_links
from kvorum.diagnosis.doctor.reach import reach_of
from kvorum.diagnosis.members import LocatedMember, is_barred, problem_of
from kvorum.errors import CANCELLED, RESOURCE_EXHAUSTED
from kvorum.proto.inspect_pb2 import TraceRaftRequest, TraceRaftResponse


async def follow(call: PageCall) -> AsyncGenerator[Answer]:
    located = await locate(call)
    order, began = EventOrder(), time.time()
    following = asyncio.create_task(_follow_members(call, located, order))
    try:
        while not following.done():
            yield order.take(order.now() - limits.RAFT_ORDER_SECONDS) | {"began": began}
            await asyncio.sleep(limits.RAFT_MESSAGE_SECONDS)
        following.result()
    finally:
        following.cancel()
        await asyncio.gather(following, return_exceptions=True)


@final
class EventOrder:
    def __init__(self) -> None:
        self._began: Final = time.perf_counter()  # on Windows, ``monotonic`` may have steps of 16 ms
        self._events: list[Answer] = []
        self._has_overflowed = False

    def now(self) -> float:
        """Return the seconds since the stream has begun."""
        return time.perf_counter() - self._began

    def add(self, at: float, **fields: object) -> None:
        if len(self._events) < limits.RAFT_WAITING_EVENTS:
            self._events.append({"at": round(at, 6), **fields})
        else:
            self._has_overflowed = True

    def take(self, until: float) -> Answer:
        """Return the message with the events up to a time. Raises ConsoleError if some are missing."""
        if self._has_overflowed:
            raise ConsoleError("unavailable", "the browser reads the events too slowly")
        self._events.sort(key=lambda event: event["at"])
        due = [event for event in self._events if event["at"] <= until]
        del self._events[: len(due)]
        return {"events": due, "until": until}


@final
class MemberClock:
    """Converts the times of one trace. The error is the time that the fastest recent response has taken."""

    def __init__(self) -> None:
        self._differences: Final[deque[float]] = deque(maxlen=limits.RAFT_CLOCK_RESPONSES)

    def difference(self, sent: float, arrived: float) -> float:
        """Return what to add to the times in a response."""
        self._differences.append(arrived - sent)
        return min(self._differences)


async def _follow_members(call: PageCall, located: list[LocatedMember], order: EventOrder) -> None:
    """Keep one feed for each member, and report broken links. Raises EtcdError if the user must log in."""
    client = call.client.with_timeout(limits.STATUS_SECONDS)
    feeds: dict[int, _Feed] = {}
    listed: list[Answer] = []
    links: Answer = {"cuts": [], "broken_links": ""}
    try:
        while True:
            _update_feeds(feeds, located, client, order)
            before, listed = listed, [feed.listing for feed in feeds.values()]
            if listed != before:
                order.add(order.now(), members=listed)
            if links != (links := await _broken_links(call, feeds.values())):
                order.add(order.now(), **links)
            await asyncio.sleep(limits.RAFT_MEMBERS_SECONDS)
            try:
                located = await locate(call)
            except EtcdError as error:
                if isinstance(error, AuthenticationError) or error.code == CANCELLED:  # by a logout
                    raise
    finally:
        for feed in feeds.values():
            feed.task.cancel()


async def _broken_links(call: PageCall, feeds: Collection[_Feed]) -> Answer:
    """Return the fields of the event ``cuts``, with the links that the doctor calls broken."""
    reach = await reach_of(call.client, [feed.located for feed in feeds], call.cluster.tls)
    located = [feed.located for feed in feeds]  # a member may have stopped in the meantime
    links = reach.broken_links(located)
    names = {
        one.member.id: one.member.name[: limits.RAFT_NAME_CHARACTERS] or id_text(one.member.id)
        for one in located
    }
    return {
        "cuts": [[id_text(link.source), id_text(link.target)] for link in links],
        "broken_links": describe_links(links, names),
    }


def _update_feeds(
    feeds: dict[int, _Feed], located: list[LocatedMember], client: AsyncClient, order: EventOrder
) -> None:
    is_whole = all(found.member.peer_urls for found in located)  # a learner gives only its own ID
    for found in located:
        if found.member.id not in feeds:
            feeds[found.member.id] = _Feed(found, client, order)
        elif is_whole:
            feeds[found.member.id].update(found)
    listed = {found.member.id for found in located}
    for member_id, feed in list(feeds.items()):
        if feed.task.done():
            feed.task.result()  # raises the fault
        # A member that is cut off has an old list. A member that was really removed stops.
        if is_whole and member_id not in listed and feed.condition != "up":
            feeds.pop(member_id).task.cancel()


@final
class _Feed:
    """Reads the trace of one member, or else its status at intervals."""

    def __init__(self, found: LocatedMember, client: AsyncClient, order: EventOrder) -> None:
        self._found = found
        self._client: Final = client
        self._order: Final = order
        self._last_at = 0.0
        self._state: Answer = {}
        self._statuses: Final = StatusStates()
        self._needs_kvorum = False
        self.condition = ""
        self.task: Final = asyncio.create_task(self._run())

    @property
    def listing(self) -> Answer:
        member = self._found.member
        name = member.name[: limits.RAFT_NAME_CHARACTERS]
        return {"id": id_text(member.id), "name": name, "is_learner": member.is_learner}

    @property
    def located(self) -> LocatedMember:
        """The member as it was last found, but without its status if it has stopped responding since."""
        return self._found._replace(status=None) if self.condition == "silent" else self._found

    def update(self, found: LocatedMember) -> None:
        self._found = found._replace(endpoint=found.endpoint or self._found.endpoint)

    async def _run(self) -> None:
        self._last_at = self._order.now()  # the page gets the list of members first
        while True:
            try:
                problem = await self._read() if self._found.endpoint else self._found.problem
            except EtcdError as error:
                problem = problem_of(error)
            except TimeoutError:
                problem = "it does not respond in time"
            condition = "unknown" if is_barred(problem) else "silent"
            if problem and self.condition != condition:
                self.condition = condition
                self._needs_kvorum = False  # another program may take its place
                self._add(self._order.now(), condition=condition, problem=problem)
            await asyncio.sleep(limits.RAFT_STATUS_SECONDS)

    async def _read(self) -> str:
        """Read the trace to its end, or one status. Returns the problem, if there is one."""
        endpoint, refusal = self._found.endpoint, ""
        status = await self._client.maintenance.status(endpoint)
        if status.member_id != self._found.member.id:
            return "another member responds at its address"
        if not self._needs_kvorum:
            last_at = self._last_at
            try:
                await self._read_trace(endpoint)
                return "it has ended the trace"
            except inspect.NeedsKvorumError:
                self._needs_kvorum = True
            except EtcdError as error:
                if error.code != RESOURCE_EXHAUSTED or self._last_at != last_at:
                    raise
                refusal = error.message  # the member has too many streams
        state = self._statuses.state_of(status) | {"needs_kvorum": self._needs_kvorum, "refusal": refusal}
        self._add_state(self._order.now(), state)
        return ""

    async def _read_trace(self, endpoint: str) -> None:
        clock, loop = MemberClock(), asyncio.get_running_loop()
        responses = inspect.stream(
            self._client, endpoint, "Inspect/TraceRaft", TraceRaftRequest(), TraceRaftResponse
        )
        async with aclosing(responses), asyncio.timeout(limits.STATUS_SECONDS) as patience:
            async for response in responses:
                patience.reschedule(loop.time() + limits.STATUS_SECONDS)
                difference = clock.difference(response.seconds, self._order.now())
                for event in response.events:
                    if event.sent:
                        self._add(event.seconds + difference, sent=list(map(message_fields, event.sent)))
                    else:
                        self._add_state(event.seconds + difference, state_fields(event.state))
                if response.skipped or response.lost:
                    self._add(response.seconds + difference, skipped=response.skipped, lost=response.lost)

    def _add_state(self, at: float, state: Answer) -> None:
        if state != self._state:
            self._state = state
            self._add(at, state=state)
        if self.condition != "up":
            self.condition = "up"
            self._add(at, condition="up")

    def _add(self, at: float, **fields: object) -> None:
        self._last_at = max(at, self._last_at)  # a better difference must not change the member's order
        self._order.add(self._last_at, member=id_text(self._found.member.id), **fields)


@final
class StatusStates:
    """Reads Raft's state from the statuses of one member. They do not say whether it is a candidate.

    etcd reports the term of its last applied entry, so a new leader appears with its predecessor's term at
    first. Such a leader is left out until its own term is known.
    """

    def __init__(self) -> None:
        self._term = self._leader = 0

    def state_of(self, status: Status) -> Answer:
        if status.raft_term != self._term or not self._leader:
            self._term, self._leader = status.raft_term, status.leader_id
        leader = status.leader_id if status.leader_id == self._leader else 0
        return {
            "role": "leaderless" if not leader else "leader" if status.is_leader else "follower",
            "term": status.raft_term,
            "leader": id_text(leader),
            "committed": status.raft_index,
            "applied": status.raft_applied_index,
        }
