"""Hashes a member's data for a comparison, in steps whose rests grow with the member's load.

Members cannot stop at the same log index, so a digest says for each part which state it describes. The keys
have a history, and are hashed up to the revision that the asking member names. Users, leases and the v2 tree
have none, so they can be compared only if they have not changed between the two digests.
"""

import json
from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any, Final, NamedTuple, final

from kvorum.base import limits
from kvorum.base.steps import Steps
from kvorum.features.scrub.pace import Pace
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse, error_response
from kvorum.runtime.scheduler import scheduler_of
from kvorum.runtime.tasks import checkpoint
from kvorum.runtime.timers import pause
from kvorum.server.checks.state_hash import LEASES, USERS, V2_KEYS, hash_tables
from kvorum.server.maintenance.precedence import GaveWayError, Hold
from kvorum.server.node import Node
from kvorum.storage.damage import DamageError
from kvorum.storage.mvcc.backend import SnapshotExpiredError
from kvorum.storage.mvcc.maintenance.hash import HashKvJob
from kvorum.telemetry.logging import hex_id

PATH: Final = "/members/digest"
NO_KEYS: Final = -1
"""In place of the hash of a compacted store without keys, which depends on the compaction's progress."""

_CATCH_UP_SECONDS: Final = 10.0
_STEP_RECORDS: Final = 500


class Digest(NamedTuple):
    """The state of a member after one log entry."""

    member: str
    applied_index: int
    revision: int
    compact_revision: int
    auth_revision: int
    keys: int | None
    """The hash up to the requested revision, or None if the member does not have that revision."""
    tables: dict[str, tuple[int, str]]
    """For each other part, a number that rises with each change, and the hash."""


class NoDigestError(Exception):
    """The member has no digest now, but may have one at the next attempt."""


def parse_digest(fields: dict[str, Any]) -> Digest:
    """Read another member's digest, and ignore the fields of later releases. Raises ValueError."""
    try:
        index, revision, compacted, auth = (int(fields[name]) for name in Digest._fields[1:5])
        keys = None if fields["keys"] is None else int(fields["keys"])
        tables = {name: (int(version), str(value)) for name, (version, value) in fields["tables"].items()}
        return Digest(str(fields["member"]), index, revision, compacted, auth, keys, tables)
    except (KeyError, TypeError, AttributeError, OverflowError) as error:
        raise ValueError(f"not a digest: {error!r}") from error


@final
class Digests:
    def __init__(self, node: Node, pace: Pace, clock: Callable[[], float]) -> None:
        """``clock`` measures a step. That of the event loop may count only whole milliseconds."""
        self._node: Final = node
        self._pace: Final = pace
        self._clock: Final = clock
        self._has_given_way = False
        """Whether the last hash had to. The next one then hurries from its start."""
        self.is_stopped = False
        """Whether the store is about to be closed."""
        self.when_suspected: Callable[[], None] = lambda: None
        """Called when another member asks again, because this member's last digest was different."""

    async def of(self, revision: int, applied_index: int) -> Digest:
        """Return a digest of a state that has the entry at ``applied_index``, with keys up to ``revision``.

        Raises:
            NoDigestError: the member lags behind, its database was replaced or enlarged, or it gave way.
            DamageError: a record is damaged.
        """
        node, store = self._node, self._node.store
        deadline = node.timers.time() + _CATCH_UP_SECONDS
        while node.position.applied_index < applied_index or store.must_wait():
            if node.timers.time() > deadline:
                raise NoDigestError("it has not applied the recent log entries")
            await pause(node.timers, limits.HASH_POLL_SECONDS)
        if not self.is_stopped and store.dirty:
            node.ready.run_or_stop_member(store.commit)
        if self.is_stopped or store.dirty:
            raise NoDigestError("it is stopping")
        try:
            return await self._compute(revision)
        except SnapshotExpiredError:
            raise NoDigestError("its database was enlarged or defragmented meanwhile") from None
        except GaveWayError:
            self._has_given_way = True
            raise NoDigestError("it had to give way to a compaction near the quota") from None

    async def _compute(self, revision: int) -> Digest:
        """Hash the state of this moment. Nothing may wait before the job and the snapshot exist."""
        node, store = self._node, self._node.store
        assert not store.dirty, "the hashed commit has all applied entries"
        index, auth_revision, generation = store.applied.index, node.auth.store.revision, store.generation
        is_enabled = node.auth.store.enabled  # enabling does not raise the revision
        versions = {USERS: 2 * auth_revision + is_enabled, LEASES: index}
        if node.v2.is_complete:
            versions[V2_KEYS] = node.v2.index
        member = hex_id(node.position.member_id)
        digest = Digest(member, index, store.revision, store.compact_revision, auth_revision, None, {})
        with ExitStack() as held:
            hold = held.enter_context(node.background_jobs.precedence.holding("a scrub"))
            has_revision = store.compact_revision <= revision <= store.revision
            job = held.enter_context(store.hash_kv_job(revision)) if has_revision else None
            with store.backend.snapshot() as view:  # it keeps free pages from reuse, so it comes first
                steps = hash_tables(view, for_archive=False)
                hashes = await self._finish(steps, generation, hold, keeps_pages=True)
            hashes[USERS] += f" {is_enabled}"
            digest.tables.update((name, (version, hashes[name])) for name, version in versions.items())
            if job is None:
                return digest
            keys = await self._finish(_hash_keys(job), generation, hold, keeps_pages=False)
        self._has_given_way = False
        return digest._replace(keys=keys)

    async def _finish[T](self, steps: Steps[T], generation: int, hold: Hold, *, keeps_pages: bool) -> T:
        """Run the steps. ``keeps_pages`` says that they have a read transaction."""
        store, timers = self._node.store, self._node.timers
        with closing(steps):
            while True:
                async with self._pace.turn:
                    if self.is_stopped or store.generation != generation:
                        raise NoDigestError("it is stopping, or has received a snapshot")
                    hold.check()
                    if store.must_wait():
                        await pause(timers, limits.HASH_POLL_SECONDS)
                        continue
                    started = self._clock()
                    try:
                        next(steps)
                    except StopIteration as end:
                        result: T = end.value
                        return result
                    # The hashes share the turn, so none may rest while one must hurry.
                    if self._has_given_way or self._node.background_jobs.precedence.must_hurry:
                        await checkpoint(scheduler_of(timers).long, self)
                    else:
                        await self._pace.rest(self._clock() - started, is_urgent=keeps_pages)

    async def answer(self, request: HttpRequest) -> HttpResponse:
        node = self._node
        if request.header("X-Etcd-Cluster-ID") != hex_id(node.cluster.id):
            return error_response(412, "cluster ID mismatch")
        try:
            asked = json.loads(request.body)
            revision, index = max(1, int(asked["revision"])), int(asked["applied_index"])
        except ValueError, TypeError, KeyError, OverflowError, RecursionError:
            return error_response(400, "error unmarshalling request")
        if asked.get("is_suspected"):
            self.when_suspected()
        try:
            digest = await self.of(revision, index)
        except NoDigestError as error:
            return error_response(503, str(error))
        except DamageError as error:
            node.damage.found(error)
            return error_response(500, "its database is damaged")
        return HttpResponse(200, json.dumps(digest._asdict()).encode(), (APPLICATION_JSON,))


def _hash_keys(job: HashKvJob) -> Steps[int]:
    while not job.step(_STEP_RECORDS):
        yield
    return job.result.hash if job.result.is_comparable else NO_KEYS
