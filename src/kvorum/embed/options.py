"""The checked arguments that ``Member`` and ``LoopMember`` have in common."""

import logging
import math
import os
from collections.abc import Mapping
from typing import Final, final

from kvorum.embed.flags import check_tls, kept_directory
from kvorum.embed.peers import PeerList, Peers
from kvorum.embed.ports import MemberPorts

START_SECONDS: Final = 60.0


@final
class _Usual(float):
    """A timeout that the caller has not chosen."""


USUAL_TIMEOUT: Final[float] = _Usual(START_SECONDS)
NO_PEERS: Final[Peers] = frozendict()
_RETENTION_FLAGS: Final = ("auto-compaction-retention", "experimental-auto-compaction-retention")
_PEER_ADDRESS_FLAGS: Final = ("listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster")


@final
class Options:
    """Where a member keeps its data, and how it finds its cluster. Raises ValueError or TypeError."""

    def __init__(
        self,
        name: str,
        flags: dict[str, str],
        data_dir: str | os.PathLike[str],
        peers: Peers,
        *,
        in_memory: bool,
    ) -> None:
        if not (name and str(name).strip()):
            raise ValueError(f'name is {name!r}; pass a text such as name="a", or leave it out')
        self.flags: Final = flags
        """The caller's flags, which override all others."""
        self.kept_dir: Final = kept_directory(flags, data_dir, in_memory)
        self.peers: Final = None if peers is NO_PEERS else PeerList(name, peers, flags)
        if self.peers is not None and self.kept_dir is None:
            raise ValueError("peers needs a data_dir, because a member must keep its log and its vote")
        check_tls(flags, "http" if self.peers is None else self.peers.own.scheme)
        self.follows_peers: Final = self.peers is not None or (
            self.kept_dir is not None and flags.keys().isdisjoint(_PEER_ADDRESS_FLAGS)
        )
        """Whether the member publishes a new peer address. With raw flags it behaves as etcd does."""

    def start_seconds(self, timeout: float | None) -> float:
        """Return how long a start may take. The peers may start at any time, so there is no usual limit."""
        if timeout is None or (timeout is USUAL_TIMEOUT and self.peers is not None):
            return math.inf
        if not timeout >= 0:
            raise ValueError(f"a start cannot take {timeout} seconds; None is no limit")
        return timeout

    def address_flags(self, ports: MemberPorts) -> Mapping[str, str]:
        """Return the flags for addresses, unless the caller's override them. Raises OSError."""
        client = {"listen-client-urls": f"http://127.0.0.1:{ports.client.number}"}
        if self.peers is None:
            return client | {"listen-peer-urls": f"http://127.0.0.1:{ports.peer.number}"}
        return client | self.peers.flags()

    def after_start(self, ports: MemberPorts, log: logging.Logger) -> None:
        """Warn of what may surprise the program, and keep the member's ports for its next run."""
        compacts = self.flags.get("auto-compaction-near-quota") == "true"
        if self.kept_dir is not None and not compacts and not any(map(self.flags.get, _RETENTION_FLAGS)):
            log.warning(
                "the member never compacts its history, which will fill its quota; pass"
                ' auto_compaction_retention="1h", or 0 if the program compacts by itself'
            )
        if ports.lost and "listen-client-urls" not in self.flags:
            log.warning(
                "port %d is in use, so the member serves clients at %d", ports.lost, ports.client.number
            )
        try:
            ports.remember()
        except OSError as error:
            log.warning("the member will have other ports in the next run: %s", error)
