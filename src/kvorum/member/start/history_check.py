"""Keeps a member whose log is in doubt away from peers that have another history.

Raft trusts that entries with the same term and index have the same past. But every founding and every restore
of N members begins at entry N of term 1, and with the same flags they also have the same IDs. A leader would
therefore append its entries to whatever data such a member has. So in three cases, a member first asks the
sender of a message for its status (``integrity/exchange.py``), and holds the message back meanwhile:

| the member | the sender has another history if |
|---|---|
| was restored, and has not seen the sender with its history | the logs conflict, or it remembers the member |
| has founded its cluster, and has no entry since | its history has begun with a restore |
| has lost entries (``lost_log.py``) | the logs conflict |

The member exchanges no message with such a peer, so it cannot vote, lead or finish its start with it. Members
that are restored one by one form their cluster once they are a majority, and ``restored_peers.py`` keeps the
remaining ones out across restarts. With self-repair, only the first case is checked here.
"""

import asyncio
from collections.abc import Callable
from typing import Final, final

from kvorum.cluster.peer.transport import PeerTransport
from kvorum.config.settings import Config
from kvorum.member.integrity.comparison import first_conflict
from kvorum.member.integrity.exchange import StatusExchange
from kvorum.member.integrity.history import FIRST_TERM, share_a_leader
from kvorum.member.integrity.status import PeerStatus
from kvorum.member.start.bootstrap import MemberParts
from kvorum.member.start.restored_peers import RestoredPeers
from kvorum.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_SNAP, Message
from kvorum.runtime.tasks import Tasks
from kvorum.server.driver import Driver
from kvorum.telemetry.logging import Logger, hex_id

_FROM_LEADER: Final = (MSG_APP, MSG_HEARTBEAT, MSG_SNAP)


@final
class HistoryCheck:
    """Create it before the node starts. ``on_difference`` is called when a peer has another history."""

    def __init__(
        self,
        config: Config,
        parts: MemberParts,
        driver: Driver,
        connections: PeerTransport,
        exchange: StatusExchange,
        log: Logger,
    ) -> None:
        self._has_self_repair: Final = config.manages_membership
        self._raft_log: Final = parts.raft.core.log
        self._gate: Final = parts.peer_gate
        self._driver: Final = driver
        self._connections: Final = connections
        self._exchange: Final = exchange
        self._log: Final = log
        self._tasks: Final = Tasks(log)
        is_new = self._raft_log.last_term == FIRST_TERM
        self._was_restored: Final = is_new and self._raft_log.offset > 0
        self._was_founder: Final = is_new and not self._was_restored and not self._has_self_repair
        self._restored: Final = RestoredPeers(config, parts.cluster, is_just_restored=self._was_restored)
        self._trusted: Final[set[int]] = set()
        self._different: Final[dict[int, str]] = {}
        """The peers with another history, each with the evidence."""
        self._held: Final[dict[int, Message]] = {}
        """The last message of each peer that is being asked."""
        self._silent: Final[set[int]] = set()
        self._is_stopped = False
        self.on_difference: Callable[[], None] = lambda: None
        self._gate.holds = self._holds

    @property
    def cause(self) -> str:
        """Why the member cannot join the peers that have contacted it, or an empty text."""
        return "; ".join(self._different.values()) if self._is_in_doubt() else ""

    @property
    def unrestored_peers(self) -> str:
        """Which peers a restore has left behind, or an empty text. Self-repair has its own report."""
        if self._has_self_repair or self._is_in_doubt():
            return ""
        left_behind = sorted(self._restored.unconfirmed.intersection(self._different))
        return "; ".join(f"member {hex_id(one)}: {self._different[one]}" for one in left_behind)

    def distrust_all(self) -> None:
        """Compare the histories again, because the member has just found that it has lost entries."""
        self._trusted.clear()
        self._gate.holds = self._holds

    async def wait_for_first_entry(self, failed: asyncio.Future[BaseException]) -> None:
        """Return when a restored member may publish its client URLs, or has failed.

        If it crashed after that with no entry on its disk, it would look as if it had been restored again.
        """
        log, node = self._raft_log, self._driver.node
        while self._was_restored and node.cluster.others() and not failed.done():
            if log.term(log.durable) > FIRST_TERM:
                return
            await asyncio.wait([failed], timeout=node.options.heartbeat_seconds)

    async def stop(self) -> None:
        """End the questions."""
        self._is_stopped = True
        await self._tasks.stop()

    def _has_lost_entries(self) -> bool:
        return not self._has_self_repair and self._raft_log.lacks_lost_entries()

    def _is_in_doubt(self) -> bool:
        is_new = (self._was_restored or self._was_founder) and self._raft_log.last_term == FIRST_TERM
        return is_new or self._has_lost_entries()

    def _is_plain_founder(self) -> bool:
        """Return whether nothing suggests an accident, so that the check must not delay the founding."""
        return self._was_founder and not self._different and not self._has_lost_entries()

    def _holds(self, message: Message) -> bool:
        """Return whether a message must not reach Raft now, and if so, ask its sender."""
        sender, unconfirmed = message.from_, self._restored.unconfirmed
        for settled in self._restored.settled():
            self._restored.confirm(settled)
            self._stop_ignoring(settled)
        if sender not in self._different:
            if not self._is_in_doubt() and sender not in unconfirmed:
                self._gate.holds = self._holds if self._different or unconfirmed else None
                return False
            if sender in self._trusted or (self._is_plain_founder() and message.type not in _FROM_LEADER):
                return False
        if sender not in self._held and not self._is_stopped:
            self._tasks.spawn(self._ask(sender))
        self._held[sender] = message
        return True

    async def _ask(self, sender: int) -> None:
        options = self._driver.node.options
        try:
            await self._judge(sender)
            if sender not in self._trusted:  # a later message makes it ask again
                is_different = sender in self._different
                await asyncio.sleep(options.election_seconds if is_different else options.heartbeat_seconds)
        finally:
            message = self._held.pop(sender)
        if sender in self._trusted and message.type != MSG_SNAP:  # the snapshot's database was discarded
            self._driver.receive(message)

    async def _judge(self, sender: int) -> None:
        peer = await self._exchange.ask(self._connections.urls_of(sender))
        own = self._exchange.own()
        if not isinstance(peer, str) and peer.cluster_id == own.cluster_id and peer.members:
            difference = self._difference(own, peer, sender)
            if difference and not first_conflict(own, peer) and await self._has_witness(own, sender):
                difference = ""
            self._record(sender, difference)
        elif self._is_plain_founder():
            self._record(sender, "")
        elif sender not in self._silent:
            self._silent.add(sender)
            self._log.warn(
                "ignoring a member until it responds, because it may have another history",
                remote_member_id=hex_id(sender),
                error=peer if isinstance(peer, str) else "its address has no member of this cluster",
            )

    async def _has_witness(self, own: PeerStatus, sender: int) -> bool:
        """Return whether a confirmed peer has seen the sender serve in the restored cluster.

        The sender may have joined while this member was down, and have compacted the entries that show it.
        """
        unconfirmed = self._restored.unconfirmed
        if sender not in unconfirmed or own.last_term == FIRST_TERM:
            return False
        confirmed = [one for one in own.members if one.id != own.member_id and one.id not in unconfirmed]
        responses = await self._exchange.ask_all(one.peer_urls for one in confirmed)
        return any(
            one.has_cluster_of(own) and _has_served(one, sender) and not first_conflict(own, one)
            for one in responses.statuses
        )

    def _difference(self, own: PeerStatus, peer: PeerStatus, sender: int) -> str:
        """Return what shows that a peer has another history, or an empty text."""
        name, is_new = peer.name, own.last_term == FIRST_TERM
        has_joined = _has_served(own, sender) or share_a_leader(own.marks, peer.marks)
        is_unconfirmed = sender in self._restored.unconfirmed or (self._was_restored and is_new)
        if is_unconfirmed and _has_served(peer, own.member_id) and not has_joined:
            return f"it was restored from a backup, but {name} remembers it from before the restore"
        if self._was_founder and is_new and peer.is_restored:
            return f"it has started without data, but {name} was restored from a backup"
        index = first_conflict(own, peer)
        return f"its files are from another history than those of {name} (entry {index})" if index else ""

    def _record(self, sender: int, difference: str) -> None:
        if not difference:
            self._trusted.add(sender)
            self._restored.confirm(sender)
            self._stop_ignoring(sender)
            return
        if sender not in self._different:
            self._log.warn(
                "ignoring a member that has another history",
                remote_member_id=hex_id(sender),
                error=difference,
            )
        self._different[sender] = difference
        self._gate.holds = self._holds
        if not self._has_self_repair:  # the monitor keeps that set
            self._gate.ignored.add(sender)
        self.on_difference()

    def _stop_ignoring(self, member_id: int) -> None:
        self._different.pop(member_id, None)
        if not self._has_self_repair:
            self._gate.ignored.discard(member_id)


def _has_served(observer: PeerStatus, member_id: int) -> bool:
    """Return whether a member has published its client URLs in the observer's history. A restore has none."""
    entry = observer.member(member_id)
    return entry is not None and bool(entry.client_urls)
