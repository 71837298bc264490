"""An operator who reads a member's way out in its log, and carries it out with the printed commands."""

import json
import re
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import RemedyKind as Do
from kvorum.base import procedures
from tests.support import process
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, copy_of, force, listing, mount, read, wait_voters, wipe
from tests.system.repair.test_procedures import Operator, run


class Scene:
    """A cluster in which something is gone for good. ``cluster.members`` are those that must end up in it."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.directory = cluster, cluster.directory
        self.data = {b"account": b"amount=1000"}
        """What the cluster must have in the end."""
        self.idle = []
        self.backup = self.directory / "backup.db"

    def configure(self, programs=3, flags=()):
        """Return new members that list each other, without starting them."""
        programs = [process.kvorum()] * programs if isinstance(programs, int) else programs
        members = [self.cluster.make(program, (*FAST, *flags)) for program in programs]
        for member in members:
            member.initial_cluster = listing(members)
        self.cluster.members.extend(members)
        return members

    def form(self, programs=3, flags=()):
        members = self.configure(programs, flags)
        self.cluster.restart_all()
        wait_voters(self.cluster, members[0], len(members))
        self.cluster.client(members[0]).put(b"account", b"amount=1000")
        self.cluster.wait_logged()
        return members

    def idle_learner(self, *, runs):
        """Take the only place for a learner."""
        learner = self.cluster.announce(process.kvorum(), FAST, learner=True)
        self.idle.append(learner.start() if runs else learner)
        self.cluster.members.remove(learner)
        self.cluster.gone.append(learner)
        return learner

    def newcomer(self, listed, *flags, name=""):
        """Return an empty member that lists itself and some others."""
        (member,) = self.configure(1, flags)
        member.name = name or member.name
        self.cluster.forget(member)
        member.initial_cluster = listing([*listed, member])
        return member

    def lose(self, *members):
        """Destroy hosts."""
        for member in members:
            if member.running:
                member.kill()
            shutil.rmtree(member.data_dir, ignore_errors=True)
            self.cluster.members.remove(member)
            self.cluster.gone.append(member)

    def save(self, member):
        assert (
            run(["kvorumctl", f"--endpoints={member.url}", "snapshot", "save", self.backup]).returncode == 0
        )

    def restore(self, member, *flags):
        wipe(member)
        own = f"--data-dir={member.data_dir}", f"--name={member.name}"
        urls = (
            f"--initial-cluster={member.initial_cluster}",
            f"--initial-advertise-peer-urls={member.peer_url}",
        )
        done = run(["kvorumutl", "snapshot", "restore", self.backup, *own, *urls, *flags])
        assert done.returncode == 0, done.stderr

    def id_at(self, at, url):
        listed = self.cluster.client(at).member_list(linearizable=False).members
        return next((f"{one.ID:x}" for one in listed if url in one.peerURLs), "")

    def read(self, member, obstacle, way):
        """Wait until a member prints a way out as the end of its advice."""
        words = re.escape(way.value.text).replace(r"\{names\}", r"(?P<names>[\w, ]+?)")
        pattern = re.compile(words.replace(r"\{option\}", r"\w+"))

        def printed():
            records = (one for one in member.log_records() if one.get("obstacle") == obstacle.name)
            return next(filter(None, (pattern.search(one["advice"]) for one in reversed([*records]))), None)

        found = wait_until(printed, f"{member.name} prints {obstacle.name} with {way.name}", 60, 0.2)
        return Advised(self, member, found)

    def check_healthy(self):
        """All members vote, have the data and accept writes, and doctor sees no need for action."""
        cluster, members = self.cluster, self.cluster.members
        for member in members:
            assert {key: read(cluster, member, key) for key in self.data} == self.data

        def roles():
            listed = cluster.client(members[0]).member_list().members
            return {one.peerURLs[0]: one.isLearner for one in listed}

        expected = {one.peer_url: one in self.idle for one in (*members, *self.idle)}
        wait_until(lambda: roles() == expected, "exactly the remaining members", 60)
        cluster.client(members[-1]).put(b"after", b"1")
        said = []

        def is_clear():
            said.append(run(["kvorumctl", f"--endpoints={','.join(one.url for one in members)}", "doctor"]))
            return said[-1].returncode == 0

        with suppress(AssertionError):
            wait_until(is_clear, "an all-clear", 60, 1)
        assert said[-1].returncode == 0, said[-1].stdout


def move_away(*members):
    for member in members:
        member.kill()
        if member.data_dir.exists():
            member.data_dir.rename(tempfile.mkdtemp(dir=member.data_dir.parent))


class Advised(Operator):
    """Has read a way out. Each method first checks that the text asks for what it does."""

    def __init__(self, scene, member, found):
        self.scene, self.cluster, self.member = scene, scene.cluster, member
        self.text = found.string[found.start() :]
        names = found.groupdict().get("names", "").split(", ")
        self.named = [one for one in (*self.cluster.members, *self.cluster.gone) if one.name in names]

    def says(self, words):
        assert words in self.text
        return self

    def other(self):
        return next(one for one in self.cluster.members if one is not self.member and one.running)

    def remove(self, gone):
        at = self.other()
        read(self.cluster, at, b"account")
        self.type("kvorumctl member remove", at, ID=self.scene.id_at(at, gone.peer_url))

    def update(self, moved, at, old_url):
        self.type("kvorumctl member update", at, ID=self.scene.id_at(at, old_url), URL=moved.peer_url)

    def restart(self, words):
        """Restart the member, with the settings that the caller has changed as the words say."""
        self.says(words).member.kill()
        self.member.start(wait=False)

    def new_id(self):
        """Follow the procedure replace-member or rejoin-member, whichever the text has."""
        member = self.member
        move_away(member)
        if procedures.rejoin_member(member.name) in self.text:
            member.flags += ("--auto-join",)
            member.start()
            return
        at = self.says(procedures.replace_member(member.name)).other()
        if self.scene.id_at(at, member.peer_url):
            self.remove(member)
        self.add(member, at)

    def force(self, survivor):
        self.says(procedures.force_new_cluster(survivor.name))
        others = [one for one in self.cluster.members if one is not survivor]
        survivor.stop()
        copy_of(survivor)
        move_away(*others, *self.scene.idle)
        self.scene.idle.clear()
        force(survivor).wait_ready()
        for member in others:
            if "--auto-join" in member.flags:
                member.start()
            else:
                self.add(member, survivor)

    def force_once_named(self):
        """Follow the advice that replaces this one."""
        then = self.scene.read(self.member, Obstacle.NO_QUORUM, Do.FORCE)
        then.force(*then.named)

    def follow(self, text):
        """Turn to a procedure that the text only names."""
        self.says(text.removeprefix("Procedure ").split()[0].rstrip(":"))
        self.text = text
        return self

    def repair(self):
        damaged, out = self.member, self.scene.directory / "repaired"
        self.says(procedures.repair_files(damaged.name, has_peers=True))
        others = [one for one in self.cluster.members if one is not damaged]
        damaged.stop()
        move_away(*others)
        self.text = self.text.replace("--force-new-cluster`", "--force-new-cluster --yes`")  # it would ask
        self.type("kvorumutl repair", DATA_DIR=damaged.data_dir, NEW_DIR=out)
        mount(damaged, out)
        damaged.start()
        for member in others:
            self.follow(procedures.replace_member(member.name)).add(member, damaged)

    def restore(self, archive=None):
        members, file = self.says(procedures.restore_backup()).cluster.members, self.scene.backup
        if archive:
            self.text = self.text.replace(
                "`kvorumutl snapshot restore FILE", "`kvorumutl archive restore FILE"
            )
        else:
            self.type("kvorumutl snapshot status", FILE=file)
        move_away(*members)
        same = {"FILE": archive or file, "MEMBERS": listing(members), "NEW_TOKEN": "restored"}
        for one in members:
            own = {"DATA_DIR": one.data_dir, "NAME": one.name, "URL": one.peer_url}
            self.type(r"kvorumutl \w+ restore FILE", **own, **same)
        self.cluster.restart_all()

    def found_anew(self):
        members = self.says("lists only themselves").cluster.members
        move_away(*members)
        for member in members:
            member.initial_cluster = listing(members)
        self.cluster.restart_all()
        self.scene.data = {b"account": None}

    def back_up_both(self, kept):
        """Compare the sides, of which this member's is given up."""
        file = Path(tempfile.mkdtemp(dir=self.scene.directory)) / "kept.db"
        self.type("kvorumctl snapshot save", kept, FILE=file)
        self.type("kvorumutl snapshot status", FILE=file)
        self.member.kill()
        copy_of(self.member)
        return self

    def choose(self, kept):
        self.says(procedures.choose_history()).back_up_both(kept)
        self.follow(procedures.replace_member(self.member.name)).new_id()

    def newest_of(self, members):
        """Compare members as the text says."""
        self.text = self.text.replace("endpoint status`", "endpoint status -w json`")
        statuses = {
            one: json.loads(self.type("kvorumctl endpoint status", one))[0]["Status"] for one in members
        }
        return max(members, key=lambda one: (statuses[one]["raftTerm"], statuses[one]["raftIndex"]))
