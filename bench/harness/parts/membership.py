"""Rows with the CPU time of the methods that change a cluster's members or its leader.

The members run without ``--strict-reconfig-check``, which refuses changes during a cluster's first 5 s.
"""

from collections.abc import Callable
from functools import partial
from itertools import cycle, pairwise
from typing import Final

from tests.support.ports import free_port

from bench.harness.load.h2load import LoadError
from bench.harness.model import COST, Bench, Row, Sample
from bench.harness.parts.methods import TARGET
from bench.harness.servers import TurnTime

_CHANGES: Final = 30


def _cost(bench: Bench, change: Callable[[], object], times: int = _CHANGES) -> Sample:
    """Repeat a change. Returns the milliseconds of CPU time that all members have used for each."""
    used = TurnTime(*(member.pid for member in bench.cluster.members))
    for _ in range(times):
        change()
    return Sample(used.per_request(times) / 1000)


def _check_voters(bench: Bench) -> None:
    listed = {member.peerURLs[0]: member.isLearner for member in bench.client.member_list().members}
    if listed != {member.peer_url: False for member in bench.cluster.members}:
        raise LoadError(f"the cluster has other members than its running voters: {listed}")


def _add_and_remove(bench: Bench) -> Sample:
    def change() -> None:
        added = bench.client.member_add(f"http://127.0.0.1:{free_port()}", learner=True)
        bench.client.member_remove(added.member.ID)

    sample = _cost(bench, change)
    _check_voters(bench)
    return sample


def _update(bench: Bench) -> Sample:
    follower = bench.cluster.followers()[0]
    sample = _cost(
        bench, partial(bench.client.member_update, bench.cluster.id_of(follower), follower.peer_url)
    )
    _check_voters(bench)
    return sample


def _promote(bench: Bench) -> Sample:
    cluster = bench.cluster
    learner = cluster.join(bench.server.program, learner=True)
    promote = partial(cluster.promote, cluster.id_of(learner), through=bench.member)
    cluster.wait_level()
    sample = _cost(bench, promote, 1)
    _check_voters(bench)
    cluster.remove(learner)
    learner.kill()
    return sample


def _move_leader(bench: Bench) -> Sample:
    """Pass the leadership around. Only the leader accepts the call, so each call checks the previous one."""
    cluster = bench.cluster
    ids = {member: cluster.id_of(member) for member in (bench.member, *cluster.followers())}
    moves = pairwise(cycle(ids))

    def move() -> None:
        leader, successor = next(moves)
        cluster.client(leader).move_leader(ids[successor])

    return _cost(bench, move, 2 * len(ids))


ROWS: Final = tuple(
    Row(name, f"CPU time: {title}", COST, "ms", TARGET, measure, methods=methods.split())
    for name, methods, title, measure in (
        ("member-add", "MemberAdd MemberRemove", "adding and removing a learner", _add_and_remove),
        ("member-update", "MemberUpdate", "updating a member's peer URL", _update),
        ("member-promote", "MemberPromote", "promoting a learner", _promote),
        ("move-leader", "MoveLeader", "transferring the leadership", _move_leader),
    )
)
