"""Each way out of each wait ends in a healthy cluster, although the missing members or disks never return.

A scenario stages one cell of ``advice/obstacles.py``. It yields the member that waits, gets what that member
has printed, and follows it. Where the cluster keeps its quorum, an idle learner is often in the way.
"""

import shutil
import sys
import threading
from contextlib import closing, suppress

import pytest

from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import RemedyKind as Do
from kvorum.base import procedures
from kvorum.features.archive.precautions import timelines_in
from kvorum.features.archive.stores import open_store
from tests.support import process
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    FAST,
    copy_of,
    doubt,
    flip,
    force,
    listing,
    meet_damage,
    mount,
    read,
    wait_replaced,
    wait_voters,
    wipe,
)
from tests.system.repair.test_procedures import truncate_database
from tests.system.repair.ways_out import Scene, move_away

JOIN, ONLY_REPAIR = ("--auto-join",), ("--auto-repair",)
REPAIR = (*JOIN, *ONLY_REPAIR)
CELLS = [(obstacle, way) for obstacle in Obstacle for way in obstacle.ways_out]
CHEAP = [(Obstacle.WITHOUT_FILES, Do.REPLACE), (Obstacle.FOUNDERS_MISSING, Do.FOUND_ANEW)]
SCENARIOS = {}


def cell(obstacle, way=None):
    return lambda scenario: SCENARIOS.setdefault((obstacle, way or obstacle.ways_out[0]), scenario)


def test_each_cell_has_a_scenario():
    assert [one for one in CELLS if one not in SCENARIOS] == []


@pytest.mark.parametrize(
    ("obstacle", "way"),
    [pytest.param(*one, marks=pytest.mark.long if one in CHEAP else pytest.mark.slow) for one in CELLS],
    ids=lambda one: one.name,
)
def test_the_way_out_ends_in_a_healthy_cluster(tmp_path, obstacle, way):
    with closing(Cluster(tmp_path)) as cluster:
        scene = Scene(cluster)
        try:
            scenario = SCENARIOS[obstacle, way](scene)
            with suppress(StopIteration):
                scenario.send(scene.read(next(scenario), obstacle, way))
            scene.check_healthy()
        finally:
            sys.stderr.write(cluster.tails(12) + "\n")  # shown if the test has failed


def damage_while_running(scene, member):
    flip(member)
    meet_damage(scene.cluster, member)
    return member


def copy_elsewhere(scene, original, *, is_known=True):
    """Return a process at a new address that has a copy of a stopped member's files."""
    copy = scene.newcomer([one for one in scene.cluster.members if one is not original], name=original.name)
    copy.flags = original.flags
    mount(copy, copy_of(original))
    if is_known:
        doubt(copy)
    return copy


def forced_elsewhere(scene, original, others):
    """Return a survivor that was forced at a new address, which the others' flags list."""
    scene.cluster.kill_all()
    survivor = copy_elsewhere(scene, original, is_known=False)
    scene.lose(original)
    for member in others:
        member.initial_cluster = survivor.initial_cluster
    force(survivor).wait_ready()
    return survivor


@cell(Obstacle.PASSING)
def a_repair_needs_a_voter_that_is_gone(scene):
    scene.form(3, REPAIR)
    damaged, gone = scene.cluster.followers()
    old_id = scene.id_at(damaged, damaged.peer_url)
    scene.lose(gone)
    advised = yield damage_while_running(scene, damaged)
    damaged.wait_log(f"while {gone.name} is down", 60)
    advised.remove(gone)
    wait_voters(scene.cluster, advised.other(), 2, without=[int(old_id, 16)])


# --- no quorum ----------------------------------------------------------------------------------------------


@cell(Obstacle.NO_QUORUM, Do.RECHECK)
def a_copy_that_is_still_arriving_turns_out_useless(scene):
    survivor, emptied, gone = scene.form()
    scene.lose(gone)
    wipe(emptied)
    emptied.start(wait=False).wait_log("has already been bootstrapped")
    arriving, done = emptied.data_dir / "member" / "snap", threading.Event()
    arriving.mkdir(parents=True, exist_ok=True)

    def copy():
        while not done.wait(0.05):
            (arriving / "part").touch()

    (thread := threading.Thread(target=copy, daemon=True)).start()
    try:
        advised = yield survivor
    finally:
        done.set()
        thread.join()
    shutil.rmtree(arriving.parent)
    advised.force_once_named()


@cell(Obstacle.NO_QUORUM, Do.NEWER_FILES)
def only_the_files_of_a_former_id_are_left(scene):
    survivor, gone, outdated = scene.form(3, REPAIR)
    ids = wait_voters(scene.cluster, survivor, 3)
    outdated.stop()
    older = copy_of(outdated)
    wipe(outdated)
    wait_replaced(scene.cluster, outdated.start(wait=False), ids)
    scene.cluster.wait_logged()
    scene.lose(gone)
    wipe(outdated)
    mount(outdated, older)
    outdated.start(wait=False)
    advised = yield survivor
    move_away(*advised.says(procedures.rejoin_member(outdated.name)).named)
    outdated.start(wait=False)
    advised.force_once_named()


@cell(Obstacle.NO_QUORUM, Do.COMPARE)
def a_survivor_runs_etcd(scene):
    kvorum, etcd, *gone = scene.form([process.kvorum(), process.etcd(), process.kvorum(), process.kvorum()])
    scene.lose(*gone)
    advised = yield kvorum
    best = advised.newest_of([kvorum, etcd])
    if best is kvorum:  # its cluster gets a version that this etcd cannot join
        etcd.program = process.kvorum()
    advised.follow(procedures.force_new_cluster(best.name)).force(best)


@cell(Obstacle.NO_QUORUM, Do.FORCE)
def a_majority_is_lost(scene):
    survivor, emptied, gone = scene.form()
    scene.idle_learner(runs=True)
    scene.cluster.wait_logged()
    scene.lose(gone)
    wipe(emptied)
    advised = yield emptied.start(wait=False)
    if advised.named != [survivor]:  # the learner has an entry more
        (learner,) = advised.named
        scene.idle.remove(learner)
        scene.cluster.members.append(learner)
    advised.force(*advised.named)


@cell(Obstacle.NO_QUORUM, Do.REPAIR)
def the_only_survivor_is_damaged(scene):
    damaged, *gone = scene.form(3, ONLY_REPAIR)
    truncate_database(damaged)
    scene.lose(*gone)
    (yield damaged.start(wait=False)).repair()


@cell(Obstacle.NO_QUORUM, Do.RESTORE_BACKUP)
def no_log_is_left(scene):
    damaged, gone = scene.form(2, ONLY_REPAIR)
    scene.save(damaged)
    damaged.stop()
    scene.lose(gone)
    shutil.rmtree(damaged.data_dir / "member" / "wal")
    shutil.rmtree(damaged.data_dir / "member" / "snap")
    (damaged.data_dir / "member" / "history").unlink()
    (yield damaged.start(wait=False)).restore()


# --- no member has data -------------------------------------------------------------------------------------


@cell(Obstacle.FOUNDERS_MISSING)
def most_founders_never_start(scene):
    founder, *gone = scene.configure()
    scene.lose(*gone)
    (yield founder.start(wait=False)).found_anew()


@cell(Obstacle.NEVER_FORMED)
def founders_die_before_the_first_election(scene):
    founder, second, third = scene.configure()
    founder.start(wait=False)
    second.start(wait=False).wait_log("a new cluster needs all members")
    scene.lose(second)
    third.start(wait=False)
    founder.wait_log("founding a new cluster")
    scene.lose(third)
    (yield founder).found_anew()


@cell(Obstacle.NO_CLUSTER)
def the_cluster_to_join_is_gone(scene):
    emptied, gone = scene.form(2)
    scene.save(emptied)
    scene.lose(gone)
    wipe(emptied)
    emptied.initial_cluster_state = "existing"
    (yield emptied.start(wait=False)).restore()


@cell(Obstacle.ARCHIVE)
def only_the_archive_is_left(scene):
    archive = scene.directory / "archive"
    (member,) = scene.form(1, [f"--archive-url={archive}"])
    wait_until(lambda: timelines_in(open_store(str(archive))), "a snapshot")
    member.stop()  # it uploads the last changes
    wipe(member)
    (yield member.start(wait=False)).restore(archive)


# --- the member lacks its files -----------------------------------------------------------------------------


@cell(Obstacle.WITHOUT_FILES)
def a_disk_is_lost(scene):
    *_, emptied = scene.form()
    scene.idle_learner(runs=False)
    wipe(emptied)
    (yield emptied.start(wait=False)).new_id()


@cell(Obstacle.SECOND_WITHOUT_FILES)
def a_second_disk_is_lost(scene):
    first, second, third, _ = scene.form(4, ONLY_REPAIR)  # doctor objects if a majority is replaced
    ids = wait_voters(scene.cluster, third, 4)
    wipe(first)
    wait_replaced(scene.cluster, first.start(wait=False), ids)
    wipe(second)
    (yield second.start(wait=False)).new_id()


@cell(Obstacle.NO_HEALTHY_VOTER)
def all_voters_are_damaged(scene):
    (damaged,) = scene.form(1, ONLY_REPAIR)
    scene.data = {b"intact": b"value"}
    scene.cluster.client(damaged).put(b"intact", b"value")
    learner = scene.cluster.join(process.kvorum(), (*FAST, *ONLY_REPAIR), learner=True)
    read(scene.cluster, damaged, b"intact")
    scene.lose(learner)
    (yield damage_while_running(scene, damaged)).repair()


@cell(Obstacle.OWN_DISK)
def a_damaged_database_is_on_a_volume_of_its_own(scene):
    *_, damaged = scene.form(3, ONLY_REPAIR)
    damaged.stop()
    snap = damaged.data_dir / "member" / "snap"
    snap.symlink_to(snap.rename(scene.directory / "volume"))
    read(scene.cluster, damaged.start(), b"account")
    (yield damage_while_running(scene, damaged)).new_id()


@cell(Obstacle.REPAIR_LIMIT)
def a_disk_keeps_failing(scene):
    first, _, failing = scene.form(3, ONLY_REPAIR)
    ids = wait_voters(scene.cluster, first, 3)
    for is_last in (False, False, False, True):
        failing.stop()
        flip(failing)
        failing.start(wait=False)
        ids = ids if is_last else wait_replaced(scene.cluster, failing, ids)
    (yield failing).new_id()


# --- the cluster does not expect it -------------------------------------------------------------------------


@cell(Obstacle.NOT_LISTED)
def a_member_was_never_added(scene):
    members = scene.form(2)
    scene.idle_learner(runs=True)
    new = scene.newcomer(members)
    advised = yield new.start(wait=False)
    new.kill()
    advised.add(new, members[0])


@cell(Obstacle.NAME_LISTED)
def a_new_host_has_the_name_of_a_lost_one(scene):
    *others, gone = scene.form()
    scene.idle_learner(runs=False)
    scene.lose(gone)
    new = scene.newcomer(others, name=gone.name)
    advised = yield new.start(wait=False)
    new.kill()
    advised.remove(gone)
    advised.add(new, others[0])


@cell(Obstacle.NAME_TAKEN)
def a_new_host_with_self_repair_has_that_name(scene):
    *others, gone = scene.form(3, JOIN)
    scene.lose(gone)
    (yield scene.newcomer(others, *JOIN, name=gone.name).start(wait=False)).remove(gone)


@cell(Obstacle.MAYBE_OTHER_CLUSTER)
def the_first_listed_member_is_gone(scene):
    (gone,), (alone,) = scene.configure(1), scene.configure(1, JOIN)
    scene.lose(gone)
    scene.cluster.client(alone.start()).put(b"account", b"amount=1000")
    new = scene.newcomer([gone, alone], *JOIN)
    advised = yield new.start(wait=False)
    new.initial_cluster_state = "existing"
    advised.restart("--initial-cluster-state existing")


@cell(Obstacle.SURVIVOR_MOVED)
def the_address_of_the_survivor_is_gone(scene):
    original, *others = scene.form(2, JOIN)
    survivor = forced_elsewhere(scene, original, others)
    wipe(others[0])
    (yield others[0].start(wait=False)).update(survivor, survivor, original.peer_url)


# --- self-repair gives it no new ID -------------------------------------------------------------------------


@cell(Obstacle.NO_FLAGS)
def only_the_emptied_member_has_self_repair(scene):
    *_, emptied = scene.form()
    scene.idle_learner(runs=True)
    wipe(emptied)
    emptied.flags += JOIN
    (yield emptied.start(wait=False)).new_id()


@cell(Obstacle.LEARNER_IN_THE_WAY)
def a_learner_never_starts(scene):
    *_, emptied = scene.form(3, ONLY_REPAIR)
    learner = scene.idle_learner(runs=False)
    wipe(emptied)
    (yield emptied.start(wait=False)).remove(learner)
    scene.idle.clear()


@cell(Obstacle.UNREACHABLE)
def a_newcomer_listens_at_another_port(scene):
    new = scene.newcomer(scene.form(1, JOIN), *JOIN, f"--listen-peer-urls=http://127.0.0.1:{free_port()}")
    advised = yield new.start(wait=False)
    new.flags = new.flags[:-1]
    advised.restart("Correct its --listen-peer-urls")


@cell(Obstacle.ADDRESS_TAKEN)
def a_newcomer_advertises_the_address_of_a_member(scene):
    first, second = scene.form(2, JOIN)
    wrong = f"--initial-advertise-peer-urls={second.peer_url}", f"--initial-cluster={listing([first])},m3="
    new = scene.newcomer([first], *JOIN, wrong[0], wrong[1] + second.peer_url)
    advised = yield new.start(wait=False)
    new.flags = new.flags[:-2]
    advised.restart("correct its --initial-advertise-peer-urls")


@cell(Obstacle.OTHER_TOKEN)
def a_newcomer_has_another_token(scene):
    new = scene.newcomer(scene.form(1, JOIN), *JOIN, "--initial-cluster-token=other")
    advised = yield new.start(wait=False)
    new.flags = new.flags[:-1]
    advised.restart("--initial-cluster-token of the others")


@cell(Obstacle.OTHER_NAME)
def a_newcomer_has_the_address_of_a_lost_member(scene):
    *others, gone = scene.form(3, JOIN)
    scene.lose(gone)
    new = scene.newcomer(others, *JOIN)
    new.peer_port = gone.peer_port
    new.initial_cluster = listing([*others, new])
    (yield new.start(wait=False)).remove(gone)


# --- its files are at the wrong address ---------------------------------------------------------------------


@cell(Obstacle.CLONE)
def a_clone_starts_beside_its_original(scene):
    *_, original = scene.form()
    original.stop()
    clone = copy_elsewhere(scene, original)
    original.start()
    (yield clone.start(wait=False)).says("move its data directory away")
    scene.lose(clone)


@cell(Obstacle.COPY_ELSEWHERE)
def only_a_copy_of_a_member_is_left(scene):
    first, _, original = scene.form()
    original.stop()
    copy = copy_elsewhere(scene, original)
    scene.lose(original)
    (yield copy.start(wait=False)).update(copy, first, original.peer_url)


@cell(Obstacle.SWAPPED)
def a_host_has_the_volume_of_another_and_its_own_is_lost(scene):
    _, owner, host = scene.form()
    scene.idle_learner(runs=False)
    owner.stop()
    wipe(host)
    mount(host, owner.data_dir)
    advised = yield host.start(wait=False)
    host.stop()
    mount(owner, host.data_dir)
    owner.start()
    advised.new_id()


# --- it has another history ---------------------------------------------------------------------------------


@cell(Obstacle.HISTORIES)
def a_restore_is_given_up_after_one_host(scene):
    kept, _, restored = scene.form()
    scene.save(kept)
    scene.idle_learner(runs=True)
    scene.restore(restored, "--initial-cluster-token=new")
    (yield restored.start(wait=False)).choose(kept)


@cell(Obstacle.ALONE_BESIDE)
def two_hosts_have_each_run_alone(scene):
    (kept,) = scene.form(1)
    (other,) = scene.configure(1)
    other.start().stop()
    other.initial_cluster = listing([kept, other])
    (yield other.start(wait=False)).choose(kept)


@cell(Obstacle.OUTDATED_ALONE)
def files_from_before_the_cluster_grew_are_the_last(scene):
    (first,) = scene.form(1)
    first.stop()
    older = copy_of(first)
    first.start()
    others = [scene.cluster.join(process.kvorum(), FAST) for _ in range(2)]
    scene.cluster.wait_logged()
    scene.cluster.kill_all()
    mount(first, older)
    first.start()
    for member in others:
        member.start(wait=False)
    (yield first).says("`rm DATA_DIR/member/identity`")
    scene.lose(*others)
    (first.data_dir / "member" / "identity").unlink()


@cell(Obstacle.DIVERGED)
def a_restored_member_is_damaged_before_it_has_served(scene):
    kept, _, damaged = members = scene.form(3, ONLY_REPAIR)
    scene.save(kept)
    scene.cluster.kill_all()
    for member in members:
        scene.restore(member, "--initial-cluster-token=new")
    damaged.start(wait=False).wait_log("the cluster has no quorum", 60)
    damaged.stop()
    flip(damaged)
    for member in members[:2]:
        member.start(wait=False)
    read(scene.cluster, kept, b"account")
    (yield damaged.start(wait=False)).back_up_both(kept).new_id()


@cell(Obstacle.REMOVED)
def the_members_that_have_stayed_are_lost(scene):
    removed, gone = scene.form(2, ONLY_REPAIR)
    scene.cluster.lead(removed)
    scene.cluster.client(removed).member_remove(scene.cluster.id_of(removed))
    removed.wait_exit(60)
    scene.lose(gone)
    advised = yield removed.start(wait=False)
    removed.wait_exit(60)
    text = procedures.rescue_last_copy(removed.name, str(removed.data_dir), peer_urls=removed.peer_url)
    removed.wait_log(text)
    advised.follow(text).type("kvorumutl backup", NEW_DIR=scene.directory / "rescued")
    mount(removed, scene.directory / "rescued")
    removed.start()


@cell(Obstacle.FORCED_OUT)
def a_member_was_forced_by_mistake(scene):
    *others, forced = scene.form()
    scene.cluster.kill_all()
    force(forced).wait_ready()
    advised = yield others[0].start(wait=False)
    assert advised.named == [forced]
    forced.stop()
    others[0].wait_exit(60)
    for member in others:
        member.start(wait=False)
    advised.member = forced
    others[0].wait_ready()
    advised.follow(procedures.choose_history()).choose(others[0])


@cell(Obstacle.REMOVED_BEFORE_RESTORE)
def a_removed_member_is_restored_alone(scene):
    kept, _, restored = scene.form()
    scene.save(kept)
    restored.stop()
    scene.cluster.client(scene.cluster.wait_leader()).member_remove(scene.cluster.id_of(restored))
    scene.idle_learner(runs=False)
    scene.restore(restored)
    (yield restored.start(wait=False)).back_up_both(kept).new_id()


@cell(Obstacle.LEFT_BEHIND)
def the_forced_survivor_is_lost(scene):
    original, waiting, last = scene.form()
    survivor = forced_elsewhere(scene, original, [waiting, last])
    scene.cluster.client(survivor).member_update(scene.cluster.status(survivor).leader, survivor.peer_url)
    waiting.start(wait=False).wait_log(f"which has removed {waiting.name}")
    scene.lose(survivor)
    advised = yield waiting
    advised.restart(f"restart {waiting.name} with its files")
    last.start()
    advised.text = procedures.remove_member(original.name)  # its host is lost, too
    advised.remove(original)
