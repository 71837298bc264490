"""Replay of a log: applies its entries to an empty store, without Raft, clients and clock.

The result of applying an entry depends only on the entries before it. So all members that apply the same log
reach the same state, and no entry can prevent a member from starting. Tests of these two properties use
``Replica``, which is the state machine of ``Node`` without its other parts. ``kvorumutl`` uses it too.
"""

from collections.abc import Callable, Iterable
from hashlib import sha256
from typing import Final, final

from kvorum.cluster.membership import Cluster
from kvorum.cluster.reconfigure import Reconfigure
from kvorum.cluster.v2 import V2Members
from kvorum.errors import ERR_TIMEOUT, EtcdError
from kvorum.raft import confchange
from kvorum.raft.codec import decode_conf_state
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import Status
from kvorum.raft.types import ENTRY_NORMAL, ConfChange, ConfChangeV2, ConfState, Entry
from kvorum.server import requests
from kvorum.server.key_observers import KeyObservers
from kvorum.server.options import NodeOptions
from kvorum.server.passwords import hash_in_steps
from kvorum.state.apply.applier import Applier, Result
from kvorum.state.apply.auth import AuthApplier
from kvorum.state.apply.v2 import V2Applier
from kvorum.state.auth.store import AuthStore
from kvorum.state.auth.tokens import SimpleTokens
from kvorum.state.lease.lessor import Lessor
from kvorum.storage.mvcc.checksum import KEY_TABLE, META_TABLE
from kvorum.storage.mvcc.store import Store
from kvorum.storage.v2.store import V2Store
from kvorum.storage.v2.tables import NODE_TABLE, StoredTree
from kvorum.telemetry.logging import Logger


@final
class _Configuration:
    """Raft's configuration only, for ``Reconfigure``. Committed entries change it; it proposes nothing."""

    is_leader = False
    conf_change_under_way = False

    def __init__(self, state: ConfState) -> None:
        self._current = confchange.restore(state)

    def apply_conf_change(self, change: ConfChange | ConfChangeV2) -> ConfState:
        self._current = confchange.apply(self._current, change.as_v2())
        return self._current.conf_state()

    def propose_conf_change(self, change: ConfChange | ConfChangeV2) -> None:
        raise ProposalDropped("a replica makes no proposals")

    def transfer_leadership(self, transferee: int) -> None:
        pass

    def status(self) -> Status:
        raise ProposalDropped("a replica has no Raft status")


@final
class _InertHost:
    """The connections, the clock and the member that ``Reconfigure`` needs. Only the store changes."""

    def __init__(self, store: Store) -> None:
        self._store: Final = store

    def _do_nothing(self, *_: object, **__: object) -> None:
        pass

    active_since = add_peer = remove_peer = update_peer = remove_all = _do_nothing
    schedule_round = drop_log = stop_after_removal = call_later = _do_nothing

    def make_durable(self, done: Callable[[], None]) -> None:
        done()

    def set_conf_state(self, encoded: bytes) -> None:
        self._store.applied.conf_state = encoded

    def timeout_error(self, started: float) -> EtcdError:
        return ERR_TIMEOUT()

    def time(self) -> float:
        return 0.0


@final
class Replica:
    """A store to which log entries are applied.

    Args:
        store: an empty store, or the result of an earlier part of the log.
        cluster_id, member_id: the IDs of the member that wrote the log.
        max_learners: ``--max-learners`` of that member.
        with_responses: whether the ranges of transactions with writes are read.
    """

    def __init__(
        self,
        store: Store,
        log: Logger,
        *,
        cluster_id: int = 1,
        member_id: int = 1,
        max_learners: int = 1,
        with_responses: bool = True,
    ) -> None:
        self.store: Final = store
        self.cluster: Final = Cluster(cluster_id, member_id, store, max_learners=max_learners)
        self.v2: Final = V2Store(store, lambda: 0, log_index=lambda: store.applied.index)
        self.cluster.mirror = V2Members(self.v2)
        self.lessor: Final = Lessor(
            store.table(b"lease"), minimum_ttl=NodeOptions().minimum_lease_ttl_seconds
        )
        self.lessor.reattach(*store.take_leases())
        self.users: Final = AuthStore(store, lambda: self.cluster.version)
        inert = _InertHost(store)
        auth = AuthApplier(
            self.users,
            SimpleTokens(inert.time, 1.0),
            self.lessor,
            revision=lambda: store.revision,
            index=lambda: store.applied.index,
            hash_password=hash_in_steps,
            log=log,
        )
        self._applier: Final = Applier(
            store=store,
            membership=self.cluster,
            lessor=self.lessor,
            auth=auth,
            notify=lambda _revision, _changes: None,
            observers=KeyObservers(log),
            clock=inert.time,
            log=log,
            v2=V2Applier(self.v2, self.cluster),
            is_awaited=lambda: with_responses,
        )
        self._reconfigure: Final = Reconfigure(
            _Configuration(decode_conf_state(store.applied.conf_state)),
            self.cluster,
            inert,
            inert,
            inert,
            log,
            next_id=lambda: 0,
            unix_time=inert.time,
            timeout_seconds=0.0,
            strict=False,
        )

    def apply(self, entries: Iterable[Entry]) -> Result | None:
        """Apply entries in log order. Returns the result of the last one that contains a request."""
        result = None
        store = self.store
        for entry in entries:
            store.applied.index, store.applied.term = entry.index, entry.term
            if entry.type != ENTRY_NORMAL:
                self._reconfigure.apply(entry)
            elif entry.data:
                _, number, body, identity = requests.decode(entry.data)
                result = self._applier.apply(number, body, None, identity)
            if store.compactions.is_pending:
                store.compactions.finish()
        return result

    def check_invariants(self) -> None:
        """Assert the invariants of every part; reads the whole store."""
        for part in (self.store, self.cluster, self.v2, self.lessor, self.users):
            part.check_invariants()


def digest(store: Store) -> dict[str, str]:
    """Return a checksum of the keys at the current revision, and one for each other table."""
    digests = {"key": f"{store.revision}:{store.hash_kv().hash:x}"}
    for name in sorted(store.backend.table_names()):
        if name not in (KEY_TABLE, META_TABLE):
            stored = store.table(name).iterate()
            records = StoredTree(stored).fingerprints() if name == NODE_TABLE else list(stored)
            digests[name.decode()] = sha256(repr(records).encode()).hexdigest()[:16]
    return digests
