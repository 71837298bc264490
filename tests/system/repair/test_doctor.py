"""``doctor`` names the cause of ordinary accidents, and its advice leads back to three healthy voters."""

import json
import re
import shutil

import pytest

from kvorum.base import procedures
from tests.support import process
from tests.support.ports import free_port
from tests.support.waiting import WaitError, wait_until
from tests.system.repair.support import (
    FAST,
    ONLY_REPAIR,
    REPAIR,
    copy_of,
    doubt,
    force,
    listing,
    mount,
    started,
    wait_replaced,
    wipe,
)
from tests.system.repair.test_procedures import Operator, check_whole, move_away, run, truncate_database

slow, long = pytest.mark.slow, pytest.mark.long
_LOAD = ("disk", "cpu", "elections", "requests")
"""What a busy machine, or the accident itself, leaves behind for a while."""


def modes(default=slow, repair=slow):
    both = (
        pytest.param(FAST, id="default", marks=default),
        pytest.param(ONLY_REPAIR, id="repair", marks=repair),
    )
    return pytest.mark.parametrize("flags", both)


def doctor(members, *flags):
    """Return the findings, without those about load."""
    done = run(
        ["kvorumctl", f"--endpoints={','.join(one.url for one in members)}", *flags, "doctor", "-wjson"]
    )
    report = json.loads(done.stdout)
    assert done.returncode == report["needs_action"]
    return [one for one in report["findings"] if one["check"] not in _LOAD]


def headline(members, words, *flags):
    """Wait until the first finding needs action and has a summary that matches, and return it."""
    last = []

    def matches():
        last[:] = doctor(members, *flags)
        return last and last[0]["level"] == "action" and re.search(words, last[0]["summary"])

    try:
        wait_until(matches, words, 40)
    except WaitError:
        pytest.fail(f"{words}: {json.dumps(last, indent=1)}")
    assert not re.search("hung disk|reconnect by themselves", str([one["advice"] for one in last]))
    return last[0]


def check_healthy(cluster):
    check_whole(cluster, 3)
    wait_until(lambda: all(one["level"] == "warning" for one in doctor(cluster.members)), "no action", 60)
    assert not re.search(r"named m\d waits to join", str(doctor(cluster.members)))


def move(cluster, members, *, updates_flags=False):
    """Restart members at new peer URLs, and return their old ports."""
    old = {member: member.peer_port for member in members}
    for member in members:
        member.stop()
        member.peer_port = free_port()
    for member in members:
        if updates_flags:
            member.initial_cluster = listing(cluster.members)
        member.start(wait=False)
    return old


def announce(finding, at, member_id, url):
    """Type the ``member update`` of a finding, until a leader accepts it."""
    (command,) = set(re.findall("`(kvorumctl member update [^`]*)`", finding["advice"]))
    words = command.replace("ID", f"{member_id:x}").replace("URL", url).split()
    wait_until(lambda: run([*words, f"--endpoints={at.url}"]).returncode == 0, "the update", 60)


def clone_of(cluster, original, name="clone"):
    """Return a member at new addresses, on a copy of the files of one that is stopped for it."""
    clone = cluster.make(process.kvorum(), [f"--name={name}"])
    cluster.gone.append(clone)
    original.stop()
    mount(clone, copy_of(original))
    doubt(clone)
    clone.initial_cluster = original.initial_cluster
    return clone


@modes(default=long)
def test_the_first_host_after_a_power_cut_names_the_missing_members(form, flags):
    cluster, _ = started(form, flags=flags)
    cluster.kill_all()
    first = cluster.members[0].start(wait=False)
    for asked in ([first], cluster.members):
        found = headline(asked, "no quorum: m1 is missing m2, m3")
        assert "disk" not in found["summary"]
        assert found["advice"].lower().index("start") < found["advice"].index("Only if a majority")
    for member in cluster.members[1:]:
        member.start(wait=False)
    check_healthy(cluster)


@modes()
def test_hosts_that_have_all_moved_return_to_their_addresses(form, flags):
    cluster, _ = started(form, flags=flags)
    old = move(cluster, cluster.members)
    found = headline(cluster.members, "(runs at a new peer address, but the cluster lists its old one.*){3}")
    assert found["advice"].index("listed address back") < found["advice"].index("Only if a majority")
    assert "listed address back" in cluster.members[0].wait_log("but it advertises")
    for member, port in old.items():
        member.stop()
        member.peer_port = port
        member.start(wait=False)
    check_healthy(cluster)


@modes()
@pytest.mark.parametrize("how", ["new addresses", "new flags", "copies"])
def test_hosts_that_have_all_moved_for_good_continue_from_a_survivor(form, flags, how):
    cluster, ids = started(form, flags=flags)
    for member in cluster.members if how == "copies" else ():
        member.stop()
        mount(member, copy_of(member))
    move(cluster, cluster.members, updates_flags=how != "new addresses")
    advice = headline(cluster.members, "(lists its old one.*){3}")["advice"]
    (name,) = re.findall(r"listed addresses, continue from the best survivor, which is (\w+)", advice)
    operator = Operator(advice, procedures.force_new_cluster(name))
    (survivor,) = [one for one in cluster.members if one.name == name]
    others = [one for one in cluster.members if one is not survivor]
    survivor.stop()
    move_away(*others)
    force(survivor).wait_ready()
    operator.type("kvorumctl member update", survivor, ID=f"{ids[name]:x}", URL=survivor.peer_url)
    for member in others:
        operator.add(member, survivor)
    check_healthy(cluster)


@modes()
@pytest.mark.parametrize("count", [1, 2])
def test_moved_members_are_announced(form, flags, count):
    cluster, ids = started(form, flags=flags)
    move(cluster, cluster.members[:count])
    for member in cluster.members[:count]:
        found = headline(cluster.members, "runs at a new peer address")
        assert member.name in found["summary"]
        announce(found, cluster.members[2], ids[member.name], member.peer_url)
    check_healthy(cluster)


@modes()
@pytest.mark.parametrize(
    ("typos", "words"),
    [
        (["listen-peer-urls"], "m1 does not listen at the peer address"),
        (["advertise-client-urls"], "m1 runs, but its advertised URL fails"),
    ],
)
def test_a_mistyped_url_is_named(form, flags, typos, words):
    cluster, _ = started(form, flags=flags)
    member = cluster.members[0]
    right = member.flags
    member.stop()
    member.flags += tuple(f"--{flag}=http://127.0.0.1:{free_port()}" for flag in typos)
    member.start(wait=False)
    assert f"--{typos[0]}" in headline(cluster.members, words)["advice"]
    member.stop()
    member.flags = right
    member.start()
    check_healthy(cluster)


@modes()
def test_a_mistyped_advertised_peer_url_harms_nothing_and_is_not_blamed(form, flags):
    cluster, _ = started(form, flags=flags)
    member = cluster.members[0]
    member.stop()
    member.flags += (f"--initial-advertise-peer-urls=http://127.0.0.1:{free_port()}",)
    member.start()
    check_healthy(cluster)
    assert "address" not in [one["check"] for one in doctor(cluster.members)]


@modes()
@pytest.mark.parametrize("name", ["clone", "m3"])
@pytest.mark.parametrize("original_runs", [True, False])
def test_a_clone_is_named_and_its_original_keeps_its_place(form, flags, name, original_runs):
    cluster, _ = started(form, flags=flags)
    original = cluster.members[2]
    clone = clone_of(cluster, original, name)
    if original_runs:
        original.start()
    clone.start(wait=False)
    for asked in (cluster.members, [*cluster.members, clone]):
        found = headline(asked, f"Two processes (may )?have the ID of m3.*: the copy is {name},")
        assert found["advice"].startswith(f"Stop the copy, {name} ")
        assert clone.peer_url in found["evidence"]
        assert ("member update" in found["advice"]) != original_runs
    clone.stop()
    if not original_runs:
        original.start()
    check_healthy(cluster)


@modes(repair=long)
def test_swapped_volumes_are_swapped_back(form, flags):
    cluster, _ = started(form, flags=flags)
    first, second, _ = cluster.members

    def swap():
        first.stop()
        second.stop()
        aside = first.data_dir.rename(first.data_dir.with_name("aside"))
        second.data_dir.rename(first.data_dir)
        aside.rename(second.data_dir)
        first.start(wait=False)
        second.start(wait=False)

    swap()
    found = headline(cluster.members, "m2 runs at the address of another member, m1.*m1 runs at the address")
    assert "its own volume and address back" in found["advice"]
    assert not re.search("member update|force-new-cluster|firewall", found["advice"])
    swap()
    check_healthy(cluster)


@modes()
def test_swapped_addresses_are_swapped_back(form, flags):
    cluster, _ = started(form, flags=flags)
    first, second, _ = cluster.members

    def swap():
        first.stop()
        second.stop()
        first.peer_port, second.peer_port = second.peer_port, first.peer_port
        first.start(wait=False)
        second.start(wait=False)

    swap()
    assert "address back" in headline(cluster.members, "runs at the address of another member")["advice"]
    swap()
    check_healthy(cluster)


@modes()
def test_a_damaged_member_that_exits_is_examined_and_replaced(form, flags):
    """The damaged member lacks ``--auto-repair``, with which it would not exit."""
    cluster, ids = started(form, flags=flags)
    first, _, damaged = cluster.members
    truncate_database(damaged)
    damaged.flags = FAST
    assert damaged.start(wait=False).wait_exit(60) == 1
    advice = headline(cluster.members, "to m3 are refused")["advice"]
    assert "`journalctl -u kvorum`" in advice
    assert "`kvorumutl verify DATA_DIR`" in advice
    assert run(["kvorumutl", "verify", damaged.data_dir]).returncode != 0
    wait_until(
        lambda: "Procedure " in (doctor(cluster.members) or [{"advice": ""}])[0]["advice"], "the steps"
    )
    advice = headline(cluster.members, "to m3 are refused")["advice"]
    move_away(damaged)
    if flags is FAST:
        operator = Operator(advice, procedures.replace_member("m3"))
        operator.type("kvorumctl member remove", first, ID=f"{ids['m3']:x}")
        operator.add(damaged, first)
    else:
        assert procedures.rejoin_member("m3") in advice
        damaged.flags = REPAIR
        damaged.start()
    check_healthy(cluster)


@long
def test_an_emptied_member_that_the_leader_cannot_reach_needs_action_at_once(form):
    cluster, _ = started(form, flags=ONLY_REPAIR)
    emptied = cluster.members[2]
    wipe(emptied)
    right = emptied.flags
    emptied.flags = [*right, f"--listen-peer-urls=http://127.0.0.1:{free_port()}"]
    emptied.start(wait=False)
    assert "--listen-peer-urls" in headline(cluster.members, "m3 cannot get a new ID: the leader")["advice"]
    emptied.stop()
    emptied.flags = right
    emptied.start(wait=False)
    check_healthy(cluster)


@modes()
def test_an_empty_member_at_a_new_address_takes_the_place_after_a_removal(form, flags):
    cluster, ids = started(form, flags=flags)
    first, _, emptied = cluster.members
    wipe(emptied)
    move(cluster, [emptied], updates_flags=True)
    advice = headline(cluster.members, "m3: The member waits to join")["advice"]
    (command,) = re.findall("`(kvorumctl member remove [^`]*)`", advice)
    assert command.endswith(f" {ids['m3']:x}")
    wait_until(lambda: run([*command.split(), f"--endpoints={first.url}"]).returncode == 0, "the removal", 60)
    emptied.stop()
    Operator(procedures.replace_member("m3"), procedures.replace_member("m3")).add(emptied, first)
    check_healthy(cluster)


@slow
def test_an_emptied_member_needs_action_at_once(form):
    cluster, ids = started(form, flags=FAST)
    first, _, emptied = cluster.members
    wipe(emptied)
    emptied.start(wait=False).wait_log("has already been bootstrapped")
    assert doctor(cluster.members)[0]["level"] == "action"
    advice = headline(cluster.members, "m3: The member's data directory is empty")["advice"]
    operator = Operator(advice, procedures.replace_member("m3"))
    emptied.stop()
    shutil.rmtree(emptied.data_dir, ignore_errors=True)
    operator.type("kvorumctl member remove", first, ID=f"{ids['m3']:x}")
    operator.add(emptied, first)
    assert "waits to join" not in str(doctor(cluster.members))
    check_healthy(cluster)


@slow
def test_a_majority_that_was_replaced_needs_action(form):
    cluster, ids = started(form, flags=REPAIR)
    for member in cluster.members[:2]:
        wipe(member)
        ids = wait_replaced(cluster, member.start(wait=False), ids)
        found = doctor(cluster.members)
        assert "waits to join" not in str(found)
        assert ("replaced" in [one["check"] for one in found]) == (member.name == "m2")
    headline(cluster.members, "A majority of the voters was replaced within a day")


@long
def test_any_user_learns_of_a_clone_and_an_idle_learner_but_only_root_sees_addresses(form):
    cluster, ids = started(form, flags=(*ONLY_REPAIR, "--bcrypt-cost=4"))
    first, _, last = members = list(cluster.members)
    learner = cluster.join(process.kvorum(), learner=True)
    learner_id = cluster.id_of(learner)

    def ctl(*words):
        assert run(["kvorumctl", f"--endpoints={first.url}", *words]).returncode == 0

    for words in ("user add root:r", "user grant-role root root", "user add guest:g", "auth enable"):
        ctl(*words.split())
    clone = clone_of(cluster, last)
    last.start()
    clone.start(wait=False)
    for user in ("guest:g", "root:r"):
        found = headline(members, "Two processes have the ID of m3: the copy is clone", f"--user={user}")
        assert (clone.peer_url in str(found)) == (user == "root:r")
    clone.stop()

    wipe(last)
    last.start(wait=False)
    found = headline(
        members,
        rf"m3 cannot get a new ID: another learner is in the way, m4 \({learner_id:x}\)",
        "--user=guest:g",
    )
    assert "`kvorumctl member remove ID`" in found["advice"]
    ctl("--user=root:r", "member", "remove", f"{learner_id:x}")
    cluster.members.remove(learner)
    cluster.gone.append(learner)
    last.wait_ready()
    ctl("--user=root:r", "auth", "disable")
    wait_replaced(cluster, last, ids)
    check_healthy(cluster)
