"""All calls that the pages can make about a cluster, by name.

A coroutine returns one answer, if any. A generator of answers is a stream, and one of bytes is a file.
All may raise ConsoleError and EtcdError. They are cancelled when the page no longer waits.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Final

from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages import (
    charts,
    deleted,
    events,
    leases,
    load,
    locks,
    maintenance,
    members,
    raft,
    search,
    simulator,
    space,
    transaction,
    transaction_code,
    users,
    v2_keys,
)
from kvorum.console.pages.keys import (
    bulk_plan,
    bulk_write,
    changes,
    history,
    outcome,
    revision_times,
    selection,
    tree,
)

type CallHandler = Callable[[PageCall], Awaitable[Answer | None] | AsyncGenerator[Answer]]
type FileHandler = Callable[[PageCall], AsyncGenerator[bytes]]

READS: Final[dict[str, CallHandler]] = {
    # Keys
    "list": tree.list_branch,
    "sizes": space.sizes,
    "space": space.survey,
    "revision_span": tree.revision_span,
    "get": tree.get,
    "outcome": outcome.find,
    "readable": tree.readable,
    "changes": changes.follow,
    "history": history.list_versions,
    "audit": history.search_audit,
    "revision_at": revision_times.revision_at,
    "revision_times": revision_times.times_of,
    "check_yaml": tree.check_yaml,
    "export_revision": selection.export_revision,
    "request_limits": bulk_write.request_limits,
    "plan_delete": bulk_plan.plan_delete,
    "plan_copy": bulk_plan.plan_copy,
    "plan_import": bulk_plan.plan_import,
    "plan_restore": bulk_plan.plan_restore,
    "plan_revert": bulk_plan.plan_revert,
    "plan_undo": bulk_plan.plan_undo,
    # Search, Deleted keys, Watch
    "search": search.search,
    "deleted": deleted.list_deleted,
    "events": events.follow,
    # Transaction, v2 keys
    "transaction_code": transaction_code.write_code,
    "v2_node": v2_keys.follow,
    "v2_outcome": v2_keys.find_outcome,
    # Leases, Locks
    "leases": leases.follow,
    "preview_revoke": leases.preview,
    "locks": locks.follow,
    # Members
    "doctor": members.examine,
    "members": members.list_members,
    # Raft, Charts
    "raft": raft.follow,
    "simulate": simulator.simulate,
    "charts": charts.follow,
    "slow": load.list_slow,
    "top": load.busiest,
    # Users
    "users": users.matrix,
    "check_access": users.check,
    "locked_out": users.locked_out,
    "preview_access": users.preview,
}

WRITES: Final[dict[str, CallHandler]] = {
    # Keys
    "put": tree.put,
    "delete": tree.delete,
    "write_batch": bulk_write.write_batch,
    # Transaction, v2 keys
    "transaction": transaction.run,
    "v2_put": v2_keys.put,
    "v2_delete": v2_keys.delete,
    # Leases, Locks
    "revoke_lease": leases.revoke,
    # Members
    "add_learner": maintenance.add_learner,
    "promote_member": maintenance.promote,
    "remove_member": maintenance.remove,
    "move_leader": maintenance.move_leader,
    "compact": maintenance.compact,
    "defragment": maintenance.defragment,
    "disarm": maintenance.disarm,
    # Users
    "add_user": users.add_user,
    "delete_user": users.delete_user,
    "change_password": users.change_password,
    "add_role": users.add_role,
    "delete_role": users.delete_role,
    "grant_role": users.grant_role,
    "revoke_role": users.revoke_role,
    "set_permission": users.set_permission,
}
"""A read-only console refuses these."""

FILES: Final[dict[str, FileHandler]] = {
    # The browser discards a file if its generator fails.
    "export": selection.export,
    "snapshot": maintenance.snapshot,
}
