"""``--auto-repair`` stops where an operator has made a mistake."""

import json
from contextlib import closing

import pytest

from tests.support import process
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    ONLY_REPAIR,
    listing,
    read,
    started,
    voters,
    wait_replaced,
    wait_voters,
    wipe,
)
from tests.system.repair.test_mounts import probe

pytestmark = pytest.mark.long


def waits(member, text):
    """Return the log record with which a member waits, and check that it is not ready."""
    record = json.loads(member.wait_log(text, 60))
    assert probe(member, "/readyz")[0] == 503
    return record


@pytest.fixture
def cluster(tmp_path):
    with closing(Cluster(tmp_path, ONLY_REPAIR)) as cluster:
        yield cluster


@pytest.mark.parametrize("has_wal_dir", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_wrong_data_directory_stops_at_the_second_host(cluster, tmp_path, has_wal_dir):
    for number in range(3):
        log = [f"--wal-dir={tmp_path / f'log{number}'}"] * has_wal_dir
        cluster.members.append(cluster.make(process.kvorum(), log))
    for member in cluster.members:
        member.initial_cluster = listing(cluster.members)
    cluster.restart_all()
    first, second, third = cluster.members
    before, right = wait_voters(cluster, third, 3), {one: one.data_dir for one in cluster.members}
    cluster.client(third).put(b"account", b"amount=1000")

    def roll_out(member, directory):
        member.stop()
        member.data_dir = directory
        return member.start(wait=False)

    replaced = wait_replaced(cluster, roll_out(first, tmp_path / "wrong1"), before)
    first.restart()  # it remembers that
    record = waits(roll_out(second, tmp_path / "wrong2"), "has also started without its files")
    assert f"Correct that on {second.name} first" in record["advice"]
    assert voters(cluster, third) == replaced
    cluster.client(third).put(b"meanwhile", b"written")

    roll_out(second, right[second]).wait_ready()
    roll_out(first, right[first]).wait_ready()
    after = wait_voters(cluster, third, 3)
    assert after[second.name] == before[second.name]
    assert {read(cluster, member, b"meanwhile") for member in cluster.members} == {b"written"}


@pytest.mark.slow
def test_a_second_lost_disk_is_replaced_as_advised(form):
    cluster, before = started(form, 3, ONLY_REPAIR)
    first, second, _ = cluster.members
    wipe(first)
    replaced = wait_replaced(cluster, first.start(wait=False), before)
    wipe(second)
    assert "once with --auto-join" in waits(second.start(wait=False), "has also started without")["advice"]
    second.stop()
    second.flags += ("--auto-join",)
    wait_replaced(cluster, second.start(wait=False), replaced)


def test_neither_a_removed_host_nor_a_namesake_takes_a_seat(form):
    cluster, before = started(form, 3, ONLY_REPAIR)
    retired, resting, last = cluster.members
    namesake = cluster.make(process.kvorum(), [f"--name={resting.name}"])
    cluster.gone.append(namesake)
    namesake.initial_cluster = resting.initial_cluster.replace(resting.peer_url, namesake.peer_url)
    resting.stop()
    for flags, text in (((), "do not list this member"), (("--auto-join",), "check --name")):
        namesake.flags += flags
        waits(namesake.start(wait=False), text)
        namesake.kill()
    resting.start()
    assert wait_voters(cluster, last, 3) == before

    cluster.remove(retired, through=last)
    wipe(retired)
    assert "member add" in waits(retired.start(wait=False), "does not list its peer URL")["advice"]
    assert set(wait_voters(cluster, last, 2)) == {resting.name, last.name}


@pytest.mark.slow
def test_a_repair_names_the_learner_that_is_in_its_way(form):
    cluster, before = started(form, 3, ONLY_REPAIR)
    lost, _, last = cluster.members
    learner = cluster.join(process.kvorum(), learner=True)
    wait_until(lambda: learner.name in {one.name for one in cluster.client(last).member_list().members})
    wipe(lost)
    assert f"but {learner.name} (" in waits(lost.start(wait=False), "promote or remove it")["error"]
    cluster.remove(learner, through=last)
    wait_replaced(cluster, lost, before)
