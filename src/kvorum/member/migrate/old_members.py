"""Removes from a restored database what belonged to the members of the old cluster.

``snapshot restore`` must leave what etcd's tool leaves, if other members may be restored with that tool. A
member without an alarm would apply the writes that a member with the alarm refuses, and their data would
differ. A restore from the archive has no such counterpart, so it removes everything.
"""

import time
from collections.abc import Callable
from typing import Final

from kvorum.base.keyset import name_of
from kvorum.base.limits import V2_HISTORY_EVENTS
from kvorum.base.tables import CLUSTER_TABLE, RETURNING_KEY, V2_MEMBERS_KEY
from kvorum.cluster.membership import Cluster
from kvorum.cluster.v2 import V2Members
from kvorum.state.apply.alarms import CORRUPT, Alarms
from kvorum.state.lease import codec
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.stats import Stats
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import Records, has_client_nodes

type Warn = Callable[[str], None]

_ALARM_TABLE: Final = b"alarm"


def remove_members(store: Store) -> None:
    """Remove the members, and the list of those that were removed earlier."""
    for name in (b"members", b"members_removed"):
        clear_table(store, name)
    for key in (V2_MEMBERS_KEY, RETURNING_KEY):
        store.table(CLUSTER_TABLE).delete(key)
    V2Members(V2Store(store, time.time_ns)).clear()


def remove_conditions(store: Store, warn: Warn) -> None:
    """Disarm all alarms, and cancel a downgrade."""
    alarms, cluster = Alarms(store.table(_ALARM_TABLE)), Cluster(0, 0, store)
    for name in alarms.names():
        warn(f"the old cluster had the alarm {name}; the new cluster starts without it")
    if alarms.is_raised(CORRUPT):
        warn("the old members had different data, and this backup may come from the damaged one")
    clear_table(store, _ALARM_TABLE)
    if cluster.downgrade_target is not None:
        warn(f"the old cluster's downgrade to {cluster.downgrade_target} is cancelled in the new cluster")
        cluster.set_downgrade(False, "")


def report_conditions(store: Store, warn: Warn) -> None:
    """Name the alarms and the downgrade that a new cluster inherits, with the commands that end them."""
    advice = "as with etcd. Once the new cluster runs, end it with: kvorumctl"
    for name in Alarms(store.table(_ALARM_TABLE)).names():
        warn(f"the backup has the alarm {name}, which will refuse writes, {advice} alarm disarm")
    if (target := Cluster(0, 0, store).downgrade_target) is not None:
        warn(
            f"the backup has a downgrade to {target} in progress, which continues, {advice} downgrade cancel"
        )


def restart_leases(store: Store) -> None:
    """Give each lease its whole TTL. A checkpoint tells what was left of it on the old leader's clock."""
    table = store.table(b"lease")
    for lease_id, ttl, _ in [lease for lease in codec.load(table) if lease[2]]:
        table.put(name_of(lease_id), codec.encode(lease_id, ttl, 0))


def remove_traces(store: Store, warn: Warn) -> int:
    """Remove the cluster version, and the old members' part in the v2 store. Returns the new v2 index.

    Each start of a member increments the v2 index, so two copies of an archive may end at different indexes
    although no client has written in between. The members of one cluster need the same index, and clients
    need one that does not decrease. So the index advances from the last write of a client in large steps,
    until it has passed the old one. The history of events cannot have a gap, and begins again.
    """
    Cluster(0, 0, store).clear_version()
    records = Records(store)
    of_clients = [event.index for event in records.events() if not event.node.key.startswith("/0/")]
    old, last = records.load_state(Stats()), max(of_clients, default=0)
    index = last + ((old - last) // V2_HISTORY_EVENTS + 1) * V2_HISTORY_EVENTS
    tree = V2Store(store, time.time_ns)
    mirror = V2Members(tree)
    mirror.clear()
    mirror.clear_version()
    if tree.lacks_after is not None:
        warn("v2 keys may be missing or outdated: the member that took the snapshot had missed v2 writes")
        tree.declare_complete()
    records.replace_events(())
    records.put_state(index, Stats())
    return index


def has_v2_keys(store: Store) -> bool:
    """Return whether clients have stored keys, users or roles through the v2 API."""
    return has_client_nodes(Records(store).nodes())


def clear_table(store: Store, name: bytes) -> None:
    table = store.table(name)
    for key, _ in list(table.iterate()):
        table.delete(key)
