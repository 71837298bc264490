"""Warns about a member that has always been alone, although ``--initial-cluster`` lists others.

That flag counts only at the first start. Hosts that have each run once with the default settings therefore
stay separate clusters, which even have the same IDs. The member still starts, as in etcd.
"""

from collections.abc import Callable
from typing import Final

from kvorum.base.procedures import choose_history
from kvorum.config.settings import Config, ConfigError
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger

_WARNING: Final = "the member has always been a cluster of its own, although --initial-cluster lists others"
_ADVICE: Final = (
    "The flag is ignored once the data directory exists, so each listed host may be a separate cluster with"
    " writes that no other has. If this member is meant to be alone, or the others have yet to join, no data"
    f" needs to be moved. Otherwise choose one of those clusters. {choose_history()}"
)


def warn_if_always_alone(config: Config, node: Node, is_restored: Callable[[], bool], log: Logger) -> None:
    """Log the warning if it applies. The member must have applied its log, which may add other members."""
    cluster, local = node.cluster, node.cluster.local
    # Both ``member remove`` and a forced start leave the IDs of the former members behind.
    if local is None or cluster.others() or cluster.removed or config.force_new_cluster:
        return
    try:
        listed = config.initial_members()
    except ConfigError:  # a member with data starts with any value
        return
    # The log forgets a restore at its next snapshot. But an entry adds at most one revision, so more
    # revisions than entries also prove one.
    if len(listed) < 2 or node.store.revision > node.position.applied_index or is_restored():
        return
    advice, advertised = _ADVICE, sorted(map(str, config.advertise_peer_urls))
    if sorted(local.peer_urls) != advertised:
        advice += (
            " Before you add a member to this one, correct its stored address with"
            f" `kvorumctl member update {local.id:x} --peer-urls {','.join(advertised)}`."
        )
    log.warn(_WARNING, listed_members=sorted(listed), revision=node.store.revision, advice=advice)
