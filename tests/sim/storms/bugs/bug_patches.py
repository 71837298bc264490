"""The patches of the deliberate bugs: each takes a function of the product and returns a wrong version."""

import asyncio
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

from kvorum.api.gate import token_of
from kvorum.cluster.forward import UnknownOutcomeError
from kvorum.cluster.reconfigure import _Waiter
from kvorum.cluster.request_ids import RequestIdGenerator
from kvorum.proto.rpc_pb2 import TxnRequest
from kvorum.raft.rawnode import RawNode
from kvorum.sim.bugs.bug_patches import Function
from kvorum.state.apply.applier import Result
from kvorum.state.apply.decode import txn_of
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.revision import after_main

# --- the disk ---------------------------------------------------------------------------------------------


def position_too_high(original: Function) -> Function:
    """Return a position one index too high."""

    def own_position(get: Function) -> Any:
        position = original(get)
        return type(position)(position.index + 1, position.term, position.conf_state)

    return own_position


def ignore_failed_commit(original: Function) -> Function:
    """Ignore a failed commit and begin another transaction."""

    def commit(backend: Any) -> None:
        try:
            original(backend)
        except BackendError:
            backend._failure = None
            backend.txn.abort()
            backend._begin()

    return commit


# --- reads ------------------------------------------------------------------------------------------------


def repeat_read_context(original: Function) -> Function:
    """Repeat a ReadIndex request with its first context."""
    return lambda reads, now: original(reads, now) and reads._asked.contexts[0]


def answer_on_leader_change(_original: Function) -> Function:
    """Answer the waiting reads instead of failing them."""

    def leader_changed(reads: Any) -> None:
        asked, reads._asked = reads._asked, None
        if asked is not None:
            for read in asked.reads:
                read(None)

    return leader_changed


# --- membership -------------------------------------------------------------------------------------------


def apply_previous_change_again(original: Function) -> Function:
    """Apply the previous change once more."""
    last: dict[int, Any] = {}

    def apply_conf_change(node: RawNode, change: Any) -> Any:
        member = node._raft.id
        before = last.get(member)
        state = original(node, change)
        last[member] = change
        if before is not None and not before.as_v2().leaves_joint() and not node._raft.config.is_joint:
            state = original(node, before)
        return state

    return apply_conf_change


# --- the database -----------------------------------------------------------------------------------------


def always_true(_original: Function) -> Function:
    """Return True."""
    return lambda *arguments: True


def count_free_pages(_original: Function) -> Function:
    """Count the free pages that a compaction left in the file."""
    return lambda backend, cost_bytes, quota_bytes: backend.size + cost_bytes < quota_bytes


def hash_newer_revisions(original: Function) -> Function:
    """Hash all revisions, whatever the requested one."""

    def begin(hasher: Any, store: Any, revision: int, compact_revision: int, **options: Any) -> None:
        original(hasher, store, revision, compact_revision, **options)
        hasher._upper = after_main(1 << 60)

    return begin


# --- leases and watches -----------------------------------------------------------------------------------


def never_demote(original: Function) -> Function:
    """Keep expiring leases after the member lost the leadership."""

    def leader_changed(driver: Any, leader: int) -> None:
        demote = driver.node.lessor.__class__.demote
        driver.node.lessor.__class__.demote = lambda lessor: None
        try:
            original(driver, leader)
        finally:
            driver.node.lessor.__class__.demote = demote

    return leader_changed


def extend_leases_too_long(original: Function) -> Function:
    """Extend leases by ten election timeouts when a member is elected."""
    return lambda lessor, extend, now: original(lessor, 10 * extend, now)


def forward_to_new_leader(_original: Function) -> Function:
    """Queue the proposal, so that it is forwarded to the current leader."""

    def propose_as_leader(proposer: Any, batch: Any) -> None:
        for number, body, done in batch:
            proposer.propose(number, body, done)

    return propose_as_leader


def renew_on_follower(_original: Function) -> Function:
    """Acknowledge renewals on a follower, without sending them."""

    async def ask(_remote: Any, lease_ids: list[int]) -> list[int]:
        return [1] * len(lease_ids)

    return ask


def skip_leadership_check(_original: Function) -> Function:
    """Answer without asking the other members."""

    async def confirm_leadership(leases: Any, **_: bool) -> bool:
        leads: bool = leases._is_primary()
        return leads

    return confirm_leadership


def drop_first_change(original: Function) -> Function:
    """Leave out the first change that was read."""

    def read_changes(*arguments: Any) -> Any:
        changes, reached = original(*arguments)
        return changes[1:], reached

    return read_changes


def restart_too_early(original: Function) -> Function:
    """Restart the watcher one revision too early."""

    def park(deliverer: Any, watchers: Any, revision: int) -> None:
        original(deliverer, watchers, max(1, revision - 1))

    return park


def drop_second_fragment(original: Function) -> Function:
    """Leave out the second fragment if there are three or more."""

    def fragments(*arguments: Any) -> Any:
        parts = original(*arguments)
        return parts if len(parts) < 3 else [parts[0], *parts[2:]]

    return fragments


def deliver_twice(original: Function) -> Function:
    """Deliver every sixteenth revision twice."""

    def deliver(deliverer: Any, lot: Any, batch: Any, revision: int, bound: int) -> Any:
        if revision % 16 == 0:
            original(deliverer, lot, batch, revision, bound)
        return original(deliverer, lot, batch, revision, bound)

    return deliver


# --- long entries -----------------------------------------------------------------------------------------


def read_unfinished_revision(_original: Function) -> Any:
    """Let reads at the current revision see the finished part of the next one."""

    def head(store: Any) -> int:
        writing = None if store.paused else store._writing
        return int(store.revision if writing is None else writing.revision)

    return property(head)


# --- bugs that the server once had --------------------------------------------------------------------------

SHORT_RECORD_BYTES = 2000
"""The record size that the log's reader rejects as damage. The real limit was 10 MiB."""


def start_at_same_id(original: Function) -> Function:
    """Start the request IDs of all members at the same number, at each start."""

    def begin(ids: RequestIdGenerator, _random_start: int) -> None:
        original(ids, 1 << 40)

    return begin


def apply_request_of_same_id(_original: Function) -> Function:
    """Apply the request of the waiting call with this ID, whatever the entry holds."""

    def parsed(proposals: Any, request_id: bytes, _data: bytes) -> object:
        waiting = proposals._pending.get(request_id)
        return None if waiting is None else waiting.parsed

    return parsed


def answer_call_of_same_id(_original: Function) -> Function:
    """Answer the waiting call with this ID, whatever it has proposed."""

    def applied(proposals: Any, request_id: bytes, _data: bytes, result: Result) -> None:
        waiting = proposals._pending.pop(request_id, None)
        if waiting is not None:
            proposals._answer(waiting, result)

    return applied


def campaign_at_every_tick(_original: Function) -> Function:
    """Start another election while the vote of the last one is being written."""
    return lambda raft: False


def reject_long_records(original: Function) -> Function:
    """Reject long records, although the writer writes them."""

    def advance(decoder: Any) -> bool:
        found: bool = original(decoder)
        if found and len(decoder.data) > SHORT_RECORD_BYTES:
            raise decoder._damaged("an impossible length field", decoder.start + 8)
        return found

    return advance


def look_up_alarm_name(_original: Function) -> Function:
    """Look up the name of an alarm's type, which fails for an unknown type."""

    def type_of(number: int) -> int:
        if number > 2:
            raise ValueError(f"an alarm of type {number}")
        return number

    return type_of


def skip_undo(_original: Function) -> Function:
    """Keep the changes that a transaction made before it failed."""

    def undo(transaction: Any) -> Iterator[None]:
        transaction.end()
        yield from ()

    return undo


def begin_term_at_any_empty_entry(_original: Function) -> Function:
    """Extend all leases at every empty entry, such as that of a rejected membership change."""

    def begin_term(queue: Any) -> None:
        if queue._position.is_leader:
            queue._position.begun_term = queue._position.term
            queue._leases.begin_term()

    return begin_term


def treat_tombstones_as_older(original: Function) -> Function:
    """Treat the tombstones of the compacted revision as older ones."""
    return lambda index, key, revision, compacted, bound: original(index, key, revision, bound, bound)


def send_early_progress(_original: Function) -> Function:
    """Send progress to a stream although one of its watches begins later."""
    return lambda stream: False


def retry_every_post(original: Callable[..., Any]) -> Function:
    """Retry every POST when the connection breaks before the response."""

    async def request(*arguments: Any, **options: Any) -> Any:
        return await original(*arguments, **{**options, "repeatable": True})

    return request


def keep_ignored_snapshots(_original: Function) -> Function:
    """Keep the databases of snapshots that Raft has ignored."""
    return lambda sink, index: None


def drop_uncommitted_entries(original: Callable[..., Any]) -> Function:
    """Discard the entries that the log on disk does not mark as committed."""

    def remove_other_members(recovered: Any, applied: int, *arguments: Any) -> Any:
        commit = max(recovered.state.commit, applied)
        entries = [entry for entry in recovered.entries if entry.index <= commit]
        return original(recovered._replace(entries=entries), applied, *arguments)

    return remove_other_members


def accept_negative_start(original: Function) -> Function:
    """Start a watch from a negative revision at the beginning of the history."""

    def create(stream: Any, request: Any, now: float) -> Any:
        if request.start_revision < 0:
            request.start_revision = 1
        return original(stream, request, now)

    return create


def answer_before_compaction(_original: Function) -> Function:
    """Do not wait until the compacted revisions are removed."""
    return lambda jobs, callback: callback()


def retry_promotion(original: Function) -> Function:
    """Treat a promotion without a response as one that was not sent."""

    async def promote(client: Any, member_id: int, token: str) -> Any:
        try:
            return await original(client, member_id, token)
        except UnknownOutcomeError:
            return None

    return promote


def parse_with_limited_depth(_original: Function) -> Function:
    """Read a transaction with protobuf's parser alone."""

    def decode(body: bytes) -> Any:
        yield from ()
        return txn_of(TxnRequest.FromString(body))

    return decode


def require_utf_8(original: Function) -> Function:
    """Read a request with protobuf's usual class first, which checks its strings."""

    def parse(kind: Any, body: bytes) -> Any:
        kind.FromString(body)
        return original(kind, body)

    return parse


def log_put_unchanged(_original: Function) -> Function:
    """Log the unknown fields that the client sent."""
    return lambda request: request.SerializeToString()


def call_back_unguarded(_original: Function) -> Function:
    """Let the exception of a callback reach the member's own work."""

    def call_back(_log: Any, callback: Function, *arguments: Any) -> bool:
        callback(*arguments)
        return True

    return call_back


def queue_before_encoding(original: Function) -> Function:
    """Keep a change of members that cannot be encoded, so that the next tick tries again."""

    def propose(changes: Any, change: Any, done: Function, check: Any = None) -> Any:
        try:
            return original(changes, change, done, check)
        except UnicodeEncodeError:
            changes._waiting[0] = _Waiter(change, change, check, changes.timers.time(), done)
            raise

    return propose


def answer_cancelled_hash(original: Function) -> Function:
    """Set the result of a cancelled hash inside the member's own work."""

    async def run(hashes: Any, *arguments: Any, **options: Any) -> Any:
        try:
            return await original(hashes, *arguments, **options)
        except asyncio.CancelledError:
            result = asyncio.get_running_loop().create_future()
            result.cancel()
            hashes._run_or_stop_member(lambda: result.set_result(None))
            raise

    return run


def raise_for_dropped_line(original: Function) -> Function:
    """Let the error of a log's output reach the code that logs."""

    def write(log: Any, *arguments: Any) -> None:
        dropped = log._sink.dropped
        original(log, *arguments)
        if log._sink.dropped > dropped:
            raise ValueError("I/O operation on closed file")

    return write


# --- permissions ------------------------------------------------------------------------------------------


def skip_catching_up(_original: Function) -> Function:
    """Do not wait for the entries that the leader has committed."""

    async def catch_up(_reader: Any, **_options: bool) -> None:
        pass

    return catch_up


def take_no_turn(_original: Function) -> Function:
    """Confirm a change of members at once, although it may then wait for other changes."""

    async def in_turn(_reconfigure: Any, confirm: Function | None, change: Function, **_: object) -> Any:
        if confirm is not None:
            await confirm()
        return await change()

    return in_turn


def allow_calls_from_before_authentication(original: Function) -> Function:
    """Skip the check after a read has waited, if the call has no token."""

    def check_request(gate: Any, call: Any, request: Any) -> None:
        if token_of(call.request.fields) is not None:
            original(gate, call, request)

    return check_request


# --- locks ------------------------------------------------------------------------------------------------


def never_put_again(_original: Function) -> Function:
    """Let a repeated lock call use its key as it is."""
    return lambda queues, found: not queues.client.exists(found.key, found.create_revision)


def delete_the_oldest_key_too(original: Function) -> Function:
    """Delete the key of a repeated lock call also if the older key is gone by then."""

    def delete(client: Any, key: bytes, conditions: list[Any], done: Function) -> None:
        original(client, key, conditions[:1], done)

    return delete


def always_false(_original: Function) -> Function:
    """Return False."""
    return lambda *arguments: False


def apply_the_logged_form(original: Function) -> Function:
    """Ignore a client's transaction that is not parsed, and use its entry."""
    return lambda body, proposed: original(body, None if isinstance(proposed, bytes) else proposed)


def continue_after_store_index(original: Function) -> Function:
    """Let a v2 stream with past events continue after the store's index."""

    def watch(hub: Any, key: str, recursive: bool, stream: bool, since: int, store_index: int) -> Any:
        watcher = original(hub, key, recursive, stream, since, store_index)
        if watcher.events:
            watcher.since = store_index + 1
        return watcher

    return watch


def catch_nothing(_original: Any) -> Any:
    """Replace the errors of an ``except`` clause by none."""
    return ()


def without_memory_error(errors: Any) -> Any:
    """Remove MemoryError from some errors."""
    return tuple(error for error in errors if error is not MemoryError)


def keep_the_dial_timeout(original: Function) -> Function:
    """Give a TLS handshake only the rest of the time for the connection."""
    return lambda client, url, _deadline: original(client, url, SimpleNamespace(reschedule=lambda _: None))
