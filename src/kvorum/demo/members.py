"""What the members of the demo report about themselves, and the faults that the user causes."""

import asyncio
import shutil
import time
from collections import deque
from typing import Final, final

from kvorum.client import AsyncClient, AuthenticationError, EtcdError, Status
from kvorum.embed import Cluster, Member, StartError

_POLL_SECONDS: Final = 0.2
_CALL_SECONDS: Final = 2.0
_KEPT_EVENTS: Final = 4


@final
class DemoMember:
    """A member's process, a client that calls only this member, and its last status if it responds."""

    def __init__(self, process: Member) -> None:
        self.process: Final = process
        self.name: Final = process.name
        self.client: Final = AsyncClient(process.endpoints, timeout=_CALL_SECONDS)
        self.status: Status | None = None
        self.needs_login = False
        self.is_wiped = False
        """Whether it has lost its data, and has not become a voting member again."""

    @property
    def is_active(self) -> bool:
        return self.process.running and not self.process.paused

    @property
    def role(self) -> str:
        """Its role in Raft, or the reason why it reports none."""
        if not self.process.running:
            return "wiped" if self.is_wiped else "down"
        if self.process.paused:
            return "paused"
        if not self.process.ready.is_set():
            return "rejoining" if self.is_wiped else "starting"
        if self.status is None:
            return "no access" if self.needs_login else "no answer"
        if self.status.is_learner:
            return "learner"
        return "leader" if self.status.is_leader else "follower" if self.status.leader_id else "no leader"


@final
class DemoCluster:
    """The members of a started cluster, and the latest events."""

    def __init__(self, cluster: Cluster) -> None:
        self.members: Final = [DemoMember(process) for process in cluster.members]
        self.events: Final[deque[str]] = deque(maxlen=_KEPT_EVENTS)
        self.cut_off: DemoMember | None = None
        """The member that reaches no other member. Clients still reach it."""
        self._processes: Final = cluster
        self._began: Final = time.monotonic()
        self._winners: Final[set[tuple[str, int]]] = set()
        """The announced leaders with their terms. One that was paused may claim its term again."""

    @property
    def leader(self) -> DemoMember | None:
        """The leader with the highest term. A member that was paused may briefly claim an older one."""
        terms = {
            member: member.status.raft_term
            for member in self.members
            if member.status and member.role == "leader"
        }
        return max(terms, key=terms.__getitem__, default=None)

    async def observe(self, member: DemoMember) -> None:
        """Keep the status of a member up to date, until the task is cancelled."""
        async with member.client:
            while True:
                pid = member.process.pid
                try:
                    is_serving = member.is_active and member.process.ready.is_set()
                    status = await member.client.maintenance.status() if is_serving else None
                    member.needs_login = False
                except EtcdError as error:
                    status, member.needs_login = None, isinstance(error, AuthenticationError)
                # The user may have killed or restarted the member during the call.
                member.status = status if member.is_active and member.process.pid == pid else None
                self._record_changes(member)
                await asyncio.sleep(_POLL_SECONDS)

    def _record_changes(self, member: DemoMember) -> None:
        if member.status is None:
            return
        if member.is_wiped and member.role in ("leader", "follower"):
            member.is_wiped = False
            self._record(f"{member.name} is a voting member again")
        if member is self.leader and (member.name, member.status.raft_term) not in self._winners:
            self._winners.add((member.name, member.status.raft_term))
            self._record(f"{member.name} won the election for term {member.status.raft_term}")

    def _record(self, event: str) -> None:
        self.events.append(f"{time.monotonic() - self._began:5.1f} s  {event}")

    def kill_leader(self) -> None:
        """Kill the leader with SIGKILL."""
        if (leader := self.leader) is None:
            self._record("there is no leader to kill")
            return
        leader.process.kill()
        leader.status = None
        self._record(f"killed the leader {leader.name}")

    def cut_off_leader(self) -> DemoMember | None:
        """Separate the leader from the other members and return it, or record why that is impossible."""
        if len(self.members) == 1:
            self._record("a single member has no peers to be cut off from")
        elif (leader := self.leader) is None:
            self._record("there is no leader to cut off")
        else:
            self.cut_off = leader  # an incomplete partition needs healing too
            if self._partition(leader.process):
                self._record(f"cut off the leader {leader.name}")
        return self.cut_off

    def heal(self) -> None:
        if self.cut_off and self._partition():
            self._record(f"reconnected {self.cut_off.name}")
            self.cut_off = None

    def _partition(self, *minority: Member) -> bool:
        """Return whether all members have changed their links. Another program may have suspended one."""
        try:
            self._processes.partition(*minority)
        except ValueError:
            self._record("a member does not respond, so only some links have changed")
            return False
        return True

    def is_available(self, member: DemoMember) -> bool:
        return member.is_active and member is not self.cut_off

    def pause(self) -> None:
        """Suspend a member with SIGSTOP."""
        if (member := self._choose([member for member in self.members if member.is_active])) is None:
            self._record("there is no member left to pause")
            return
        member.process.pause()
        member.status = None
        self._record(f"paused {member.name}")

    def wipe(self) -> None:
        """Kill a member, and delete its data directory."""
        if (member := self._choose([member for member in self.members if member.role != "wiped"])) is None:
            self._record("there is no disk left to wipe")
            return
        member.process.kill()
        shutil.rmtree(member.process.data_dir, ignore_errors=True)
        member.status, member.is_wiped = None, True
        if all(other.is_wiped for other in self.members):  # a new cluster counts its terms from the start
            self._winners.clear()
        self._record(f"wiped the disk of {member.name}")

    def _choose(self, members: list[DemoMember]) -> DemoMember | None:
        """Return the member whose failure does the least harm: one that is already out, or a follower."""
        return min(members, key=lambda one: (self.is_available(one), one is self.leader), default=None)

    def start(self) -> None:
        """Bring back all members that are out. Do not wait, because each may need the others."""
        inactive = [member for member in self.members if not member.is_active]
        if not inactive and not self.cut_off:
            self._record("all members are already running")
        self.heal()
        for member in inactive:
            if member.process.paused:
                member.process.resume()
                self._record(f"resumed {member.name}")
                continue
            try:
                member.process.start(wait=False)
            except StartError as error:
                self._record(str(error))
            else:
                self._record(f"started {member.name}" + (" with an empty disk" if member.is_wiped else ""))
