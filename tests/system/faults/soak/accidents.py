"""What happens to a cluster with ``--auto-repair`` in one round: accidents, or an operator's work."""

import os
import shutil
import time
from contextlib import contextmanager, suppress
from functools import partial

import grpc

from kvorum.proto.scrub_pb2 import ScrubRequest, ScrubResponse
from tests.support.certificates import Authority
from tests.support.process import Member
from tests.support.waiting import WaitError, wait_until

PATIENCE_SECONDS = 120.0
STEP_SECONDS = 8.0
"""The wait for a step of a repair, which never comes if the damage has hit unused bytes."""
DATABASE, LOG = "member/snap/db", "member/wal/*.wal"


class Round:
    """One round on a cluster that begins at full strength. At most a minority loses files in it."""

    def __init__(self, cluster, load, choose):
        self.cluster, self.load, self.choose = cluster, load, choose
        self.ids = {member: cluster.id_of(member) for member in cluster.members}
        self.hurt = set()
        """The members that may be replaced."""
        self.retired = set()
        """The IDs that must be replaced, because their log is incomplete."""
        self.story = []
        """Each event, and the name of its member."""

    def play(self, name):
        """Cause an event. Half of the accidents are followed by a second one."""
        first = self._victim()
        self._strike(name, first)
        if name in ACCIDENTS and self.choose.random() < 0.5:
            if self.hurt:
                self._wait_for_repair(first)
            second = self._victim()
            is_minority = 2 * len(self.hurt | {second}) < len(self.ids)
            self._strike(self.choose.choice(list(ACCIDENTS if is_minority else HARMLESS)), second)

    def settle(self):
        """Wait for full strength, and return the number of replaced members."""
        ids = self.wait(self._full_strength, "full strength")
        replaced = {member for member in ids if ids[member] != self.ids[member]}
        assert replaced <= self.hurt, f"intact, but replaced: {[one.name for one in replaced - self.hurt]}"
        return len(replaced)

    def wait(self, look, what, seconds=PATIENCE_SECONDS):
        """Wait for a condition, and meanwhile start each member that has ended, as a supervisor does."""

        def supervised():
            for member in self.cluster.members:
                if not member.running:
                    member.start(wait=False)
            with suppress(grpc.RpcError):
                return look()

        return wait_until(supervised, what, seconds, poll_seconds=0.1)

    def last(self, shortest, longest):
        """Let a fault last. No condition can replace this sleep: the duration itself is the fault."""
        time.sleep(self.choose.uniform(shortest, longest))

    @contextmanager
    def stopped(self, *members):
        for member in members:
            member.stop()
        yield
        for member in members:
            member.start(wait=False)

    def group(self, member, size):
        """Return the member and random others."""
        return [member, *self.choose.sample([one for one in self.ids if one is not member], size - 1)]

    def is_intact(self, member):
        """Scrub a member. Raises grpc.RpcError."""
        with self.cluster.fresh_client(member, 20) as client:
            (result,) = client.stream("kvorumpb.Scrub/Run", ScrubRequest(), ScrubResponse)
        return not (result.damage or result.difference or result.failures)

    def _victim(self):
        anyone = self.choose.choice(self.cluster.members)
        return (self.choose.random() < 0.3 and self.cluster.leader()) or anyone

    def _strike(self, name, member):
        self.story.append((name, member.name))
        if name in DESTRUCTIVE:
            self.hurt.add(member)
        if name in ("wipe", "truncate the log"):
            self.retired.add(self.ids[member])
        EVENTS[name](self, member)

    def _listed(self, member):
        with self.cluster.fresh_client(member, 2) as client:
            return client.member_list().members

    def _wait_for_repair(self, member):
        listed = partial(self._listed, self.group(member, 2)[1])
        steps = {
            "its removal": lambda: all(self.ids[member] != one.ID for one in listed()),
            "its addition": lambda: any(one.isLearner for one in listed()),
        }
        step = self.choose.choice([*steps, "its start"])
        with suppress(WaitError):
            if step in steps:
                self.wait(steps[step], step, STEP_SECONDS)
            else:
                self.last(0, 1)
            self.story.append((f"a second accident after {step}", member.name))

    def _full_strength(self):
        """Return the IDs if all members vote and serve. Unnoticed damage must not add up over the rounds."""
        ids = {}
        for member in self.ids:
            with self.cluster.fresh_client(member, 2) as client:
                ids[member] = client.range(b"\0").header.member_id
        if not self.retired.isdisjoint(ids.values()) or not all(map(self.is_intact, self.hurt)):
            return None
        voting = {one.ID: not one.isLearner for one in self._listed(member)}
        return ids if voting == dict.fromkeys(ids.values(), True) else None


# --- accidents ----------------------------------------------------------------------------------------------


def _flip(file, content, share):
    """Invert a byte that is not zero, because most zeros are unused space."""
    at = len(content) - len(content[int(share * len(content)) :].lstrip(b"\0"))
    os.pwrite(file.fileno(), bytes([content[at] ^ 0xFF]), at)


def _truncate(file, content, share):
    file.truncate(int(0.9 * share * len(content)))


def _damage(change, pattern, now, member):
    share = now.choose.random()
    with suppress(FileNotFoundError):  # during a repair, the member may have no files
        for path in sorted(member.data_dir.glob(pattern))[-1:]:
            with path.open("r+b") as file:
                if content := file.read().rstrip(b"\0"):
                    change(file, content, share)


def _kill(now, member, meanwhile=lambda: None):
    member.kill()
    meanwhile()
    now.last(0, 2)
    member.start(wait=False)


def _pause(now, member):
    with suppress(ProcessLookupError):  # the first accident may have ended it
        member.pause()
        now.last(0.5, 6)
        member.resume()


def _wipe(now, member):
    _kill(now, member, partial(shutil.rmtree, member.data_dir, ignore_errors=True))


def _while_down(change, pattern, now, member):
    _kill(now, member, partial(_damage, change, pattern, now, member))


def _while_running(change, pattern, now, member):
    _damage(change, pattern, now, member)
    with suppress(grpc.RpcError):
        now.is_intact(member)  # so that the repair begins


# --- an operator's work -------------------------------------------------------------------------------------


def _copy(member):
    return shutil.copytree(member.data_dir, member.data_dir.with_suffix(".copy"))


def _put_in_place(folder, member):
    shutil.rmtree(member.data_dir, ignore_errors=True)
    folder.rename(member.data_dir)


def _move(now, member, count=None):
    members = now.group(member, count or len(now.ids))
    with now.stopped(*members):
        for one in members:
            _put_in_place(_copy(one), one)


def _old_copy(now, member):
    """Return a copy that lacks entries which the member has acknowledged since."""
    with now.stopped(member):
        copy = _copy(member)
    now.settle()
    now.load.wait_acknowledged(50)
    return copy


def _roll_back(now, member):
    copy = _old_copy(now, member)
    now.hurt.add(member)
    with now.stopped(member):
        _put_in_place(copy, member)


def _mount_late(now, member):
    members = now.group(member, len(now.ids) // 2 + 1)
    now.hurt.update(members[1:])  # the first volume brings back a quorum, which admits the empty members
    with now.stopped(*members):
        volumes = [one.data_dir.rename(one.data_dir.with_suffix(".volume")) for one in members]
    for one, volume in zip(members, volumes, strict=True):
        now.last(2, 5)
        with suppress(ProcessLookupError):
            one.pause()  # a mount is one step
        _put_in_place(volume, one)
        with suppress(ProcessLookupError):
            one.resume()
    for joined in members[1:]:  # one that has joined meanwhile stays on its newer files until it is restarted
        joined.stop()


def _drill(clone):
    """Start a clone as a cluster of its own. Another CA for its peers isolates it from the members."""
    authority, flags = Authority(clone.data_dir.parent, "drill"), clone.flags
    own = authority.issue("drill-member")
    clone.flags += (f"--peer-cert-file={own.cert}", f"--peer-key-file={own.key}")
    clone.flags += (f"--peer-trusted-ca-file={authority.path}", "--force-new-cluster")
    clone.start().stop()
    clone.flags = flags


def _boot_clone(now, member, *, after_drill=False):
    """The clone listens at other ports. Without a drill, it still advertises those of the member."""
    urls = f"--initial-advertise-peer-urls={member.peer_url}", f"--advertise-client-urls={member.url}"
    clone = Member(
        member.program,
        _old_copy(now, member),
        flags=member.flags if after_drill else (*member.flags, *urls),
        name=member.name,
        client_scheme=member.client_scheme,
        peer_scheme=member.peer_scheme,
    )
    clone.initial_cluster = member.initial_cluster
    try:
        if after_drill:
            _drill(clone)
        clone.start(wait=False)
        now.last(4, 10)
    finally:
        clone.kill()
        (now.cluster.directory / "clone.log").write_text("\n".join(clone.log_lines))
    shutil.rmtree(clone.data_dir)


HARMLESS = {"kill": _kill, "pause": _pause}
DESTRUCTIVE = {"wipe": _wipe} | {
    f"{verb} the {file}{when}": partial(accident, change, pattern)
    for verb, change in (("flip", _flip), ("truncate", _truncate))
    for file, pattern in (("database", DATABASE), ("log", LOG))
    for when, accident in (("", _while_down), (" in use", _while_running))
}
ACCIDENTS = HARMLESS | DESTRUCTIVE
EVENTS = ACCIDENTS | {
    "move one": partial(_move, count=1),
    "move two": partial(_move, count=2),
    "move all": _move,
    "old copy": _roll_back,
    "late volumes": _mount_late,
    "clone": _boot_clone,
    "forced clone": partial(_boot_clone, after_drill=True),
}
