"""Members whose v2 trees began at different indexes come to the same index and the same tree."""

import asyncio
import json

import pytest

from kvorum.base.steps import finish
from kvorum.errors import EtcdError
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.server import requests
from kvorum.state.request_numbers import V2
from kvorum.storage.v2.comparison import TreeSummary, announcement, hash_tree, raising_requests, right_members
from kvorum.storage.v2.errors import V2Error
from kvorum.storage.v2.request import V2Request
from tests.support.simulated import leader_of, simulate


def v2(member):
    return member.require().node.v2


async def write(member, request):
    done = asyncio.get_running_loop().create_future()
    member.process.run(lambda: v2(member).propose(request, done.set_result))
    if isinstance(outcome := await done, Exception):
        raise outcome
    return outcome


async def quorum_read(member, path):
    """Return the value, or the cause of the error."""
    done = asyncio.get_running_loop().create_future()
    member.process.run(lambda: v2(member).quorum_get(path, False, False, done.set_result))
    outcome = await done
    return outcome.cause if isinstance(outcome, V2Error) else outcome.node.value


def state(member):
    v2(member).store.check_invariants()
    return v2(member).index, finish(hash_tree(v2(member).store))


def problems(member):
    return [problem.kind for problem in member.require().node.problems.current()]


def saved(member):
    files = member.config.member_path.glob("v2-replaced-*")
    return [json.loads(line) for file in files for line in file.read_text().splitlines()]


async def diverge(cluster, leads, values=(None, None, None), *, keys=0):
    """Give each member a higher index, and then its own value of one key. This bypasses the log."""
    await asyncio.sleep(2)
    for member, lead, value in zip(cluster.members, leads, values, strict=True):
        store = v2(member).store
        for _ in range(lead):
            store.set("/0/version", value="3.7.0")
        for number in range(keys):
            store.set(f"/1/many/{number}")
        if value:
            store.set("/1/owner", value=value)
        member.require().node.store.commit()


async def settle(cluster, seconds=10):
    """Let time pass, in which no member's index may fall."""
    for _ in range(seconds * 20):
        before = {member: v2(member).index for member in cluster.members if member.running}
        await asyncio.sleep(0.05)
        assert all(v2(member).index >= index for member, index in before.items())


async def check_swap(cluster):
    swap = V2Request("PUT", "/1/lock", "new")
    swap.prev_index = (await write(cluster.members[0], V2Request("PUT", "/1/lock", "old"))).index
    await write(cluster.members[-1], swap)
    await asyncio.sleep(0.5)
    assert {v2(member).get("/1/lock").node.value for member in cluster.members} == {"new"}
    assert len({*map(state, cluster.members)}) == 1
    assert not any(map(problems, cluster.members))


@pytest.mark.parametrize("leads", [(0, 0, 0), (2, 2, 0), (0, 7, 3), (0, 1, 600)])
@pytest.mark.long
def test_the_first_writes_wait_until_all_members_have_one_index(tmp_path, leads):
    async def scenario(cluster):
        await diverge(cluster, leads)
        await settle(cluster, 1)
        indexes = [v2(member).index for member in cluster.members]
        assert max(indexes) - min(indexes) == max(leads), "without v2 clients, the log has no v2 requests"
        events = await asyncio.gather(*(write(one, V2Request("POST", "/1/queue")) for one in cluster.members))
        first = min(event.index for event in events)
        assert first > max(indexes) if any(leads) else first == indexes[0] + 1
        await check_swap(cluster)
        assert not any(v2(member).replaced_at for member in cluster.members)

    simulate(scenario, tmp_path, streams=True)


DIFFERENCES = {
    "the minority lags": ((2, 2, 0), ("new", "new", "old"), 0),
    "the minority is ahead": ((0, 0, 5), ("new", "new", "old"), 0),
    "the indexes are equal by chance": ((0, 0, 0), ("old", "new", "new"), 0),
    "three indexes": ((1, 0, 2), ("new", "new", "new"), 0),
    "three indexes and two values in a large tree": ((1, 0, 2), ("new", "new", "old"), 300),
    "a majority has lost its keys to etcd 3.7": ((0, 0, 9), ("new", None, None), 0),
}


@pytest.mark.parametrize(("leads", "values", "keys"), DIFFERENCES.values(), ids=DIFFERENCES)
@pytest.mark.long
def test_trees_that_differ_are_repaired(tmp_path, leads, values, keys):
    async def scenario(cluster):
        await diverge(cluster, leads, values, keys=keys)
        await settle(cluster, 5)
        for member, value in zip(cluster.members, values, strict=True):
            assert v2(member).get("/1/owner").node.value == "new"
            assert saved(member) == ([{"path": "/1/owner", "value": "old"}] if value == "old" else [])
        await check_swap(cluster)

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.long
def test_a_member_that_has_missed_writes_keeps_its_keys_if_the_others_have_lost_theirs(tmp_path):
    """It has got a snapshot from etcd 3.7, and the others were converted from that release."""

    async def scenario(cluster):
        await diverge(cluster, (0, 3, 3), ("new", None, None))
        first = cluster.members[0]
        v2(first).store.declare_incomplete()
        first.process.run(v2(first).lost_writes)
        await settle(cluster, 3)
        assert [v2(member).peek("/1/owner") for member in cluster.members] == ["new"] * 3

    simulate(scenario, tmp_path, streams=True)


def test_without_a_majority_no_value_is_discarded(tmp_path):
    async def scenario(cluster):
        await diverge(cluster, (0, 1, 2), "abc")
        await settle(cluster, 4)
        assert [v2(member).peek("/1/owner") for member in cluster.members] == [*"abc"]
        assert [*map(problems, cluster.members)] == [["v2-differs"]] * 3
        for member in cluster.members:
            assert "no majority is known to agree" in await quorum_read(member, "/1/owner")
            assert "before you add or replace" in member.require().node.problems.current()[0].advice

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.long
def test_quorum_reads_fail_until_an_absent_voter_settles_the_difference(tmp_path):
    async def scenario(cluster):
        await diverge(cluster, (0, 0, 0), "aab")
        absent, *others = cluster.members
        absent.stop()
        await asyncio.sleep(15)
        for member in others:
            assert "differ" in await quorum_read(member, "/1/owner")
        absent.start()
        await asyncio.sleep(10)
        assert [await quorum_read(member, "/1/owner") for member in cluster.members] == [*"aaa"]

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize(("leads", "value"), [((2, 2, 0), None), ((0, 1, 9), None), ((0, 0, 3), "own")])
@pytest.mark.long
def test_a_member_that_missed_the_first_write_needs_no_majority_to_get_it_right(tmp_path, leads, value):
    async def scenario(cluster):
        first, second, late = cluster.members
        await diverge(cluster, leads, (None, None, value))
        late.stop()
        await asyncio.sleep(4)
        swap = V2Request("PUT", "/1/lock", "new")
        swap.prev_index = (await write(first, V2Request("PUT", "/1/lock", "old"))).index
        await write(second, swap)
        first.crash(power=False)
        late.start()
        await asyncio.sleep(8)
        assert [await quorum_read(member, "/1/lock") for member in (second, late)] == ["new"] * 2
        assert state(late) == state(second)
        assert ({"path": "/1/owner", "value": "own"} in saved(late)) == bool(value)
        assert bool(v2(late).replaced_at) == bool(value), "the archive needs a new base"

    simulate(scenario, tmp_path, streams=True)


def test_an_outdated_announcement_has_no_effect(tmp_path):
    async def scenario(cluster):
        await diverge(cluster, (0, 1, 2))
        first = cluster.members[0]
        node, index = first.require().node, v2(first).index
        for lead in (0, 2):
            body = announcement(index + lead, node.store.applied.index, of_majority=True).encode()
            first.process.run(lambda body=body: node.proposer.propose(V2, body, lambda _: None))
        await asyncio.sleep(1)
        assert [state(member)[0] for member in cluster.members] == [index] * 3

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.long
@pytest.mark.parametrize("lead", [0, 4])
def test_a_member_that_missed_the_first_write_returns_while_clients_write(tmp_path, lead):
    async def scenario(cluster):
        writer = await leader_of(cluster)
        late = next(member for member in cluster.members if member is not writer)
        await diverge(cluster, [lead * (member is late) for member in cluster.members])
        late.crash(power=False)
        written, refused = [], 0
        for number in range(150):
            if number == 10:
                late.start()
            try:
                written.append((await write(writer, V2Request("POST", "/1/queue", "x"))).node.key)
            except EtcdError, V2Error:
                refused += 1
                await asyncio.sleep(0.1)
        await settle(cluster, 5)
        assert all(map(v2(late).peek, written))
        assert lead or not refused
        await check_swap(cluster)

    simulate(scenario, tmp_path, streams=True)


@pytest.mark.parametrize(
    ("trees", "right"),
    [("a1 a1 b1", [0, 1]), ("a1 a2 b3", [1]), ("a1 a2", []), ("a1 b1", []), ("a1 b1 c1 c1 c1", [])],
)
def test_neither_learners_nor_absent_voters_decide(trees, right):
    """Each word is a tree: its values and its index. The first three members vote."""
    found = {at: TreeSummary(1, int(word[1]), False, word[0], word) for at, word in enumerate(trees.split())}
    assert right_members(found, {0, 1, 2}) == right


def test_raising_the_index_is_no_write_of_a_client():
    for request in (*raising_requests(5, 1), announcement(5, 9, of_majority=True)):
        assert not requests.changes_data(
            Entry(1, 1, ENTRY_NORMAL, requests.encode(V2, request.encode(), b"\1"))
        )
