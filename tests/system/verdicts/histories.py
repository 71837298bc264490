"""Mistakes after which two histories exist, so that wrong advice would destroy one."""

import re
import shutil
from functools import partial

from tests.diagnosis.advice import paste
from tests.support.ports import free_port
from tests.support.process import kvorum
from tests.system.repair.support import copy_of, force, listing
from tests.system.verdicts.accidents import settle
from tests.system.verdicts.remedy import EXPORT, rejoin, restore


def _split(site, kept, others):
    """Note the side that the operator chooses, if the advice is to let the others join it."""
    site.has_two_histories = True
    site.if_advised("Procedure (choose-history|replace-member)", partial(rejoin, site, kept, others))


def three_clusters_of_one(site):
    """Start each host once with the same settings, and then at its own address."""
    first, *others = members = site.configure()
    for member in members:
        flags = member.flags
        member.flags += (f"--initial-advertise-peer-urls={first.peer_url}",)
        member.flags += (f"--initial-cluster={member.name}={first.peer_url}",)
        member.start().stop()
        member.flags = flags
        member.initial_cluster = listing([member])  # beside members that it lists, it would wait
    site.start(*members)
    site.write(*members)
    _split(site, [first], others)


def two_clusters_of_three(site):
    """Found two clusters with the same settings. The first has moved to other peer URLs by then."""
    first, second = site.form(), site.configure()
    for old, new in zip(first, second, strict=True):
        member_id = site.cluster.id_of(old)
        old.peer_port, new.peer_port = new.peer_port, old.peer_port
        site.cluster.client(old).member_update(member_id, old.peer_url)
        old.initial_cluster = listing(first)
        site.restart(old)
        site.write(old)
    for member in second:
        member.initial_cluster = listing(second)
    site.start(*second)
    site.write(*second * 4)
    assert len({one.header.cluster_id for one in site.cluster.statuses().values()}) == 1
    _split(site, first, second)


def copy_runs_twice(site):
    (member,), (clone,) = site.form([kvorum]), site.configure([kvorum])
    member.stop()
    copy_of(member).rename(clone.data_dir)
    site.start(member, clone)
    site.write(member, clone)
    _split(site, [member], [clone])


def forced_beside_majority(site):
    """Force a member at another peer port, where the majority cannot learn of its removal."""
    *majority, member = site.form()
    member.stop()
    member.peer_port = free_port()
    member.initial_cluster = listing([member])
    for one in majority:  # beside a live leader, it would refuse the flag
        one.pause()
    force(member).wait_ready()
    site.cluster.heal()
    site.write(member, *majority)
    settle()
    _split(site, majority, [member])


def different_snapshots(site):
    """Restore an older snapshot on one host than on the two others."""
    *others, member = members = site.form()
    for name in ("older", "newer"):
        site.write(*members)
        site.ctl(member, "snapshot", "save", site.directory / name)
    site.cluster.kill_all()
    for one in members:
        restore(site.directory / ("older" if one is member else "newer"), one)
    site.start(*others)
    member.start(wait=False)
    settle()
    site.essential = set(site.acknowledged)
    _split(site, others, [member])


def replaced_directory(site, *, serves_real_data):
    """Put an old copy in the place of the real data, or the real data in the place of an empty cluster's."""
    (member,) = site.form([kvorum])
    site.write(*[member] * 20)
    member.stop()
    volume, moved = site.directory / "volume", site.directory / "moved"
    (shutil.copytree if serves_real_data else shutil.move)(member.data_dir, volume)
    site.essential, site.has_two_histories = set(site.acknowledged), not serves_real_data
    site.write(member.start())
    member.data_dir.rename(moved)
    volume.rename(member.data_dir)
    site.write(member)
    settle()

    def choose():
        # The operator can recognize the real data only if the finding shows both sides.
        if serves_real_data or len(re.findall(r"\d keys?\b", site.advice)) < 2:
            member.data_dir.rename(volume)
            moved.rename(member.data_dir)
        member.restart()

    export = f"kvorumctl --endpoints={member.url} export > {EXPORT}"
    site.if_advised("kvorumctl export", partial(paste, [export], directory=site.home), "before")
    site.if_advised(r"move .* back|restart", choose)
