"""A login overtakes the entries that a member has not applied, unless they may concern its user."""

import asyncio
from functools import partial
from pathlib import Path

from google.protobuf.message import Message as Request

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.auth_pb2 import Permission
from kvorum.raft.types import MSG_APP, Message
from kvorum.sim.checkers.raft_invariants import raft_of
from kvorum.sim.clients.kv import Connection, Outcome
from tests.sim.storms.clients.users import FIRST, ROLE, ROOT, SERVICE, WORKER
from tests.sim.storms.cluster import StormCluster
from tests.sim.storms.member import StormMember
from tests.support.simulated import leader_of, simulate


class Caller:
    """A client of one member."""

    def __init__(self, cluster: StormCluster, member: StormMember) -> None:
        self._member = member
        self._connection = Connection(cluster, cluster.dice)

    async def call(self, method: str, request: Request) -> Outcome:
        outcome = await self._connection.call(self._member, method, request.SerializeToString(), 5.0)
        assert (outcome.decided, outcome.error) == (True, "")
        return outcome

    async def log_in(self, name: str) -> None:
        outcome = await self.call(SERVICE + "Authenticate", pb.AuthenticateRequest(name=name, password=name))
        self._connection.token = pb.AuthenticateResponse.FromString(outcome.body).token


async def with_users(cluster: StormCluster) -> tuple[Caller, StormMember]:
    """Enable authentication. Return root at the leader, and a follower that is up to date."""
    leader = await leader_of(cluster)
    root = Caller(cluster, leader)
    for method, request in FIRST:
        await root.call(SERVICE + method, request)
    await root.log_in(ROOT)
    await asyncio.sleep(0.2)
    return root, next(member for member in cluster.members if member is not leader)


def test_a_login_waits_for_a_change_of_a_role_of_its_user(tmp_path: Path) -> None:
    async def scenario(cluster: StormCluster) -> None:
        root, follower = await with_users(cluster)
        backend = follower.require().node.store.backend
        backend.holds += 1  # it applies nothing
        grant = pb.AuthRoleGrantPermissionRequest(name=ROLE, perm=Permission(key=b"new"))
        await root.call(SERVICE + "RoleGrantPermission", grant)
        worker = Caller(cluster, follower)
        login = asyncio.ensure_future(worker.log_in(WORKER))
        await Caller(cluster, follower).log_in(ROOT)  # who does not have that role
        await asyncio.sleep(0.5)
        assert not login.done()
        backend.holds -= 1
        await login
        await worker.call("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"new", serializable=True))

    simulate(scenario, tmp_path)


def test_a_login_waits_for_an_arriving_snapshot(tmp_path: Path) -> None:
    """The passwords were compared before the snapshot arrived, and the snapshot deletes the user."""

    async def scenario(cluster: StormCluster) -> None:
        root, follower = await with_users(cluster)
        running = follower.require()
        node, raft = running.node, running.parts.raft
        cluster.network.cuts |= {(other, follower.id) for other in cluster.by_id}
        await root.call(SERVICE + "UserDelete", pb.AuthUserDeleteRequest(name=WORKER))
        for _ in range(20):
            await root.call("/etcdserverpb.KV/Put", pb.PutRequest(key=b"k"))
        follower.machine.sync_seconds = 0.5
        cluster.network.cuts.clear()
        while raft.first_index <= node.position.applied_index + 1:  # noqa: ASYNC110 (simulated time)
            await asyncio.sleep(0.01)

        def issue(name: str) -> asyncio.Future[bytes]:
            return asyncio.ensure_future(running.process.result_of(partial(node.logins.issue_token, name)))

        log, index = raft_of((await leader_of(cluster)).require()).log, raft.commit
        deleted = issue(WORKER)
        await asyncio.sleep(0.1)
        # The leader usually waits for the response to its snapshot, but Raft does not require that.
        append = Message(
            MSG_APP,
            to=follower.id,
            from_=node.position.leader,
            term=raft.term,
            index=index,
            log_term=raft.term,
            entries=log.slice(index + 1, log.committed + 1),
            commit=log.committed,
        )
        running.driver.receive(append)
        assert node.position.applied_index < index < raft.commit
        other = issue(ROOT)  # which makes the member read the entry of the first login
        token, _ = await asyncio.gather(deleted, other, return_exceptions=True)
        assert isinstance(token, errors.EtcdError)

    simulate(scenario, tmp_path, snapshot_count=15, catchup_entries=1)
