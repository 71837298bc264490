"""The model of etcd with alarms and users (``model_auth.py``)."""

from collections.abc import Sequence
from typing import Any, Final, final

from kvorum.proto.raft_internal_pb2 import InternalRaftRequest
from kvorum.proto.rpc_pb2 import (
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    TxnRequest,
)
from kvorum.sim.checkers.model import Model, RefusedError, set_number
from kvorum.sim.checkers.responses import Oracle
from tests.sim.storms.checkers.model_auth import Users

NO_SPACE: Final = "etcdserver: mvcc: database space exceeded"
CORRUPT: Final = "etcdserver: corrupt cluster"
_NOSPACE_ALARM: Final = 1
_CORRUPT_ALARM: Final = 2


@final
class StormModel(Model):
    """A model that refuses entries because of alarms and missing permissions."""

    def __init__(self) -> None:
        super().__init__()
        self.alarms: set[tuple[int, int]] = set()
        """The active alarms, as (type, member)."""
        self.users: Final = Users()
        self._operations["alarm"] = self._alarm

    def first_created(self, prefix: bytes, revision: int) -> tuple[bytes, int]:
        """Return the oldest key with a prefix at ``revision`` and its create revision.

        Returns b"" and 0 without one.
        """
        there = [(now.create, key) for key in self.past if (now := self.at(key, revision)) is not None]
        create, key = min((each for each in there if each[1].startswith(prefix)), default=(0, b""))
        return key, create

    def _execute(self, kind: str, request: InternalRaftRequest) -> object:
        body: Any = getattr(request, kind)
        lease = body.lease if kind == "put" else body.ID if kind == "lease_revoke" else 0
        self.users.check(kind, request, self._keys_of(lease))
        if self.users.apply(kind, body):
            return None
        if kind in self._operations and kind != "alarm":
            self._check_alarms(kind, body)
        return super()._execute(kind, request)

    def _check_alarms(self, kind: str, request: Any) -> None:
        raised = {alarm for alarm, _ in self.alarms}
        if _CORRUPT_ALARM in raised:
            raise RefusedError(CORRUPT)
        grows = kind in ("put", "lease_grant") or (kind == "txn" and _puts(request))
        if _NOSPACE_ALARM in raised and grows:
            raise RefusedError(NO_SPACE)

    def _alarm(self, request: AlarmRequest) -> AlarmResponse:
        one = (int(request.alarm), request.memberID)
        shown: Sequence[tuple[int, int]] = ()
        if request.action == AlarmRequest.AlarmAction.GET:
            shown = sorted(each for each in self.alarms if request.alarm in (0, each[0]))
        elif request.action == AlarmRequest.AlarmAction.ACTIVATE and request.alarm:
            self.alarms.add(one)
            shown = (one,)
        elif request.action == AlarmRequest.AlarmAction.DEACTIVATE and one in self.alarms:
            self.alarms.remove(one)
            shown = (one,)
        response = AlarmResponse()
        for alarm, member in shown:
            response.alarms.append(AlarmMember(memberID=member))
            set_number(response.alarms[-1], "alarm", alarm)
        return response


@final
class StormOracle(Oracle):
    """An oracle with that model."""

    model: StormModel

    def __init__(self) -> None:
        super().__init__()
        self.model = StormModel()


def _puts(request: TxnRequest) -> bool:
    """Return whether either branch puts a key, or a transaction in it does."""
    return any(
        op.HasField("request_put") or (op.HasField("request_txn") and _puts(op.request_txn))
        for op in (*request.success, *request.failure)
    )
