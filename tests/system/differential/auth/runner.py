"""Run a program on both servers and describe the first difference."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, final

import grpc

from kvorum.proto import rpc_pb2 as pb
from tests.state.auth.model import Model
from tests.system.differential.auth.programs import LEASES, LOG_IN
from tests.system.differential.auth.servers import INVALID, Server, ServerPair, Step
from tests.system.differential.auth.stricter_checks import stricter


@final
class Runner:
    """Runs one program after another on cleaned servers. After a difference, it starts new servers."""

    def __init__(self, folder: Path) -> None:
        self._folder: Final = folder
        self._pairs = 1
        self._servers = ServerPair(folder / "1")
        self.compared = 0
        self.alone = 0
        """The number of steps that only Kvorum ran, because it is stricter on purpose."""

    def run(self, program: Sequence[Step]) -> str | None:
        """Run a program. Returns a description of the first difference, or None."""
        for server in self._servers:
            server.clean()
        model = Model()
        valid: set[str] = set()
        for number, step in enumerate(program):
            difference = self._step(model, valid, step)
            if difference is not None:
                self._servers.close()
                self._pairs += 1
                self._servers = ServerPair(self._folder / str(self._pairs))
                done = "\n".join(f"  {at}: {each}" for at, each in enumerate(program[: number + 1]))
                return f"step {number} differs:\n{done}\n{difference}"
        return None

    def close(self) -> None:
        """Stop the servers."""
        self._servers.close()

    def _step(self, model: Model, valid: set[str], step: Step) -> str | None:
        etcd, kvorum = self._servers
        if step.method == LOG_IN:
            one, other = (_log_in(server, step) for server in (etcd, kvorum))
            if one == "token":
                valid.add(step.actor)
            return _difference(one, other)
        expected = stricter(
            model,
            step,
            lambda lease: _lease_keys(etcd, lease),
            shown=bool(kvorum.metadata(step.actor)),
            valid=step.actor in valid,
        )
        if expected is not None:
            self.alone += 1
            response = kvorum.call(step)
            return None if response == expected else f"  expected: {expected}\n  kvorum: {response}"
        if not model.enabled and step.actor == INVALID:
            return None  # etcd 3.5.1 refuses an invalid token even then
        self.compared += 1
        one, other = etcd.call(step), kvorum.call(step)
        if one == other and isinstance(one, tuple) and not isinstance(one[0], str):
            _follow(model, valid, step)
        return _difference(one, other)


def _difference(one: object, other: object) -> str | None:
    return None if one == other else f"  etcd: {one}\n  kvorum: {other}"


def _log_in(server: Server, step: Step) -> object:
    request: Any = step.request
    return server.log_in(request.name, request.password)


def _lease_keys(server: Server, lease_id: int) -> list[bytes]:
    """Return the keys of a lease, or of all leases for ID 0."""
    keys: list[bytes] = []
    for lease in [lease_id] if lease_id else LEASES:
        request = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
        try:
            answer = server.client.call(
                "etcdserverpb.Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse
            )
        except grpc.RpcError:
            continue
        keys.extend(answer.keys)
    return keys


def _follow(model: Model, valid: set[str], step: Step) -> None:
    """Apply to the model what the servers have applied."""
    service, _, name = step.method.rpartition("/")
    if not service.endswith(".Auth"):
        return
    request: Any = step.request
    permission = (
        (int(request.perm.permType), request.perm.key, request.perm.range_end)
        if name == "RoleGrantPermission"
        else None
    )
    refused = None
    if name == "UserAdd":
        refused = model.add_user(request.name, None if request.options.no_password else b"x")
    elif name == "UserDelete":
        refused = model.delete_user(request.name)
        valid.discard(request.name)
    elif name == "UserChangePassword":
        refused = model.change_password(request.name, b"x")
        valid.discard(request.name)
    elif name == "UserGrantRole":
        refused = model.grant_role(request.user, request.role)
    elif name == "UserRevokeRole":
        refused = model.revoke_role(request.name, request.role)
    elif name == "RoleAdd":
        refused = model.add_role(request.name)
    elif name == "RoleDelete":
        refused = model.delete_role(request.role)
    elif permission is not None:
        refused = model.grant_permission(request.name, permission)
    elif name == "RoleRevokePermission":
        refused = model.revoke_permission(request.role, request.key, request.range_end)
    elif name == "AuthEnable":
        refused = model.enable()
    assert refused is None, f"both servers did what the model refuses: {step}: {refused}"
