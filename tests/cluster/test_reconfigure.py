"""Proposing and applying membership changes: every waiting call gets exactly one answer."""

import asyncio
import random
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from kvorum import errors
from kvorum.base import limits
from kvorum.cluster import conf_changes
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.cluster.reconfigure import LEAVE_SECONDS, longest_connected
from kvorum.errors import EtcdError
from kvorum.raft.codec import encode_conf_change
from kvorum.raft.types import (
    CONF_CHANGE_ADD_NODE,
    ENTRY_CONF_CHANGE,
    ENTRY_CONF_CHANGE_V2,
    ENTRY_NORMAL,
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    Entry,
)
from tests.cluster.kit import LOCAL, TIMEOUT_SECONDS, Machine, member, settle

URL = "http://10.0.0.9:2380"


def run(scenario: Callable[[], Coroutine[Any, Any, None]]) -> None:
    asyncio.run(scenario())


def refusal(machine: Machine, change: Coroutine[Any, Any, Any]) -> EtcdError:
    """Return the error of a change that is refused before it is proposed."""
    before = len(machine.entries)
    with pytest.raises(EtcdError) as refused:
        asyncio.run(change)
    machine.drive()
    assert len(machine.entries) == before
    return refused.value


def test_add_and_remove() -> None:
    async def scenario() -> None:
        machine = Machine().elect()
        adding = asyncio.ensure_future(machine.reconfigure.add_member([f" {URL}"], False))
        await settle()
        assert not adding.done()
        machine.drive()
        added, members = await adding
        assert added == MemberInfo(added.id, (URL,))
        assert members == machine.cluster.listed()
        assert machine.connections.peers == {added.id: (URL,)}
        # This member never responds, so the second change, which needs its acknowledgement, can't commit.
        removing = asyncio.ensure_future(machine.reconfigure.remove_member(added.id))
        await settle()
        machine.drive()
        await settle()
        assert not removing.done()
        machine.apply(conf_changes.removing(added.id).encoded(1001))
        assert await removing == machine.cluster.listed()

    run(scenario)


def test_ids_depend_on_the_urls_and_the_time() -> None:
    async def scenario() -> None:
        ids = set()
        for urls in ([URL], [URL, "http://10.0.0.8:2380"], ["http://10.0.0.8:2380", URL]):
            machine = Machine().elect()
            adding = asyncio.ensure_future(machine.reconfigure.add_member(urls, True))
            await settle()
            machine.drive()
            added, _ = await adding
            assert added.is_learner
            assert added.peer_urls == tuple(sorted(urls))
            ids.add(added.id)
        assert len(ids) == 2, "the order of the URLs is none"

    run(scenario)


def test_a_change_that_is_no_longer_valid_is_refused_when_it_is_applied() -> None:
    async def scenario() -> None:
        machine = Machine().elect()
        promoting = asyncio.ensure_future(machine.reconfigure.promote_member(9))
        await settle()
        machine.drive()
        with pytest.raises(EtcdError) as refused:
            await promoting
        assert refused.value == errors.ERR_MEMBER_NOT_FOUND()
        assert machine.entries[-1].type == ENTRY_CONF_CHANGE, "it is in the log all the same"
        assert machine.reconfigure.promotions_total == 0

    run(scenario)


def test_a_change_without_a_leader_is_proposed_on_a_later_tick() -> None:
    async def scenario() -> None:
        machine = Machine()
        adding = asyncio.ensure_future(machine.reconfigure.add_member([URL], False))
        await settle()
        machine.reconfigure.tick(machine.clock.time())
        machine.drive()
        assert not adding.done()
        machine.elect()
        machine.reconfigure.tick(machine.clock.time())
        machine.drive()
        await adding
        machine.reconfigure.tick(machine.clock.time())
        machine.drive()
        kinds = [entry.type for entry in machine.entries]
        assert kinds == [ENTRY_CONF_CHANGE, ENTRY_NORMAL, ENTRY_CONF_CHANGE], "once"

    run(scenario)


def test_waiting_calls_time_out() -> None:
    async def scenario() -> None:
        machine = Machine()
        started = machine.clock.time()
        adding = asyncio.ensure_future(machine.reconfigure.add_member([URL], False))
        await settle()
        machine.reconfigure.tick(started + TIMEOUT_SECONDS - 0.1)
        await settle()
        assert not adding.done()
        machine.reconfigure.tick(started + TIMEOUT_SECONDS)
        with pytest.raises(EtcdError, match=f"late since {started:g}"):
            await adding

    run(scenario)


def test_a_second_change_waits_for_the_first() -> None:
    async def scenario() -> None:
        machine = Machine(max_learners=2).elect()
        asked = [
            asyncio.ensure_future(machine.reconfigure.add_member([f"http://10.0.0.{n}:2380"], True))
            for n in (7, 8, 9)
        ]
        await settle()
        machine.drive()
        await asked[0]
        for one in asked[1:]:
            assert not one.done()
            machine.reconfigure.tick(machine.clock.time())
            machine.drive()
            await settle()
        await asked[1]
        with pytest.raises(EtcdError) as refused:
            await asked[2]
        assert refused.value == errors.ERR_TOO_MANY_LEARNERS()
        assert all(entry.data for entry in machine.entries if entry.index > 2), "none in vain"

    run(scenario)


def test_a_change_that_reaches_the_leader_too_early_becomes_an_empty_entry() -> None:
    machine = Machine().elect()
    machine.raft.propose_conf_change(conf_changes.adding(member(2, learner=True)).encoded(1))
    machine.raft.propose_conf_change(conf_changes.adding(member(3, learner=True)).encoded(2))
    machine.drive()
    assert [one.id for one in machine.cluster.listed()] == [1, 2]
    assert (machine.entries[-1].type, machine.entries[-1].data) == (ENTRY_NORMAL, b"")


def test_cancelled_calls_are_removed() -> None:
    async def scenario() -> None:
        machine = Machine().elect()
        adding = asyncio.ensure_future(machine.reconfigure.add_member([URL], False))
        await settle()
        adding.cancel()
        await settle()
        machine.drive()
        assert len(machine.cluster.members) == 2, "but what is in the log counts"

    run(scenario)


def test_a_member_that_stops_answers_all_calls() -> None:
    async def scenario() -> None:
        machine = Machine()
        waiting = [
            asyncio.ensure_future(machine.reconfigure.add_member([f"http://10.0.0.{n}:2380"], False))
            for n in (8, 9)
        ]
        await settle()
        machine.reconfigure.fail_all(errors.ERR_STOPPED())
        for one in (*waiting, machine.reconfigure.remove_member(9)):
            with pytest.raises(EtcdError) as refused:
                await one
            assert refused.value == errors.ERR_STOPPED()

    run(scenario)


def test_the_number_of_waiting_calls_is_limited() -> None:
    machine = Machine()
    for _ in range(limits.MAX_WAITING_MEMBER_CHANGES):
        machine.reconfigure.propose(conf_changes.removing(9), lambda error: None)
    with pytest.raises(EtcdError) as refused:
        machine.reconfigure.propose(conf_changes.removing(9), lambda error: None)
    assert refused.value == errors.ERR_REQUEST_TOO_MANY_REQUESTS()


def test_an_update_that_has_waited_names_the_role_that_the_member_has_now() -> None:
    """Members of etcd 3.4 and 3.5.1 take over that role. Then they refuse changes that others apply."""

    async def scenario() -> None:
        machine = Machine()
        updating = asyncio.ensure_future(machine.reconfigure.update_member(2, [URL]))
        await settle()
        machine.apply_steps(conf_changes.adding(member(2, learner=True)))
        machine.elect()
        machine.reconfigure.tick(machine.clock.time())
        machine.drive()
        await updating
        assert URL.encode() in machine.entries[-1].data
        assert b'"isLearner":true' in machine.entries[-1].data

    run(scenario)


def test_updating_a_learner_does_not_promote_it() -> None:
    async def scenario() -> None:
        machine = Machine()
        machine.apply_steps(conf_changes.adding(member(2, learner=True)))
        machine.elect()
        updating = asyncio.ensure_future(machine.reconfigure.update_member(2, [URL]))
        await settle()
        machine.drive()
        assert (await updating)[1] == MemberInfo(2, (URL,), "m2", is_learner=True)
        assert machine.connections.peers == {2: (URL,)}

    run(scenario)


# --- leaving ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "url", ["http://10.0.0.9:1?" + 501 * "{", "unix:///" + 498 * "[", "unix:a::1", "http://a:1#\x01"]
)
def test_a_member_applies_and_stores_each_url_that_etcd_accepts(url: str) -> None:
    """Otherwise the members would count different voters, or could not start again."""
    machine = Machine()
    assert machine.apply_steps(conf_changes.adding(MemberInfo(7, (url,)))) is None
    machine.cluster.set_attributes(7, "name", ["http://10.0.0.9:2379"])
    machine.check()
    assert machine.connections.peers == {7: (url,)}


def test_a_change_that_is_ignored_is_answered_with_an_error() -> None:
    error = Machine().apply_steps(conf_changes.adding(MemberInfo(7, ("no URL",))))
    assert isinstance(error, errors.ERR_MEMBER_BAD_URLS)


@pytest.mark.parametrize(
    ("url", "version"),
    [
        *((url, "3.7.0") for url in ("http://a]:1", "unix:///%zz", "unix:a b", "unix://[::1]]")),
        *((f"http://[fe80::1{zone}]:1", "3.7.0") for zone in ("%25%C3%A9", "%80", "%25")),
        ("unix:///run/etcd", "3.5.0"),
        ("unix://socket", "3.4.0"),
    ],
)
def test_urls_at_which_members_of_etcd_would_panic_are_refused(url: str, version: str) -> None:
    machine = Machine().elect()
    machine.cluster.set_version(version)
    for change in (machine.reconfigure.add_member([url], True), machine.reconfigure.update_member(1, [url])):
        assert isinstance(refusal(machine, change), errors.ERR_MEMBER_BAD_URLS)


@pytest.mark.parametrize(
    ("url", "version"),
    [("unix:///run/etcd", "3.6.0"), ("unix://socket:1", "3.4.0"), ("http://[fe80::1%25eth0]:1", "3.4.0")],
)
def test_a_member_may_have_a_unix_socket_or_a_zone(url: str, version: str) -> None:
    async def scenario() -> None:
        machine = Machine().elect()
        machine.cluster.set_version(version)
        adding = asyncio.ensure_future(machine.reconfigure.add_member([url], True))
        await settle()
        machine.drive()
        assert (await adding)[0].peer_urls == (url,)

    run(scenario)


def test_a_change_is_confirmed_after_those_that_it_waits_for() -> None:
    """Its client may lose the permission meanwhile."""

    async def scenario() -> None:
        machine = Machine().elect()

        async def confirm() -> None:
            if len(machine.cluster.members) > 1:
                raise errors.ERR_PERMISSION_DENIED

        first = asyncio.ensure_future(machine.reconfigure.add_member([URL], True, confirm))
        second = asyncio.ensure_future(machine.reconfigure.remove_member(99, confirm))
        await settle()
        machine.drive()
        await first
        await settle()
        assert second.exception() == errors.ERR_PERMISSION_DENIED()

    run(scenario)


def test_a_removed_member_stops_after_a_while() -> None:
    machine = Machine()
    additions = conf_changes.adding(member(2)), conf_changes.adding(member(3))
    assert machine.apply_steps(*additions, conf_changes.removing(LOCAL)) is None
    assert machine.cluster.is_removed(LOCAL)
    machine.clock.forward(LEAVE_SECONDS - 0.01)
    assert machine.removed == 0
    machine.clock.forward(0.01)
    assert machine.removed == 1


def test_the_last_voter_cannot_be_removed() -> None:
    machine = Machine()
    assert machine.apply_steps(conf_changes.removing(LOCAL)) == errors.ERR_MEMBER_NOT_ENOUGH_STARTED()
    assert machine.cluster.local is not None
    assert machine.raft.status().conf_state.voters == (LOCAL,)


def test_a_member_removed_before_its_start_stops() -> None:
    machine = Machine()
    machine.reconfigure.start()
    machine.clock.forward(LEAVE_SECONDS)
    assert machine.removed == 0
    machine.cluster.remove(LOCAL)
    machine.reconfigure.start()
    machine.clock.forward(LEAVE_SECONDS)
    assert machine.removed == 1


def test_a_snapshot_replaces_the_members() -> None:
    machine = Machine()
    machine.apply_steps(conf_changes.adding(member(2)))
    other = Machine()
    other.apply_steps(
        conf_changes.adding(member(3)), conf_changes.adding(member(4)), conf_changes.removing(3)
    )
    machine.cluster.recover(other.tables)
    machine.reconfigure.reconnect()
    assert machine.cluster.members == other.cluster.members
    assert machine.cluster.removed == {3}
    assert machine.connections.peers == other.connections.peers
    other.apply_steps(conf_changes.removing(LOCAL))
    machine.cluster.recover(other.tables)
    machine.reconfigure.reconnect()
    machine.clock.forward(LEAVE_SECONDS)
    assert machine.removed == 1, "it was removed while it was away"


# --- the strict check, with connections -------------------------------------------------------------------

LONG = -limits.HEALTH_INTERVAL_SECONDS - 1
JUST_NOW = -limits.HEALTH_INTERVAL_SECONDS + 1


def strict_machine(**since: float) -> Machine:
    """Return a member of three voters; ``m2`` and ``m3`` are the times since which they are connected."""
    machine = Machine([2, 3], strict=True)
    for name, seconds in since.items():
        machine.connections.since[int(name[1:])] = machine.clock.time() + seconds
    return machine


@pytest.mark.parametrize("since", [{}, {"m2": LONG}, {"m2": LONG, "m3": JUST_NOW}], ids=str)
def test_a_member_is_only_added_if_a_majority_would_stay_connected(since: dict[str, float]) -> None:
    for is_learner in (False, True):
        machine = strict_machine(**since)
        assert refusal(machine, machine.reconfigure.add_member([URL], is_learner)) == errors.ERR_UNHEALTHY()
        assert "rejecting member add request; local member has not been connected" in machine.lines.text()


def test_the_strict_check_accepts_safe_changes() -> None:
    async def scenario() -> None:
        asked: tuple[Callable[[Machine], Coroutine[Any, Any, Any]], ...] = (
            lambda machine: machine.reconfigure.add_member([URL], False),
            lambda machine: machine.reconfigure.remove_member(3),
            lambda machine: machine.reconfigure.remove_member(LOCAL),
        )
        one_is_down = Machine([2, 3, 4], strict=True)
        one_is_down.connections.since.update(dict.fromkeys((2, 3), one_is_down.clock.time() + LONG))
        for ask, machine in (
            (asked[0], one_is_down),
            *((each, strict_machine(m2=LONG, m3=LONG)) for each in asked),
        ):
            task = asyncio.ensure_future(ask(machine))
            await settle()
            assert not task.done(), "it is proposed"
            task.cancel()
            await settle()

    run(scenario)


@pytest.mark.parametrize(
    ("since", "leaving", "is_refused"),
    [
        ({}, 2, False),  # a member that is down does not count
        ({"m2": JUST_NOW}, 3, False),
        ({"m2": LONG}, 2, True),
        ({"m2": LONG, "m3": JUST_NOW}, 2, True),
        ({"m2": LONG, "m3": LONG}, 2, False),
        ({"m2": LONG}, LOCAL, True),
        ({}, LOCAL, True),
    ],
)
def test_removals_that_would_break_the_quorum(
    since: dict[str, float], leaving: int, is_refused: bool
) -> None:
    async def scenario() -> None:
        machine = strict_machine(**since)
        removing = asyncio.ensure_future(machine.reconfigure.remove_member(leaving))
        await settle()
        if is_refused:
            with pytest.raises(EtcdError) as refused:
                await removing
            assert refused.value == errors.ERR_UNHEALTHY()
        else:
            assert not removing.done()
            removing.cancel()
            await settle()

    run(scenario)


def test_members_that_never_started() -> None:
    machine = Machine(strict=True)
    machine.apply_steps(conf_changes.adding(member(2, name="")))
    machine.connections.since[2] = machine.clock.time() + LONG
    reconfigure = machine.reconfigure
    assert refusal(machine, reconfigure.add_member([URL], False)) == errors.ERR_MEMBER_NOT_ENOUGH_STARTED()
    assert refusal(machine, reconfigure.remove_member(LOCAL)) == errors.ERR_MEMBER_NOT_ENOUGH_STARTED()


def test_the_strict_check_is_repeated_for_a_change_that_has_waited() -> None:
    async def scenario() -> None:
        machine = strict_machine(m2=LONG, m3=LONG)  # without a leader, so that the changes wait
        adding = asyncio.ensure_future(machine.reconfigure.add_member([URL], False))
        removing = asyncio.ensure_future(machine.reconfigure.remove_member(3))
        await settle()
        for number in (4, 5):
            machine.apply_steps(conf_changes.adding(member(number, name="")))
        machine.reconfigure.tick(machine.clock.time())
        await settle()
        for call in (adding, removing):
            assert call.done()
            assert call.exception() == errors.ERR_MEMBER_NOT_ENOUGH_STARTED()

    run(scenario)


def test_longest_connected() -> None:
    machine = Machine([2, 3])
    members = machine.cluster.listed()
    assert longest_connected(members, machine.connections) is None
    machine.connections.since = {3: 5.0, 2: 7.0, 4: 1.0}
    assert longest_connected(members, machine.connections) == 3


@pytest.mark.parametrize(
    "data",
    [
        b"\xff",
        encode_conf_change(ConfChange(9, 7)),
        encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 7)),
        encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 7, b"[" * 100_000)),
        encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 7, b'{"id": 7}')),
        encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 7, b'{"id": 7, "peerURLs": ["?"]}')),
        encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 7, b'{"id": 1e400, "peerURLs": ["http://a:1"]}')),
        encode_conf_change(ConfChange(CONF_CHANGE_ADD_NODE, 0, b'{"id": 0, "peerURLs": ["http://a:1"]}')),
    ],
)
@pytest.mark.parametrize("kind", [ENTRY_CONF_CHANGE, ENTRY_CONF_CHANGE_V2])
def test_a_malformed_change_is_ignored(kind: int, data: bytes) -> None:
    """It is committed, so a member that can't apply it could never start again."""
    machine = Machine()
    before = machine.cluster.listed()
    machine.reconfigure.apply(Entry(1, 0, kind, data))
    machine.check()
    assert machine.cluster.listed() == before


ODD_JSON = (
    "null", "true", "0", "-7", "7.5", "1e300", "1e400", "-1e400", "NaN", "Infinity", "18446744073709551616",
    5000 * "9", '""', '"\\ud800"', '"\\u0000"', "[]", "{}", "[null]", "[1e400]", '{"a": 1}',
    '["http://a\\ud800:1"]', '["http://[::1:1"]', '["http://a:99999999999"]', '["http://a:1", 5]',
)  # fmt: skip


def odd_member(dice: random.Random) -> str:
    """Return JSON that resembles a member's."""
    fields = {"id": "7", "peerURLs": '["http://10.0.0.7:2380"]', "name": '"m7"', "clientURLs": "[]"}
    for name in dice.sample((*fields, "isPromote"), dice.randrange(4)):
        fields[name] = dice.choice(ODD_JSON)
    return "{" + ", ".join(f'"{name}": {value}' for name, value in fields.items()) + "}"


@pytest.mark.long
def test_after_any_change_raft_and_the_members_agree() -> None:
    dice = random.Random(1)
    for number in range(2000):
        if number % 20 == 0:
            machine = Machine([2, 3])
        kind, member_id = dice.choice((0, 0, 2)), dice.choice((7, 7, 0, 2, (1 << 64) - 1))
        context = odd_member(dice)
        if dice.random() < 0.5:
            machine.apply(ConfChange(kind, member_id, context.encode()))
            continue
        steps = [ConfChangeSingle(kind, member_id) for _ in range(dice.randrange(3))]
        context = dice.choice((context, f"[{context}]", f"[{context}, {context}]", dice.choice(ODD_JSON)))
        machine.apply(ConfChangeV2(dice.randrange(3), tuple(steps), context.encode()))
