"""Compares the addresses that a program has given its embedded member with those that the cluster has stored.

etcd reads its flags for peers only at the first start, and leaves later changes to an operator. A program has
no operator, so its member publishes its own new address, and reports the differences that it cannot resolve.
"""

import asyncio
from typing import Final, final

from kvorum.base.procedures import choose_history
from kvorum.cluster.membership import Cluster
from kvorum.config.settings import Config, ConfigError
from kvorum.errors import EtcdError
from kvorum.member.integrity.exchange import StatusExchange
from kvorum.member.integrity.status import BLANK, RUNNING
from kvorum.raft.quorum import majority
from kvorum.runtime.tasks import Tasks
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import PEERS_WHILE_SERVING

_STEADY_CHECKS: Final = 3
"""Election timeouts for which a difference or the lack of a leader must last before it is reported."""


def check_name(name: str, cluster: Cluster) -> None:
    """Raise ConfigError if a member has the files of another one, instead of letting its program wait."""
    local, is_taken = cluster.local, any(one.name == name for one in cluster.others())
    if is_taken and local is not None and local.name not in ("", name):
        raise ConfigError(f"the data directory belongs to the member {local.name}, not to {name}")


@final
class ListedPeers:
    """Call ``start`` before the member publishes itself, ``settle`` afterwards, and at last ``stop``."""

    def __init__(self, config: Config, node: Node, exchange: StatusExchange, log: Logger) -> None:
        self._name: Final = config.name
        self._own: Final = sorted(map(str, config.advertise_peer_urls))
        self._listed: Final = {
            name: sorted(map(str, urls))
            for name, urls in config.initial_members().items()
            if name != config.name
        }
        """The other members, as the program lists them."""
        self._is_forced: Final = config.force_new_cluster
        self._node: Final = node
        self._exchange: Final = exchange
        self._log: Final = log
        self._tasks: Final = Tasks(log)
        self._is_settled = False

    async def start(self) -> None:
        """Begin to report problems. Raises ConfigError if the files belong to another cluster."""
        # Once a lone copy has elected itself, it has a history of its own, and self-repair makes it wait.
        if not self._node.cluster.others() and (strangers := await self._strangers()):
            raise ConfigError(strangers)
        self._tasks.spawn(self._watch())

    async def settle(self, failed: asyncio.Future[BaseException]) -> None:
        """Publish the member's address, and wait until a majority of the listed members is in its cluster.

        A directory that has run alone has a quorum by itself, and so may another one whose member is down
        now. Only one of their clusters can have that majority.

        Raises:
            ConfigError: The listed members are not one cluster.
            Exception: The result of ``failed``, if the member fails meanwhile.
        """
        if strangers := await self._strangers():
            raise ConfigError(strangers)
        await self._publish_address()
        node, size = self._node, len(self._listed) + 1
        while not self._is_forced and size - len(self._outsiders()) < majority(size):
            node.problems.report("peers", strangers or self._unjoined())
            if (await asyncio.wait([failed], timeout=node.options.election_seconds))[0]:
                raise failed.result()
            strangers = await self._publish_address() or await self._strangers()
        node.problems.clear("peers")
        self._is_settled = True

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _watch(self) -> None:
        node, leaderless, differing = self._node, 0, 0
        while True:
            await asyncio.sleep(node.options.election_seconds)
            leaderless = 0 if node.position.leader else leaderless + 1
            if leaderless >= _STEADY_CHECKS:
                node.problems.report("quorum", await self._missing_members())
            elif not leaderless:
                node.problems.clear("quorum", line="the member has a quorum")
            if leaderless or not self._is_settled:
                continue
            cause = await self._publish_address() or await self._strangers() or self._unlisted()
            cause = cause or self._unjoined()
            differing = differing + 1 if cause else 0
            if differing >= _STEADY_CHECKS:
                node.problems.report("peers", cause, PEERS_WHILE_SERVING)
            elif not cause:
                node.problems.clear("peers")

    async def _publish_address(self) -> str:
        """Make the cluster store this member's peer URLs. Return why it has others, or an empty text."""
        cluster = self._node.cluster
        local = cluster.local
        if local is None or sorted(local.peer_urls) == self._own:
            return ""
        differs = (
            f"the cluster knows this member at {','.join(local.peer_urls)}, not at {','.join(self._own)}"
        )
        if cluster.others() and not self._listed:  # a port on loopback would cut it off from other machines
            return f"{differs}, and the member was started without peers"
        try:
            await self._node.reconfigure.update_member(local.id, self._own)
        except EtcdError as error:
            return f"{differs}: {error.message}"
        self._log.info("published the member's new peer address", old=local.peer_urls, new=self._own)
        return ""

    async def _strangers(self) -> str:
        """Return a text if a listed member runs in another cluster, as after a start without peers."""
        cluster = self._node.cluster
        known = {url for one in cluster.others() for url in one.peer_urls}
        unknown = [urls for urls in self._listed.values() if known.isdisjoint(urls)]
        for one in (await self._exchange.ask_all(unknown)).statuses:
            is_copy = (one.cluster_id, one.member_id) == (cluster.id, cluster.local_id)
            if one.state == RUNNING and one.leader and (is_copy or one.cluster_id != cluster.id):
                fault = "are copies of one member" if is_copy else "belong to different clusters"
                return (
                    f"the data directories of {one.name} and {self._name} {fault}; keep the one with the data"
                    f" that you need, which `kvorumutl status` helps to find. {choose_history()}"
                )
        return ""

    def _outsiders(self) -> list[str]:
        """Return the listed members that the cluster has neither by name nor by address."""
        others = self._node.cluster.others()
        return [
            name
            for name, urls in self._listed.items()
            if not any(one.name == name or set(one.peer_urls) & set(urls) for one in others)
        ]

    def _unjoined(self) -> str:
        """Return a text if listed members are not in the cluster."""
        return "; ".join(f"{name} has not joined" for name in self._outsiders())

    def _unlisted(self) -> str:
        """Return a text if the program no longer lists a member that still counts for the quorum."""
        for one in self._node.cluster.others() if self._listed else ():
            if one.name and one.name not in self._listed:
                return (
                    f"{one.name} is a member, but is not in peers; if it is permanently gone, call "
                    f"client.members.remove({one.id:#x}), because it still counts for the quorum"
                )
        return ""

    async def _missing_members(self) -> str:
        """Return which members do not answer, or have no data."""
        others = self._node.cluster.others()
        statuses, silent, _ = await self._exchange.ask_all(one.peer_urls for one in others)
        causes = [
            f"{one.name} has lost its data ({one.waits_for or 'it can join only a cluster with a quorum'})"
            for one in statuses
            if one.state == BLANK
        ]
        for one in others:
            stored = sorted(one.peer_urls)
            if (reason := silent.get(tuple(stored))) is not None:
                listed = self._listed.get(one.name, stored)
                moved = (
                    "" if listed == stored else f", and its new address {','.join(listed)} is not yet known"
                )
                causes.append(
                    f"{one.name or 'a member'} at {','.join(stored)} does not respond ({reason}){moved}"
                )
        return "; ".join(causes) or "all members respond, but they have not elected a leader"
