"""The scenarios. None of them knows whether self-repair is on, so both runs take the same steps."""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace

from kvorum.tools.utl.backup import Restore
from tests.support import peers, process
from tests.support.ports import free_port
from tests.system.faults.test_volumes import fill, run
from tests.system.repair.support import FAST, copy_of, doubt, mount, wipe


@dataclass(frozen=True)
class Refusal:
    """In this step, members deliberately do not serve, with self-repair or without it."""

    step: str
    logged: str
    reason: str


@dataclass(frozen=True)
class Scenario:
    play: Callable
    refusal: Refusal | None
    runs_in_ci: bool


SCENARIOS = {}


def scenario(refusal=None, *, runs_in_ci=False):
    def register(play):
        SCENARIOS[play.__name__] = Scenario(play, refusal, runs_in_ci)
        return play

    return register


def copy_to_new_host(site, original, *flags):
    (copy,) = site.configure(1, *flags)
    mount(copy, copy_of(original))
    return copy


def run_drill(site, member):
    """Force a member in a network of its own, write a key there, and end it."""
    if os.geteuid():
        peers.leave_out("no permission to create a network namespace")
    program = member.program
    isolated = ("unshare", "--net", "sh", "-c", f'{peers.program("ip")} link set lo up && exec "$@"', "sh")
    member.program = replace(program, command=(*isolated, *program.command))
    site.force(member)
    member.wait_ready()
    etcdctl = process.distro_binary("etcdctl"), f"--endpoints={member.url}", "--command-timeout=60s"
    run("nsenter", f"--target={member.pid}", "--net", *etcdctl, "put", "written in the drill", "value")
    member.kill()
    member.program = program


def unmount(member):
    """Take a member's directory away, and return it."""
    return member.data_dir.rename(member.data_dir.with_suffix(".volume"))


# --- forced starts ------------------------------------------------------------------------------------------


@scenario(
    Refusal(
        "forced",
        logged="has a live leader",
        reason="The cluster has a leader, so the forced start would create a second history with its ID.",
    ),
    runs_in_ci=True,
)
def a_copy_is_forced_to_get_a_test_cluster(site):
    *others, original = site.form()
    original.stop()
    copy = copy_to_new_host(site, original, "--initial-cluster-token=test", "--election-timeout=1000")
    site.separate(copy, keys=site.acknowledged(original))
    site.write(others[0])
    site.force(copy)
    if site.observe("forced", copy):
        site.write(copy)
    site.start(original)
    site.observe("production", *others, original)


@scenario()
def a_copy_is_forced_while_production_is_down(site):
    members = site.form()
    site.kill(*members)
    copy = copy_to_new_host(site, members[2], "--initial-cluster-token=test")
    site.separate(copy, keys=site.acknowledged(members[2]))
    site.force(copy)
    site.write(copy)
    site.start(*members)
    site.leave_unattended()
    site.observe("side by side", *members, copy)
    site.kill(copy)
    site.start(copy)
    site.observe("the copy has restarted", copy, *members)


@scenario()
def the_copy_of_a_drill_boots_beside_an_idle_cluster(site):
    *others, host = site.form()
    site.cluster.lead(others[0])
    site.write(host)
    site.leave_unattended()
    host.stop()
    drill = copy_to_new_host(site, host, f"--name={host.name}")
    drill.peer_port, drill.initial_cluster = host.peer_port, host.initial_cluster
    run_drill(site, drill)
    site.start(drill)
    site.leave_to_stop(*others)
    site.observe("beside the drill", *others)
    site.kill(*others, drill)
    site.start(*others, host)
    site.observe("the real directory is back", *others, host)


@scenario()
def the_lost_majority_returns_while_the_forced_survivor_is_down(site):
    survivor, *others = site.form()
    site.kill(survivor, *others)
    site.separate(survivor, keys=site.acknowledged(survivor))
    site.force(survivor)
    site.write(survivor)
    survivor.stop()
    site.start(*others)
    site.write(others[0])
    site.start(survivor)
    site.separate(survivor, *others, keys=site.acknowledged(survivor))  # from now on, only its data is right
    site.leave_to_stop(*others)
    site.observe("both have writes", survivor, *others)


@scenario()
def a_site_returns_after_each_of_two_forced_starts(site):
    survivor, second, third = site.form()
    for disaster in ("first", "second"):
        site.kill(survivor, second, third)
        site.force(survivor)
        site.write(survivor)
        site.start(second, third)
        site.leave_to_stop(second, third)
        site.observe(f"after the {disaster} disaster", survivor, second, third)
        survivor.restart()  # without the flag, so that it works again
        for member, current in ((second, [survivor]), (third, [survivor, second])):
            wipe(member)
            site.add(member, current)
            site.observe(f"{member.name} is added after the {disaster} disaster", member)


@scenario(runs_in_ci=True)
def a_partition_heals_after_a_forced_start(site):
    """The old majority never stops, and has a write that the forced start gives up."""
    survivor, *others = site.form()
    survivor.stop()
    kept = set(site.acknowledged(survivor))
    site.write(others[0])
    for member in others:
        member.pause()
    site.separate(survivor, *others, keys=kept)
    site.force(survivor)
    site.write(survivor)
    for member in others:
        member.resume()
    site.leave_to_stop(*others)
    site.observe("healed", survivor, *others)


@scenario()
def a_forced_survivor_gets_new_members_by_hand(site):
    """In etcd issue 14009, the added members had other data than the survivor."""
    survivor, second, third = site.form()
    site.kill(survivor, second, third)
    site.force(survivor)
    for member, current in ((second, [survivor]), (third, [survivor, second])):
        site.write(survivor)
        wipe(member)
        site.add(member, current)
        site.observe(f"{member.name} is added", member, *current)
    survivor.stop()
    site.write(second)
    site.force(survivor)
    site.observe("the flag was forgotten", survivor)


# --- changed addresses --------------------------------------------------------------------------------------


@scenario(runs_in_ci=True)
def all_addresses_change_and_a_member_is_forced(site):
    """The members dial the stored addresses, so they have no leader for ``member update`` (k3s 4296)."""
    first, *others = members = site.form()
    site.kill(*members)
    for member in members:
        member.peer_port = free_port()
    site.list_each_other(*members)
    site.start(*others)
    for member in others:
        member.wait_log("starting a new election")
    site.force(first)
    site.observe("forced", first)


@scenario()
def a_single_member_is_copied_to_another_address(site):
    """As in k3s issue 6524."""
    (original,) = site.form(1)
    original.stop()
    moved = copy_to_new_host(site, original)
    site.start(moved)
    site.observe("moved", moved)


@scenario()
def a_member_restarts_at_another_address(site):
    """A pod keeps its volume, but gets a new IP address (k3k issue 54)."""
    *others, moved = site.form()
    moved.stop()
    moved.peer_port = free_port()
    site.list_each_other(*others, moved)
    site.write(others[0])
    site.start(moved)
    site.leave_unattended()
    site.observe("moved", moved, *others)


@scenario(
    Refusal(
        "before the update",
        logged="member update",
        reason="The original may still exist, and two processes with one member ID could vote twice.",
    )
)
def a_member_is_copied_to_another_address(site):
    *others, original = site.form()
    member_id = site.cluster.id_of(original)
    original.stop()
    moved = copy_to_new_host(site, original, f"--name={original.name}")
    doubt(moved)
    moved.initial_cluster = original.initial_cluster.replace(original.peer_url, moved.peer_url)
    site.write(others[0])
    site.start(moved)
    site.leave_unattended()
    site.observe("before the update", moved)
    site.admin(others[0]).member_update(member_id, moved.peer_url)
    site.observe("after the update", moved, *others)


# --- second clusters on reused addresses --------------------------------------------------------------------


def reuse_hosts(site, hosts, *flags):
    """Start an unrelated cluster at the peer addresses of stopped members."""
    members = site.configure(len(hosts), *flags)
    for member, host in zip(members, hosts, strict=True):
        member.peer_port = host.peer_port
    site.list_each_other(*members)
    site.separate(*members)
    site.start(*members)
    if site.observe("the second cluster starts", *members):
        site.write(members[0])
    site.leave_unattended()
    return members


@scenario(runs_in_ci=True)
def a_removed_host_gets_a_cluster_of_its_own(site):
    *others, removed = site.form()
    member_id = site.cluster.id_of(removed)
    removed.stop()
    site.admin(others[0]).member_remove(member_id)
    site.observe("side by side", *reuse_hosts(site, [removed]), *others)


@scenario()
def a_host_that_is_still_listed_gets_a_cluster_of_its_own(site):
    *others, listed = site.form()
    listed.stop()
    site.observe("side by side", *reuse_hosts(site, [listed]), *others)


@scenario()
def a_second_cluster_borrows_the_addresses_of_a_majority(site):
    remaining, *lent = site.form()
    site.kill(*lent)
    second = reuse_hosts(site, lent, "--initial-cluster-token=second")
    site.observe("beside the remaining member", *second)
    site.kill(*second)
    site.start(lent[0])
    site.observe("the first cluster is back", remaining, lent[0])


@scenario()
def a_restore_overlooks_a_running_member(site):
    """Leftovers of the previous cluster caused the ID mismatch in etcd issue 8169."""
    *restored, overlooked = site.form()
    backup = site.cluster.directory / "backup.db"
    site.cluster.etcdctl(overlooked).run("snapshot", "save", str(backup))
    site.separate(*restored, keys=site.acknowledged(overlooked))
    site.write(overlooked)
    for member in restored:
        wipe(member)
        Restore(
            backup, member.data_dir, "", member.name, member.initial_cluster, "new", member.peer_url
        ).run()
    site.start(*restored)
    site.leave_unattended()
    site.observe("restored", *restored)


# --- volumes and disks --------------------------------------------------------------------------------------


@scenario()
def old_volumes_are_mounted_over_running_members(site):
    members = site.form()
    site.kill(*members)
    volumes = [copy_of(member) for member in members]
    site.start(*members)
    site.write(members[0])
    site.observe("before", *members)
    hidden = []
    for member, volume in zip(members, volumes, strict=True):
        member.pause()  # a mount is one step
        hidden.append(unmount(member))
        mount(member, volume)
        member.resume()
    site.leave_unattended()
    if site.observe("mounted", *members):
        site.write(members[0])
    site.kill(*members)
    for member, directory in zip(members, hidden, strict=True):
        mount(member, directory)
    site.start(*members)
    site.observe("unmounted", *members)


@scenario()
def a_host_boots_once_without_its_volume(site):
    """A data directory in tmpfs has the same effect (etcd issue 11410)."""
    *others, host = site.form()
    host.stop()
    volume = unmount(host)
    site.start(host)
    site.observe("without the volume", host, *others)
    site.write(others[0])
    host.stop()
    mount(host, volume)
    site.start(host)
    site.observe("with the volume", host, *others)


@scenario(
    Refusal(
        "without the volumes",
        logged="does not respond",
        reason="Empty members cannot tell a first start from lost data until all listed members respond.",
    )
)
def a_majority_boots_without_its_volumes(site):
    """In etcd issue 12227, two such members formed an empty cluster."""
    first, *late = site.form()
    site.kill(first, *late)
    volumes = [unmount(member) for member in late]
    site.start(*late)
    site.leave_unattended()
    site.observe("without the volumes", *late)
    site.kill(*late)
    for member, volume in zip(late, volumes, strict=True):
        mount(member, volume)
    site.start(first, *late)
    site.observe("with the volumes", first, *late)


@scenario(
    Refusal(
        "the copies are alone",
        logged="were copied",
        reason="The copies may be old, and only the absent member can show that they lack no write.",
    )
)
def a_majority_moves_to_new_disks_while_the_third_member_is_down(site):
    absent, *moved = site.form()
    site.kill(absent, *moved)
    for member in moved:
        mount(member, copy_of(member))
        doubt(member)
    site.start(*moved)
    site.observe("the copies are alone", *moved)
    site.start(absent)
    site.observe("all are there", absent, *moved)


@scenario()
def a_neighbour_fills_the_disk(site):
    """The log is preallocated, so a member can go on for a while."""
    if os.geteuid():
        peers.leave_out("no permission to mount a file system")
    *others, full = members = site.configure(3)
    full.data_dir.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=200M,mode=700", "tmpfs", full.data_dir)
    try:
        site.bootstrap(members)
        for _ in range(3):  # so that the database has free pages, and need not grow in either run
            site.write(full)
            site.admin(full).hash()
        neighbour = fill(full.data_dir)
        site.write(others[0])
        site.leave_unattended()
        site.observe("full", *members)
        site.kill(full)
        site.start(full)
        site.observe("restarted while full", *members)
        neighbour.unlink()
        site.kill(full, others[0])
        site.start(full)
        site.observe("needed for the quorum", full, others[1])
    finally:
        run("umount", "--lazy", full.data_dir)


# --- members of etcd ----------------------------------------------------------------------------------------


def configure_with_etcd(site):
    """Return one member of Kvorum and two of etcd."""
    members = site.configure(3)
    for member in members[1:]:
        member.program, member.flags = process.etcd37(), FAST
    return members


def form_with_etcd(site):
    """Bootstrap without self-repair, and then restart Kvorum with the flags of this run."""
    member, *_ = members = configure_with_etcd(site)
    flags, member.flags = member.flags, FAST
    site.bootstrap(members)
    member.flags = flags
    member.restart()
    return members


@scenario()
def a_cluster_is_bootstrapped_together_with_etcd(site):
    member, *etcd = configure_with_etcd(site)
    site.start(*etcd)
    site.write(etcd[0])
    site.start(member)
    site.observe("first start", member)


@scenario()
def a_script_removes_and_adds_a_member_beside_etcd(site):
    """As at each boot in etcd issues 9613 and 9776."""
    member, *etcd = form_with_etcd(site)
    member_id = site.cluster.id_of(member)
    wipe(member)
    site.admin(etcd[0]).member_remove(member_id)
    site.add(member, etcd)
    site.observe("added", member, *etcd)


@scenario()
def a_member_moves_to_a_new_disk_beside_etcd(site):
    member, *etcd = form_with_etcd(site)
    member.stop()
    mount(member, copy_of(member))
    doubt(member)
    site.write(etcd[0])
    site.start(member)
    site.observe("moved", member, *etcd)


@scenario()
def a_member_is_forced_beside_etcd_without_a_leader(site):
    member, *etcd = form_with_etcd(site)
    site.kill(member, *etcd)
    etcd[0].start(wait=False).wait_log("starting a new election")
    site.force(member)
    site.observe("forced", member)
