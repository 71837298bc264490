"""Dispatches committed requests to their operations: one request in, one result out, for any request.

An entry that is committed stays in the log, and is applied again at every start. An exception would therefore
stop every member permanently. So an operation has two outcomes: a change of state, or an error that is the
same on every member and has changed nothing.

- An operation first reads and checks. It raises ``EtcdError`` only before it writes, or for a response that
  is too large.
- All writes to keys are one transaction, which is rolled back if any of them fails.
- Any other exception is a bug, or caused by a request that no member writes. It is logged, and the result is
  ``ERR_NOT_APPLIED``. All members have the same bytes and the same state, so they get the same result.

``apply`` itself only raises for causes outside the entry (``_FATAL``): a failing disk, a damaged record, a
lack of memory, an error in the watch hub (``NotifyError``) or in a range that only this member runs
(``RangeFailedError``), and failpoints. After a restart or a repair, the entry can be applied.
"""

from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, Protocol, final

from kvorum import errors
from kvorum.base.pieces import Keep, Piece, joined, keep_in_memory
from kvorum.base.steps import Steps, finish
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.go_strings import readable_text, with_bytes
from kvorum.proto.membership_pb2 import (
    ClusterMemberAttrSetRequest,
    ClusterVersionSetRequest,
    DowngradeInfoSetRequest,
)
from kvorum.proto.revision_skip_pb2 import RevisionSkip
from kvorum.proto.rpc_pb2 import (
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    AlarmType,
    CompactionRequest,
    LeaseCheckpointRequest,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
)
from kvorum.runtime import failpoint
from kvorum.runtime.out_of_memory import raise_if_out_of_memory
from kvorum.state import request_numbers
from kvorum.state.apply import access, decode, kv, txn
from kvorum.state.apply.alarms import Alarms
from kvorum.state.apply.auth import AuthApplier
from kvorum.state.apply.operations import KvOp, TxnOp
from kvorum.state.apply.revision_skip import revision_after
from kvorum.state.apply.v2 import V2Applier, V2Outcome
from kvorum.state.auth import identity as identities
from kvorum.state.lease.lessor import Lessor
from kvorum.storage.mvcc.backend import ReadError
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.keyvalue import key_of, lease_of
from kvorum.storage.mvcc.scan import STEP_BYTES, STEP_KEYS, CompactedError, FutureRevisionError
from kvorum.storage.mvcc.store import Store
from kvorum.storage.mvcc.write import WriteTxn
from kvorum.storage.v2.event import V2Event
from kvorum.telemetry.logging import Logger

STEPS_AT_ONCE: Final = 4
"""Steps of a request that run without a pause: about 2,000 keys, or 16 MB of large values."""


_JOINED_BYTES: Final = 64 * 1024
"""Responses up to this size are joined into one piece."""
_DROPPED_AT_ONCE: Final = 32 * STEP_KEYS
"""The number of changes of a transaction that are freed in one step."""


class MembershipWriter(Protocol):
    """The changes that entries make to the membership (``cluster/membership.py``)."""

    def set_version(self, version: str) -> None:
        """Set the cluster version."""

    def set_downgrade(self, enabled: bool, target: str) -> None:
        """Set whether the cluster may be downgraded, and to which version."""

    def set_attributes(self, member_id: int, name: str, client_urls: list[str], *, by_v2: bool) -> None:
        """Set a member's name and client URLs."""

    def has_served(self) -> bool:
        """Return whether any member has published client URLs."""


class Observers(Protocol):
    """Callbacks for changes of keys (``server/key_observers.py``)."""

    size: int
    """The number of callbacks."""

    def notify(self, changes: Sequence[bytes]) -> Steps[None]:
        """Call the callbacks for the changes of a revision."""


@final
class Result:
    """The result of a request: an error, or the header's revision and the response without its header.

    ``value`` is the result of a v2 request: an Event, a V2Error, or None. A long response continues in
    ``rest``.
    """

    __slots__ = ("body", "error", "rest", "revision", "value")

    def __init__(
        self,
        revision: int,
        body: bytes,
        error: errors.EtcdError | None = None,
        value: object = None,
        rest: Sequence[Piece] = (),
    ) -> None:
        self.revision = revision
        self.body = body
        self.rest = rest
        self.error = error
        self.value = value


class NotifyError(Exception):
    """The watch hub failed after a revision was written, so watchers would miss events from now on."""


_FATAL: Final = (
    BackendError,  # includes DamagedDatabaseError, although that is an EtcdError too
    ReadError,
    OSError,
    MemoryError,
    NotifyError,
    txn.RangeFailedError,
    failpoint.FailpointPanicError,
)
"""Errors that stop the member."""
ERR_NOT_APPLIED: Final = errors.known_error(
    errors.UNKNOWN, "etcdserver: the request cannot be applied and has changed nothing"
)
"""The result of a request that no member of this version writes. In etcd, all members panic."""


type Answer = tuple[int, bytes]
"""The header's revision, and the response without its header."""
type LongAnswer = Steps[tuple[int, list[Piece]]]
"""Steps that return an ``Answer`` with the response in pieces."""


def _in_pieces(answer: tuple[int, list[Piece]]) -> Result:
    """Return the Result for a response in pieces. The pieces of a short response are joined."""
    revision, pieces = answer
    if len(pieces) == 1 and isinstance(pieces[0], bytes):
        return Result(revision, pieces[0])
    if sum(map(len, pieces)) <= _JOINED_BYTES:
        return Result(revision, joined(pieces))
    return Result(revision, joined(pieces[:1]), rest=pieces[1:])


def _answer_after(steps: Steps[None] | None, revision: int, pieces: list[Piece]) -> LongAnswer:
    if steps is not None:
        yield from steps
    return revision, pieces


def _without_response(_: None) -> Result:
    return Result(0, b"")


def _of_v2(outcome: V2Outcome) -> Result:
    return Result(0, b"", value=outcome)


@final
class LocalWork:
    """Steps that only this member runs between two log entries. They must not raise.

    The member proposes an entry without effect, and passes an object of this class as the parsed request. The
    other members see only the entry.
    """

    __slots__ = ("begin",)

    def __init__(self, begin: Callable[[], Steps[None]]) -> None:
        self.begin: Final = begin


@final
class LongRequest:
    """A request that is applied in many steps. The loop may run between them, but no other entry."""

    __slots__ = ("_applier", "_number", "_result_of", "_returned", "_steps")

    def __init__[T](
        self, applier: Applier, number: int, steps: Steps[T], result_of: Callable[[T], Result]
    ) -> None:
        self._applier: Final = applier
        self._number: Final = number
        self._result_of: Final[Callable[[Any], Result]] = result_of
        self._returned: Final[list[Any]] = []
        self._steps: Final = _keep_returned(steps, self._returned)

    def step(self) -> Result | None:
        """Run one step. Returns the result after the last one, else None.

        Raises:
            BackendError: the disk failed.
        """
        try:
            for _ in self._steps:
                return None
        except _FATAL:
            raise
        except Exception as error:
            return self._applier.failed(self._number, error)
        return self._result_of(self._returned[0])

    def close(self) -> None:
        """Give up the remaining steps, and release the revisions that they read."""
        self._steps.close()


def _keep_returned[T](steps: Steps[T], returned: list[T]) -> Steps[None]:
    """Run the steps. To catch their StopIteration instead would cost each transaction a traceback."""
    returned.append((yield from steps))


@final
class Applier:
    """Applies requests to the store, the leases, the users and the membership, in the given order.

    Args:
        notify: called with ``(revision, changes)`` after each revision is written.
        observers: called after ``notify``, in steps if a revision has many changes or observers.
        clock: tells the lessor when leases expire; no stored data depends on it.
        v2: applies v2 requests, which are unknown without it.
        is_awaited: returns whether a call waits for the response to the current request.
        keep: keeps the pieces of large responses. It must not raise.
        skipped: called after the store has skipped revisions, with whether the start was forced.
    """

    def __init__(
        self,
        store: Store,
        membership: MembershipWriter,
        lessor: Lessor,
        auth: AuthApplier,
        notify: Callable[[int, Sequence[bytes]], None],
        observers: Observers,
        clock: Callable[[], float],
        log: Logger,
        v2: V2Applier | None = None,
        is_awaited: Callable[[], bool] = lambda: True,
        keep: Keep = keep_in_memory,
        skipped: Callable[[bool], None] = lambda _is_forced: None,
    ) -> None:
        self.alarms: Final = Alarms(store.table(b"alarm"))
        self._request_bytes = 0
        self.is_awaited = is_awaited
        self._keep: Final = keep
        self._skipped: Final = skipped
        self._store: Final = store
        self._lessor: Final = lessor
        self._notify: Final = notify
        self._observers: Final = observers
        self._clock: Final = clock
        self._membership: Final = membership
        self._v2: Final = v2
        self._log: Final = log
        self._auth: Final = auth
        self._users: Final = auth.store
        self._operations: Final[dict[int, Callable[[bytes, object], Answer | LongAnswer]]] = {
            request_numbers.RANGE: self._range,
            request_numbers.COMPACTION: self._compaction,
            request_numbers.LEASE_GRANT: self._lease_grant,
            request_numbers.LEASE_REVOKE: self._lease_revoke,
            request_numbers.LEASE_CHECKPOINT: self._lease_checkpoint,
            request_numbers.ALARM: self._alarm,
            request_numbers.CLUSTER_VERSION_SET: self._cluster_version_set,
            request_numbers.CLUSTER_MEMBER_ATTR_SET: self._cluster_member_attr_set,
            request_numbers.DOWNGRADE_INFO_SET: self._downgrade_info_set,
            request_numbers.REVISION_SKIP: self._revision_skip,
            **auth.operations,
        }

    def apply(self, number: int, body: bytes, parsed: object = None, identity: bytes = b"") -> Result:
        """Apply the request ``body`` from field ``number`` of an InternalRaftRequest.

        ``parsed`` is the request of the member that proposed it: a typed request (``operations.py``), the
        bytes of a transaction, or None. ``identity`` is the user's encoded ``Identity``.

        Raises:
            BackendError: the disk failed.
        """
        result = self.begin(number, body, parsed, identity)
        while isinstance(result, LongRequest):
            result = result.step() or result
        return result

    def begin(
        self, number: int, body: bytes, parsed: object = None, identity: bytes = b""
    ) -> Result | LongRequest:
        """Apply a request like ``apply``, but return a LongRequest with the remaining steps if it is long."""
        self._request_bytes = len(body)
        try:
            if isinstance(parsed, LocalWork):
                return self._start(number, parsed.begin(), _without_response)
            if number == request_numbers.V2 and self._v2 is not None:
                outcome = self._v2.begin(body, parsed)
                if isinstance(outcome, V2Event) or not isinstance(outcome, Generator):  # the first is faster
                    return _of_v2(outcome)
                return self._start(number, outcome, _of_v2)
            answer = self._dispatch(number, body, parsed, identity)
        except _FATAL:
            raise
        except Exception as error:
            return self.failed(number, error)
        if isinstance(answer, tuple):
            return Result(answer[0], answer[1])
        return self._start(number, answer, _in_pieces)

    def _dispatch(self, number: int, body: bytes, parsed: object, identity: bytes) -> Answer | LongAnswer:
        if number == request_numbers.PUT:
            return self._put(body, parsed, identity)
        if number == request_numbers.TXN:
            return self._txn(body, parsed, identity)
        if number == request_numbers.DELETE_RANGE:
            return self._delete_range(body, parsed, identity)
        operation = self._operations.get(number)
        if operation is None:
            raise LookupError("unknown request")
        if self._users.enabled:
            refusal = self._auth.refusal(number, body, parsed, identity)
            if refusal is not None:
                raise refusal
        return operation(body, parsed)

    def _authorize(self, request: KvOp, identity: bytes) -> None:
        """Check the permissions of the entry's user. Authentication must be enabled."""
        refusal = access.refusal(self._users, self._lessor, identities.decode(identity), request)
        if refusal is not None:
            raise refusal

    def _start[T](
        self, number: int, steps: Steps[T], result_of: Callable[[T], Result]
    ) -> Result | LongRequest:
        """Run the first steps. Returns the result if there are no more."""
        request = LongRequest(self, number, steps, result_of)
        for _ in range(STEPS_AT_ONCE):
            result = request.step()
            if result is not None:
                return result
        return request

    def failed(self, number: int, error: Exception) -> Result:
        """Return the result of a request that has raised an error and changed nothing."""
        if isinstance(error, errors.EtcdError):
            # Tracebacks would keep the callers' entries in memory until a garbage collection.
            error.__context__ = None
            return Result(0, b"", error.with_traceback(None))
        raise_if_out_of_memory(error, self._request_bytes)
        self._log.error("ignored a log entry that cannot be applied", request_field=number, error=error)
        return Result(0, b"", ERR_NOT_APPLIED())

    def _write(self, change: Callable[[WriteTxn], LongAnswer]) -> LongAnswer:
        """Run ``change`` in a transaction, and undo it if it fails."""
        transaction = self._store.write()
        failure = None
        try:
            answer = yield from change(transaction)
        except Exception as error:
            failure = error
        if failure is not None:
            yield from self._undo(transaction, failure)
            raise failure
        publishing = self._end(transaction)
        if publishing is not None:
            yield from publishing
        return answer

    def _undo(self, transaction: WriteTxn, error: Exception) -> Steps[None]:
        if isinstance(error, (BackendError, ReadError)):
            self._store.abandon_write()
        else:
            yield from transaction.undo()

    def _end(self, transaction: WriteTxn) -> Steps[None] | None:
        """End a transaction, and tell leases, watchers and observers. Returns the remaining steps."""
        if failpoint.enabled:
            failpoint.hit("beforeWritebackBuf")
        transaction.end()
        if failpoint.enabled:
            failpoint.hit("afterWritebackBuf")
        changes = transaction.changes
        if not changes:
            return None
        if len(changes) > 1 and (len(changes) > STEP_KEYS or sum(map(len, changes)) > 2 * STEP_BYTES):
            return self._publish_in_steps(transaction)
        if len(self._lessor):
            for change in changes:
                self._update_lease(change)
        self._notify_watchers(transaction.main, changes)
        return self._observers.notify(changes) if self._observers.size else None

    def _publish_in_steps(self, transaction: WriteTxn) -> Steps[None]:
        changes = transaction.changes
        if len(self._lessor):
            size = 0
            for change in changes:
                self._update_lease(change)
                size += len(change) + STEP_BYTES // STEP_KEYS
                if size >= STEP_BYTES:
                    size = 0
                    yield
        self._notify_watchers(transaction.main, changes)
        if self._observers.size:
            yield from self._observers.notify(changes)
        while changes:  # freeing all of them at once would also take long
            del changes[-_DROPPED_AT_ONCE:]
            if changes:
                yield

    def _notify_watchers(self, revision: int, changes: Sequence[bytes]) -> None:
        """Notify watchers. An error is fatal, because the revision is already written."""
        try:
            self._notify(revision, changes)
        except Exception as error:
            raise NotifyError(f"the watch hub failed at revision {revision}") from error

    def _update_lease(self, change: bytes) -> None:
        lease = lease_of(change)
        # Data from etcd can have keys with a lease that does not exist, and a put can keep such a lease.
        if lease and lease in self._lessor:
            self._lessor.attach(key_of(change), lease)
        else:
            self._lessor.detach(key_of(change))

    def _put(self, body: bytes, parsed: object, identity: bytes) -> Answer | LongAnswer:
        request = decode.put_of_entry(body, parsed)
        if self._users.enabled:
            self._authorize(request, identity)
        self.alarms.refuse_growth()
        if request.lease:  # outside a transaction, the lease is checked before the key, as in etcd
            kv.check_lease(request, self._lessor)
        if request.ignore_value or request.ignore_lease:
            kv.check_key(self._store.read(), request)
        transaction = self._store.write()
        try:
            response = kv.put(transaction, request)
        except Exception as error:
            finish(self._undo(transaction, error))
            raise
        publishing = self._end(transaction)
        main = transaction.main
        if request.prev_kv and len(response) > _JOINED_BYTES and self.is_awaited():
            return _answer_after(publishing, main, [b"", self._keep(response, len(response))])
        return (main, response) if publishing is None else _answer_after(publishing, main, [response])

    def _delete_range(self, body: bytes, parsed: object, identity: bytes) -> LongAnswer:
        request = decode.delete_of_entry(body, parsed)
        if self._users.enabled:
            self._authorize(request, identity)
        self.alarms.refuse_corrupt()
        keep = self._keep if request.prev_kv and self.is_awaited() else None
        return self._write(lambda transaction: kv.delete_range(transaction, request, keep))

    def _txn(self, body: bytes, parsed: object, identity: bytes) -> LongAnswer:
        decoding = decode.txn_of_entry(body, parsed)
        request = decoding if isinstance(decoding, TxnOp) else (yield from decoding)
        if self._users.enabled:
            self._authorize(request, identity)
        if request.cost_bytes:
            self.alarms.refuse_growth()
        else:
            self.alarms.refuse_corrupt()
        execution = txn.TxnRun(self._store.read(), request, self._lessor, self.is_awaited, self._keep)
        transaction, failure = None, None
        try:
            while not execution.decide():
                yield
            transaction = self._store.write()
            while not execution.run(transaction):
                yield
        except GeneratorExit:
            execution.close()
            raise
        except Exception as error:
            if transaction is None:
                raise
            failure = error
        if failure is not None:
            yield from self._undo(transaction, failure)
            raise failure
        publishing = self._end(transaction)
        if publishing is not None:
            yield from publishing
        return self._store.revision, execution.response()

    def _lease_grant(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        self.alarms.refuse_growth()
        request = parse_from_go(LeaseGrantRequest, body)
        ttl = self._lessor.grant(request.ID, request.TTL, self._clock())
        return self._store.revision, LeaseGrantResponse(ID=request.ID, TTL=ttl).SerializeToString()

    def _lease_revoke(self, body: bytes, _parsed: object) -> LongAnswer:
        """Revoke a lease. Its keys are deleted in one transaction, in their order."""
        self.alarms.refuse_corrupt()
        lease_id = parse_from_go(LeaseRevokeRequest, body).ID
        if lease_id not in self._lessor:
            raise errors.ERR_LEASE_NOT_FOUND
        yield from self._write(lambda transaction: self._delete_attached(transaction, lease_id))
        self._lessor.revoke(lease_id)
        return self._store.revision, [b""]

    def _delete_attached(self, transaction: WriteTxn, lease_id: int) -> LongAnswer:
        size = 0
        for key in self._lessor.attached(lease_id):
            cost = len(key) + STEP_BYTES // STEP_KEYS
            if size and size + cost > STEP_BYTES:
                size = 0
                yield
            transaction.delete_range_count(key)
            size += cost
        return 0, [b""]

    def _lease_checkpoint(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        for checkpoint in parse_from_go(LeaseCheckpointRequest, body).checkpoints:
            self._lessor.checkpoint(checkpoint.ID, checkpoint.remaining_TTL, self._clock())
        return self._store.revision, b""

    def _range(self, _body: bytes, _parsed: object) -> tuple[int, bytes]:
        """Read nothing: no client of this member waits for the keys. Kvorum logs only empty ranges."""
        self.alarms.refuse_corrupt()
        return self._store.revision, b""

    def _compaction(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        self.alarms.refuse_corrupt()
        try:
            if failpoint.enabled:
                failpoint.hit("compactBeforeCommitScheduledCompact")
            self._store.compact(parse_from_go(CompactionRequest, body).revision)
            if failpoint.enabled:
                failpoint.hit("compactAfterCommitScheduledCompact")
        except CompactedError:
            raise errors.ERR_COMPACTED from None
        except FutureRevisionError:
            raise errors.ERR_FUTURE_REV from None
        return self._store.revision, b""

    def _alarm(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = parse_from_go(AlarmRequest, body)
        alarms = self.alarms
        answer: list[AlarmMember] = []
        if request.action == AlarmRequest.AlarmAction.GET:
            answer = alarms.of(request.alarm)
        elif request.action == AlarmRequest.AlarmAction.ACTIVATE and request.alarm != AlarmType.NONE:
            answer = [alarms.activate(request.memberID, request.alarm)]
        elif request.action == AlarmRequest.AlarmAction.DEACTIVATE:
            disarmed = alarms.deactivate(request.memberID, request.alarm)
            answer = [] if disarmed is None else [disarmed]
        return 0, AlarmResponse(alarms=answer).SerializeToString()

    def _cluster_version_set(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = with_bytes(ClusterVersionSetRequest).FromString(body)
        self._membership.set_version(readable_text(request.ver))
        return 0, b""

    def _downgrade_info_set(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        request = with_bytes(DowngradeInfoSetRequest).FromString(body)
        self._membership.set_downgrade(request.enabled, readable_text(request.ver))
        return 0, b""

    def _cluster_member_attr_set(
        self, body: bytes, _parsed: object, by_v2: bool = False
    ) -> tuple[int, bytes]:
        request = with_bytes(ClusterMemberAttrSetRequest).FromString(body)
        attributes = request.member_attributes
        self._membership.set_attributes(
            request.member_ID,
            readable_text(attributes.name),
            list(map(readable_text, attributes.client_urls)),
            by_v2=by_v2,
        )
        return 0, b""

    def _revision_skip(self, body: bytes, _parsed: object) -> tuple[int, bytes]:
        skip, before = RevisionSkip.FromString(body), self._store.revision
        if skip.is_forced or not self._membership.has_served():
            self._store.skip_revisions(revision_after(before, skip.clock_revision) - before)
            if self._v2 is not None:
                self._v2.skip_indexes(skip.clock_revision)
            self._log.info("skipped revisions", last_revision=before, current_rev=self._store.revision)
            self._skipped(skip.is_forced)
        # This event begins the v2 tree's new history, by which a watch knows that older indexes are gone.
        return self._cluster_member_attr_set(body, None, by_v2=True)
