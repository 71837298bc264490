"""``--auto-defrag``: gives free pages back to the disk, and ends the member's own NOSPACE alarm.

The two actions are independent. The quota counts no free pages, so a compaction is enough to end the
alarm, also on a disk that has no room for a defragmentation.
"""

import math
import os
from typing import final

from kvorum.api.v3.service import apply_request
from kvorum.base.limits import NOSPACE_FREE_SHARE
from kvorum.features.maintenance import limits
from kvorum.features.maintenance.task import MaintenanceTask
from kvorum.proto.rpc_pb2 import AlarmRequest, AlarmType
from kvorum.state import request_numbers
from kvorum.state.apply.alarms import NOSPACE
from kvorum.storage.snapshot.room import room_for_copy


@final
class Defragment(MaintenanceTask):
    """Defragments when enough of the file is free.

    A compaction frees the same pages on all members. So they take turns, in the order of their IDs: they may
    share a disk, or send their clients away meanwhile (``StopGRPCServiceOnDefrag``).
    """

    action = "defragment"
    _rests_until = -math.inf
    _unfreed_bytes = 0
    """The free bytes after a defragmentation that did not shrink the file. They count as no gain."""

    async def _check(self) -> None:
        node = self._node
        must_wait = node.timers.time() < self._rests_until or node.background_jobs.defragmenter.is_running
        is_due = not must_wait and self._is_needed() and self._has_room()
        place = sum(member_id < self._id for member_id in node.cluster.members) if is_due else 0
        if not self._is_steady(is_due, 1 + place):
            return
        if any(note.is_defragmenting for note in await self._peers.of_all(node.cluster.others())):
            self._steady_checks = 0  # else all waiting members would begin when that one ends
            return
        size, free = node.quota.file_bytes, self._free_bytes()
        try:
            await node.background_jobs.defragmenter.run()
        finally:
            self._rests_until = node.timers.time() + limits.AUTO_DEFRAG_REST_SECONDS
        # A compaction during the copy also leaves free pages, but the next run would free those.
        self._unfreed_bytes = self._free_bytes() if node.quota.file_bytes >= size else 0
        reason = f"{free / size:.0%} of the file was free"
        self._done("defragmented", reason, size_before_bytes=size, size_bytes=node.quota.file_bytes)

    def _free_bytes(self) -> int:
        return max(0, self._node.quota.file_bytes - self._node.quota.in_use_bytes)

    def _is_needed(self) -> bool:
        quota = self._node.quota
        least = min(limits.AUTO_DEFRAG_BYTES, quota.limit_bytes * limits.AUTO_DEFRAG_QUOTA_SHARE or math.inf)
        gain = self._free_bytes() - self._unfreed_bytes
        return gain >= max(least, quota.file_bytes * limits.AUTO_DEFRAG_FREE_SHARE)

    def _has_room(self) -> bool:
        backend = self._node.store.backend
        try:
            with room_for_copy(os.path.dirname(backend.path), backend.size_in_use):
                return True
        except OSError as error:
            self._held_back("the disk has no space for a copy of the database", error=error)
            self._node.problems.report(self._kind, str(error))
            return False


@final
class DisarmNoSpace(MaintenanceTask):
    """Disarms this member's NOSPACE alarm. Only a member itself knows its size and its quota."""

    action = "disarm_nospace"
    ends_manual_alarms = True
    """False if only ``--auto-compaction-near-quota`` has enabled this task."""
    _disarmed_at = -math.inf
    _factor = 1
    """Grows while the alarm returns at once: one request may be larger than the rest of the quota."""

    async def _check(self) -> None:
        node = self._node
        is_raised = self._is_needed() and (self.ends_manual_alarms or node.quota.was_exceeded)
        if is_raised and self._disarmed_at > -math.inf:
            is_back = node.timers.time() - self._disarmed_at < limits.NOSPACE_RETURN_SECONDS
            self._factor = min(2 * self._factor, limits.NOSPACE_MAX_WAIT_FACTOR) if is_back else 1
            self._disarmed_at = -math.inf  # so that each return counts once
        if not self._is_steady(is_raised and await self._is_caught_up() and self._has_room(), self._factor):
            return
        request = AlarmRequest(
            action=AlarmRequest.AlarmAction.DEACTIVATE,
            memberID=self._id,
            alarm=AlarmType.NOSPACE,
        )
        await apply_request(node.proposer, request_numbers.ALARM, request.SerializeToString(), b"")
        self._disarmed_at = node.timers.time()
        self._done(
            "disarmed the NOSPACE alarm",
            f"at least {NOSPACE_FREE_SHARE:.0%} of the quota is free",
            size_in_use_bytes=node.quota.in_use_bytes,
            quota_used_bytes=node.store.backend.quota_used_bytes,
            quota_size_bytes=node.quota.limit_bytes,
        )

    def _is_needed(self) -> bool:
        return self._has_alarm(self._id, NOSPACE)

    def _has_room(self) -> bool:
        quota = self._node.quota.limit_bytes
        return not quota or self._node.store.backend.has_room_for(int(quota * NOSPACE_FREE_SHARE), quota)
