"""Alarms: problems of a member that the whole cluster must know, stored in the backend's table ``alarm``.

While NOSPACE is raised, nothing that grows the key space is applied. While CORRUPT is raised, no operation on
keys or leases is applied; reads continue, because they are not log entries. Source: etcd
``server/etcdserver/api/v3alarm/alarms.go``, ``apply.go`` (applierV3Capped), and ``corrupt.go``.
"""

from typing import Final, cast, final

from kvorum import errors
from kvorum.base.tables import BackendTable
from kvorum.proto.rpc_pb2 import AlarmMember, AlarmType

NONE: Final = int(AlarmType.NONE)
NOSPACE: Final = int(AlarmType.NOSPACE)
CORRUPT: Final = int(AlarmType.CORRUPT)
_NAMES: Final[dict[int, str]] = {number: name for name, number in AlarmType.items()}


@final
class Alarms:
    """The raised alarms, by type and member.

    Invariant: the table contains the same alarms as the memory. Its keys are serialized AlarmMembers, as in
    etcd.
    """

    def __init__(self, table: BackendTable) -> None:
        self._table: Final = table
        self._raised: Final[dict[int, set[int]]] = {}
        self.restore()

    def restore(self) -> None:
        """Load the alarms from the table, which is a new one after a snapshot has replaced the store."""
        self._raised.clear()
        for key, _ in self._table.iterate():
            alarm = AlarmMember.FromString(key)
            self._raised.setdefault(int(alarm.alarm), set()).add(alarm.memberID)

    def __len__(self) -> int:
        return sum(map(len, self._raised.values()))

    def __bool__(self) -> bool:
        return sum(map(len, self._raised.values())) > 0

    def of(self, alarm: int) -> list[AlarmMember]:
        """Return the raised alarms of one type, or of all types (NONE), sorted by type and member."""
        kinds = sorted(self._raised) if alarm == NONE else [alarm]
        return [
            AlarmMember(memberID=member, alarm=_type(kind))
            for kind in kinds
            for member in sorted(self._raised.get(kind, ()))
        ]

    def names(self) -> list[str]:
        """Return the names of the types that are raised, sorted by type."""
        return [name_of(kind) for kind in sorted(self._raised)]

    def is_raised(self, alarm: int) -> bool:
        return bool(self._raised.get(alarm))

    def activate(self, member_id: int, alarm: int) -> AlarmMember:
        """Raise an alarm for a member; does nothing if it is already raised."""
        raised = AlarmMember(memberID=member_id, alarm=_type(alarm))
        members = self._raised.setdefault(alarm, set())
        if member_id not in members:
            members.add(member_id)
            self._table.put(raised.SerializeToString(), b"")
        return raised

    def deactivate(self, member_id: int, alarm: int) -> AlarmMember | None:
        """Disarm a member's alarm. Returns None if it was not raised."""
        members = self._raised.get(alarm, set())
        if member_id not in members:
            return None
        members.discard(member_id)
        if not members:
            del self._raised[alarm]
        disarmed = AlarmMember(memberID=member_id, alarm=_type(alarm))
        self._table.delete(disarmed.SerializeToString())
        return disarmed

    def refuse_growth(self) -> None:
        """Raise ERR_CORRUPT or ERR_NO_SPACE if that alarm is raised; called for puts."""
        if self._raised:
            self.refuse_corrupt()
            if self._raised.get(NOSPACE):
                raise errors.ERR_NO_SPACE

    def refuse_corrupt(self) -> None:
        """Raise ERR_CORRUPT if that alarm is raised; called for every operation on keys."""
        if self._raised.get(CORRUPT):
            raise errors.ERR_CORRUPT


def name_of(alarm: int) -> str:
    """Return an alarm type's name as Go prints it; types of a later version are printed as numbers."""
    return _NAMES.get(alarm) or str(alarm)


def _type(number: int) -> AlarmType:
    """Return the enum value of a number, which may belong to a later version."""
    return cast(AlarmType, number)


KEY_OVERHEAD_BYTES: Final = 256
"""The size that a key needs in addition to its data (etcd ``quota.go``: kvOverhead)."""
LEASE_COST_BYTES: Final = 64
"""The size that a lease may add to the backend (etcd ``quota.go``: leaseOverhead)."""
