"""The public names of this package."""

import sys

from kvorum.client.admin import (
    Alarm,
    AsyncLeases,
    AsyncMaintenance,
    AsyncMembers,
    AsyncRoles,
    AsyncUsers,
    LeaseStatus,
    ListedMember,
    Permission,
    Status,
)
from kvorum.client.asynchronous import AsyncClient
from kvorum.client.blocking.admin import Leases, Maintenance, Members, Roles, Users
from kvorum.client.blocking.asynchronous import Client
from kvorum.client.blocking.lease import Lease
from kvorum.client.blocking.recipes.barrier import Barrier
from kvorum.client.blocking.recipes.cached import Cached, Changes
from kvorum.client.blocking.recipes.election import Election, Leaders
from kvorum.client.blocking.recipes.lock import Lock
from kvorum.client.blocking.recipes.queue import Job, Queue
from kvorum.client.blocking.recipes.registry import Instances, Registration, Registry
from kvorum.client.blocking.recipes.semaphore import Semaphore
from kvorum.client.blocking.recipes.transaction import Transaction
from kvorum.client.blocking.watch import Watch
from kvorum.client.environment import from_environment
from kvorum.client.errors import (
    AuthenticationError,
    CompactedError,
    ConditionFailedError,
    ConflictError,
    DeadlineExceededError,
    EtcdError,
    FutureRevisionError,
    KeyNotFoundError,
    LeaseNotFoundError,
    NoSpaceError,
    PermissionDeniedError,
    RequestTooLargeError,
    UnavailableError,
    WaitTimeoutError,
)
from kvorum.client.hidden import show_incomplete
from kvorum.client.keys import EVERYTHING, KeyRange, Keys, from_key, prefix, span
from kvorum.client.lease import AsyncLease
from kvorum.client.operations import (
    Comparison,
    Delete,
    Get,
    Operation,
    Put,
    Txn,
    create_revision,
    exists,
    lease_of,
    missing,
    mod_revision,
    value,
    version,
)
from kvorum.client.recipes.barrier import AsyncBarrier
from kvorum.client.recipes.cached import AsyncCached, AsyncChanges
from kvorum.client.recipes.election import AsyncElection, AsyncLeaders
from kvorum.client.recipes.leading import Leadership
from kvorum.client.recipes.lock import AsyncLock
from kvorum.client.recipes.queue import AsyncJob, AsyncQueue
from kvorum.client.recipes.queueing.census import QueueCounts
from kvorum.client.recipes.queueing.idle import QueueStoppedError
from kvorum.client.recipes.queueing.listing import QueuedItem
from kvorum.client.recipes.registry import AsyncInstances, AsyncRegistration, AsyncRegistry, Instance
from kvorum.client.recipes.semaphore import AsyncSemaphore
from kvorum.client.recipes.transaction import AsyncTransaction
from kvorum.client.results import DeleteResult, Event, KeyValue, KeyValues, PutResult, TxnResult
from kvorum.client.security import Tls
from kvorum.client.subscription import AsyncSubscription, Subscription
from kvorum.client.watch import AsyncWatch

__all__ = [
    "Alarm", "AsyncBarrier", "AsyncCached", "AsyncChanges", "AsyncClient", "AsyncElection", "AsyncInstances",
    "AsyncJob", "AsyncLeaders", "AsyncLease", "AsyncLeases", "AsyncLock", "AsyncMaintenance", "AsyncMembers",
    "AsyncQueue", "AsyncRegistration", "AsyncRegistry", "AsyncRoles", "AsyncSemaphore", "AsyncSubscription",
    "AsyncTransaction", "AsyncUsers", "AsyncWatch", "AuthenticationError", "Barrier", "Cached", "Changes",
    "Client", "CompactedError", "Comparison", "ConditionFailedError", "ConflictError",
    "DeadlineExceededError", "Delete", "DeleteResult", "EVERYTHING", "Election", "EtcdError", "Event",
    "FutureRevisionError", "Get", "Instance", "Instances", "Job", "KeyNotFoundError", "KeyRange", "KeyValue",
    "KeyValues", "Keys", "Leaders", "Leadership", "Lease", "LeaseNotFoundError", "LeaseStatus", "Leases",
    "ListedMember", "Lock", "Maintenance", "Members", "NoSpaceError", "Operation", "Permission",
    "PermissionDeniedError", "Put", "PutResult", "Queue", "QueueCounts", "QueueStoppedError",
    "QueuedItem", "Registration", "Registry", "RequestTooLargeError",
    "Roles", "Semaphore", "Status", "Subscription", "Tls", "Transaction", "Txn", "TxnResult",
    "UnavailableError", "Users", "WaitTimeoutError", "Watch", "create_revision", "exists", "from_environment",
    "from_key", "lease_of", "missing", "mod_revision", "prefix", "span", "value", "version",
]  # fmt: skip

# Unlike ``globals()``, ``getattr`` resolves an import that the program has made lazy.
show_incomplete(*(getattr(sys.modules[__name__], name) for name in __all__))
