"""The table of all commands of ``kvorumctl``."""

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from kvorum.tools.cli.tool import Command, Group

if TYPE_CHECKING:
    from kvorum.tools.ctl.commands import (
        about,
        check,
        endpoints,
        keys,
        lease_prune,
        leases,
        locks,
        maintenance,
        members,
        offline,
        txn,
        users,
        watching,
    )
    from kvorum.tools.ctl.commands.copying import mirror, revert, transfer
    from kvorum.tools.ctl.commands.inspection import audit, doctor, scrub, slow, space, top
else:

    class _Late:
        """A module of ``commands/``. It is imported when a command calls one of its functions."""

        def __init__(self, name: str) -> None:
            self._name = f"kvorum.tools.ctl.commands.{name}"

        def __getattr__(self, function: str) -> Callable[..., Any]:
            return lambda *args: getattr(import_module(self._name), function)(*args)

    about = _Late("about")
    audit = _Late("inspection.audit")
    check = _Late("check")
    doctor = _Late("inspection.doctor")
    endpoints = _Late("endpoints")
    keys = _Late("keys")
    lease_prune = _Late("lease_prune")
    leases = _Late("leases")
    locks = _Late("locks")
    maintenance = _Late("maintenance")
    members = _Late("members")
    mirror = _Late("copying.mirror")
    offline = _Late("offline")
    revert = _Late("copying.revert")
    space = _Late("inspection.space")
    scrub = _Late("inspection.scrub")
    slow = _Late("inspection.slow")
    top = _Late("inspection.top")
    transfer = _Late("copying.transfer")
    txn = _Late("txn")
    users = _Late("users")
    watching = _Late("watching")

GROUPS: Final = {
    "endpoint": Group("Health, status and hash of endpoints.", endpoints.endpoint_options),
    "member": Group("Manage the cluster's members."),
    "lease": Group("Grant, renew and revoke leases."),
    "alarm": Group("List and disarm alarms."),
    "snapshot": Group("Save and restore snapshot backups."),
    "downgrade": Group("Downgrade a cluster."),
    "check": Group("Run a load test against the cluster."),
    "user": Group("Manage users."),
    "role": Group("Manage roles for role-based access control (RBAC)."),
    "auth": Group("Enable or disable authentication."),
}


def _offline(name: str, words: str, help_text: str) -> Command:
    return Command(name, words, help_text, offline.run, partial(offline.options, name), is_legacy=True)


_PERMISSION: Final = "ROLE read|write|readwrite KEY [RANGE_END]"
_C: Final = Command

COMMANDS: Final = (
    _C("get", "KEY [RANGE_END]", "Get a key or a range of keys.", keys.run_get, keys.get_options),
    _C("put", "KEY [VALUE]", "Put a key, with a value from stdin if none is given.", keys.run_put,
       keys.put_options),
    _C("del", "KEY [RANGE_END]", "Delete a key or a range of keys.", keys.run_del, keys.del_options),
    _C("txn", "", "Commit a transaction read from stdin.", txn.run_txn, txn.txn_options),
    _C("compaction", "REVISION", "Compact the history before a revision.", keys.run_compaction,
       keys.compaction_options),
    _C("watch", "[KEY] [RANGE_END] [-- COMMAND]", "Print changes as they happen.", watching.run_watch,
       watching.watch_options),
    _C("lock", "NAME [COMMAND...]", "Acquire a lock and hold it.", locks.run_lock, locks.lock_options),
    _C("elect", "ELECTION [PROPOSAL]", "Campaign in an election, or observe it.", locks.run_elect,
       locks.elect_options),
    _C("make-mirror", "DESTINATION", "Copy keys and all changes to another cluster.", mirror.run_mirror,
       mirror.mirror_options),
    _C("ls", "[PREFIX]", "List one level of the keys, with counts.", space.run_ls, space.ls_options,
       needs_full_name=True),
    _C("du", "[PREFIX]", "Print the space that prefixes and keys use.", space.run_du, space.du_options,
       needs_full_name=True),
    _C("export", "[PREFIX]", "Print keys as lines of JSON.", transfer.run_export, transfer.export_options),
    _C("import", "", "Put the keys of a file, which is read from stdin.", transfer.run_import,
       transfer.import_options),
    _C("history", "KEY", "Print all changes of a key.", transfer.run_history, transfer.history_options),
    _C("diff", "[PREFIX]", "Print which keys differ since a revision.", transfer.run_diff,
       transfer.diff_options),
    _C("revert", "PREFIX", "Revert the keys with a prefix to an earlier revision or time.", revert.run_revert,
       revert.revert_options, needs_full_name=True),
    _C("audit", "[KEY]", "Print who has changed keys, from the audit logs.", audit.run_audit,
       audit.audit_options, needs_full_name=True),
    _C("slow", "", "Print the recent slow requests, and where their time went.", slow.run_slow,
       slow.slow_options, needs_full_name=True),
    _C("doctor", "", "Diagnose problems, and say how to fix them.", doctor.run_doctor, needs_full_name=True),
    _C("scrub", "", "Check members' files for damage, and compare their data.", scrub.run_scrub,
       endpoints.endpoint_options, needs_full_name=True),
    _C("top", "", "Show which clients cause the load.", top.run_top, top.top_options, needs_full_name=True),
    _C("move-leader", "MEMBER", "Transfer leadership to another member.", members.run_move_leader),
    _C("defrag", "", "Free the disk space of deleted data.", maintenance.run_defrag, offline.defrag_options),
    _C("endpoint health", "", "Check that endpoints are healthy.", endpoints.run_health,
       endpoints.endpoint_options),
    _C("endpoint status", "", "Print endpoints' status.", endpoints.run_status, endpoints.endpoint_options),
    _C("endpoint hashkv", "", "Print the hash of endpoints' keys.", endpoints.run_hashkv,
       endpoints.hashkv_options),
    _C("member add", "NAME", "Add a member.", members.run_add, members.add_options),
    _C("member remove", "MEMBER", "Remove a member.", members.run_remove),
    _C("member update", "MEMBER", "Change a member's peer URLs.", members.run_update, members.update_options),
    _C("member promote", "MEMBER", "Promote a learner to a voting member.", members.run_promote,
       members.promote_options),
    _C("member list", "", "Print the members.", members.run_list, members.list_options),
    _C("lease grant", "TTL", "Grant a lease.", leases.run_grant),
    _C("lease revoke", "LEASE", "Revoke a lease and delete its keys.", leases.run_revoke),
    _C("lease timetolive", "LEASE", "Print the remaining TTL of a lease.", leases.run_time_to_live,
       leases.time_to_live_options),
    _C("lease list", "", "Print the leases.", leases.run_list),
    _C("lease prune", "", "Revoke the leases that have no keys, after a preview.", lease_prune.run_prune,
       lease_prune.options),
    _C("lease keep-alive", "LEASE", "Keep renewing a lease.", leases.run_keep_alive,
       leases.keep_alive_options),
    _C("alarm list", "", "Print the alarms.", maintenance.run_alarm_list),
    _C("alarm disarm", "", "Disarm all alarms.", maintenance.run_alarm_disarm),
    _C("snapshot save", "FILENAME|--stdout", "Save a backup of a member's database.",
       maintenance.run_snapshot_save, maintenance.snapshot_save_options),
    _offline("snapshot status", "BACKUP|-", "Describe a backup, as kvorumutl does."),
    _offline("snapshot restore", "BACKUP|-", "Restore a backup, as kvorumutl does."),
    _offline("backup", "", "Copy a member with its v2 keys, as kvorumutl does."),
    _C("downgrade validate", "VERSION", "Ask whether the cluster can be downgraded.",
       maintenance.run_downgrade_validate),
    _C("downgrade enable", "VERSION", "Permit older members to join.", maintenance.run_downgrade_enable),
    _C("downgrade cancel", "", "Cancel a downgrade that has not finished.", maintenance.run_downgrade_cancel),
    _C("check perf", "", "Test write throughput and latency.", check.run_perf, check.perf_options),
    _C("check datascale", "", "Measure the memory that data takes.", check.run_datascale,
       check.datascale_options),
    _C("user add", "USER[:PASSWORD]", "Add a user.", users.run_user_add, users.add_options),
    _C("user delete", "USER", "Delete a user.", users.run_user_delete),
    _C("user get", "USER", "Print a user's roles.", users.run_user_get, users.get_options),
    _C("user list", "", "Print all users.", users.run_user_list),
    _C("user passwd", "USER", "Change a user's password.", users.run_user_password, users.password_options),
    _C("user grant-role", "USER ROLE", "Grant a role to a user.", users.run_user_grant_role),
    _C("user revoke-role", "USER ROLE", "Revoke a role from a user.", users.run_user_revoke_role),
    _C("role add", "ROLE", "Add a role.", users.run_role_add),
    _C("role delete", "ROLE", "Delete a role.", users.run_role_delete),
    _C("role get", "ROLE", "Print a role's permissions.", users.run_role_get),
    _C("role list", "", "Print all roles.", users.run_role_list),
    _C("role grant-permission", _PERMISSION, "Permit a role to use keys.", users.run_role_grant_permission,
       users.permission_options),
    _C("role revoke-permission", "ROLE KEY [RANGE_END]", "Revoke a permission from a role.",
       users.run_role_revoke_permission, users.permission_options),
    _C("auth enable", "", "Enable authentication.", users.run_auth_enable, users.enable_options),
    _C("auth disable", "", "Disable authentication.", users.run_auth_disable),
    _C("auth status", "", "Print whether authentication is enabled.", users.run_auth_status),
    _C("version", "", "Print the version.", about.run_version),
    _C("options", "", "Print the flags that all commands have.", about.run_options),
    _C("completion", "bash|zsh|fish|powershell", "Print a shell completion script.",
       about.run_completion),
)  # fmt: skip
