"""An administrator who switches authentication on and off, and grants and revokes roles, during a storm."""

import asyncio
import random
from typing import TYPE_CHECKING, Final, final

from google.protobuf.message import Message

from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from tests.sim.storms.clients.kv import LOGGED_OUT, StormClient

if TYPE_CHECKING:
    from tests.sim.storms.cluster import StormCluster

SERVICE: Final = "/etcdserverpb.Auth/"
ROOT: Final = "root"
WORKER: Final = "worker"
"""A user who may read and write the keys that begin with "k" while it has its role."""
ROLE: Final = "keys"
PATIENCE_SECONDS: Final = 8.0
ATTEMPTS: Final = 50

FIRST: Final[tuple[tuple[str, Message], ...]] = (
    ("UserAdd", pb.AuthUserAddRequest(name=ROOT, password=ROOT)),
    ("UserAdd", pb.AuthUserAddRequest(name=WORKER, password=WORKER)),
    ("RoleAdd", pb.AuthRoleAddRequest(name=ROLE)),
    (
        "RoleGrantPermission",
        pb.AuthRoleGrantPermissionRequest(
            name=ROLE, perm=Permission(permType=Permission.Type.READWRITE, key=b"k", range_end=b"l")
        ),
    ),
    ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=ROOT, role=ROOT)),
    ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=WORKER, role=ROLE)),
    ("AuthEnable", pb.AuthEnableRequest()),
)
"""The requests that create the users and enable authentication."""

LATER: Final[tuple[tuple[str, Message], ...]] = (
    ("UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=WORKER, role=ROLE)),
    ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=WORKER, role=ROLE)),
    ("UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=WORKER, role=ROOT)),
    ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=WORKER, role=ROOT)),
    ("UserChangePassword", pb.AuthUserChangePasswordRequest(name=ROOT, password=ROOT)),
    ("AuthDisable", pb.AuthDisableRequest()),
    ("AuthEnable", pb.AuthEnableRequest()),
)


@final
class Administrator:
    """A client that manages the users."""

    def __init__(self, cluster: StormCluster, dice: random.Random) -> None:
        self._cluster: Final = cluster
        self._dice: Final = dice
        self._client: Final = StormClient(cluster, "admin", dice)

    async def run(self) -> None:
        """Create the users, change them during the storm, and disable authentication at the end."""
        for method, request in FIRST:
            await self._do(method, request)
        while not self._cluster.is_closing:
            await asyncio.sleep(self._dice.expovariate(1.0) * self._cluster.profile.users_seconds)
            await self._do(*self._dice.choice(LATER))
        while self._cluster.oracle.model.users.enabled:
            await self._do("AuthDisable", pb.AuthDisableRequest())

    async def _do(self, method: str, request: Message) -> None:
        """Send a request until it is answered. A retry may fail because the first attempt was applied."""
        client, cluster = self._client, self._cluster
        for _ in range(ATTEMPTS):
            member = cluster.shuffled(self._dice)[0]
            outcome = await client.connection.call(
                member, SERVICE + method, request.SerializeToString(), PATIENCE_SECONDS
            )
            cluster.trace.note(f"admin {method} at {member.name}: {outcome.error or outcome.decided}")
            if outcome.error in LOGGED_OUT:
                await client.log_in(member)
            elif outcome.decided and not outcome.refused:
                return
            await asyncio.sleep(0.1)
