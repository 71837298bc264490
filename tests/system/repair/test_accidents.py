"""Accidents with a member's data, on Kvorum without any flag and on etcd 3.7, and ordinary life beside them.

The endings that the tests expect are the table in ``docs/concepts/integrity.md``.
"""

import json
import re
import shutil
import socket
import struct
import subprocess
import threading
import urllib.request
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import grpc
import pytest

from kvorum.base import procedures
from kvorum.member.integrity.records import generation_of
from kvorum.storage import small_files
from tests.diagnosis.conftest import doctor as doctor
from tests.support import process
from tests.support.certificates import Authority
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Member
from tests.support.waiting import WaitError, wait_until
from tests.system.repair.support import FAST, copy_of, doubt, force, listing, mount, read, wait_voters, wipe
from tests.system.repair.test_mounts import probe
from tests.system.repair.test_procedures import Operator, move_away
from tests.system.repair.test_secured import tls_flags
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long
slow = pytest.mark.slow

MANUAL = Path(__file__).parents[3] / "docs/concepts/integrity.md"
KEY, VALUE = b"last", b"the acknowledged write"


@dataclass
class Scene:
    """A cluster after an accident, just before the affected members start."""

    affected: list[Member]
    holder: Member
    """A member that has the acknowledged write in intact files."""
    beside: list[Member] = field(default_factory=list)
    """Running members whose data is compared with that of the affected one."""
    late: list[Member] = field(default_factory=list)
    """Members that start once the affected one serves."""


# --- steps of the accidents ---------------------------------------------------------------------------------


def write(cluster, member):
    cluster.wait_leader()
    read(cluster, member, KEY)
    cluster.client(member).put(KEY, VALUE)
    cluster.wait_logged()


def three(form, program):
    """Return a cluster and its members, of which the first leads."""
    cluster = form([program] * 3, FAST)
    cluster.lead(cluster.members[0])
    cluster.wait_logged()
    return cluster, *cluster.members


def grow(cluster, program):
    """Add two members to a cluster of one, as kubeadm, k3s and Talos do."""
    for _ in range(2):
        cluster.promote(cluster.id_of(cluster.join(program, learner=True)))
    wait_voters(cluster, cluster.members[0], 3)
    cluster.wait_logged()


def backup(member):
    """Copy a member's directory between a stop and a start."""
    member.stop()
    copy = copy_of(member)
    member.start()
    return copy


def roll_back(member, copy):
    """Give the files their earlier content, but keep their inodes, as a snapshot of the volume does."""
    for path in member.data_dir.rglob("*"):
        if path.is_file() and not (copy / path.relative_to(member.data_dir)).exists():
            path.unlink()
    identity = member.data_dir / "member" / "identity"
    # Each start replaces that file, but a snapshot would bring back its earlier inode, too.
    ignored = shutil.ignore_patterns(identity.name)
    shutil.copytree(copy, member.data_dir, ignore=ignored, dirs_exist_ok=True)


def use_copy(member, copy):
    mount(member, copy)
    identity = member.data_dir / "member" / "identity"
    if identity.exists() and not generation_of(str(identity)):  # this file system cannot tell a copy
        doubt(member)


def responds_to_peers(member):
    with suppress(OSError), urllib.request.urlopen(f"{member.peer_url}/members", timeout=5) as response:
        return json.load(response)
    return None


def leave_the_write_on_two(cluster):
    """Write without the third member. Then only that one runs, so the second one decides the election."""
    first, second, third = cluster.members
    third.stop()
    write(cluster, first)
    second.stop()
    first.stop()
    third.start(wait=False)
    wait_until(lambda: responds_to_peers(third), "the third member responds")
    return Scene([second], first, beside=[third])


# --- the accidents ------------------------------------------------------------------------------------------


def emptied(form, program, state="new"):
    cluster, _, second, _ = three(form, program)
    scene = leave_the_write_on_two(cluster)
    wipe(second)
    second.initial_cluster_state = state
    return cluster, scene


def emptied_with_existing(form, program):
    return emptied(form, program, "existing")


def two_emptied(form, program):
    cluster, first, *others = three(form, program)
    write(cluster, first)
    cluster.kill_all()
    for member in others:
        wipe(member)
    return cluster, Scene(others, first)


def first_emptied(form, program):
    cluster = form([program], FAST)
    grow(cluster, program)
    first, second, _ = cluster.members
    cluster.lead(second)
    write(cluster, second)
    wipe(first)
    return cluster, Scene([first], second)


def first_emptied_alone(form, program):
    cluster, scene = first_emptied(form, program)
    cluster.kill_all()
    scene.late = cluster.members[1:]
    return cluster, scene


def rolled_back(form, program):
    cluster, first, second, _ = three(form, program)
    copy = backup(second)
    write(cluster, first)
    second.stop()
    roll_back(second, copy)
    return cluster, Scene([second], first)


def rolled_back_unseen(form, program):
    cluster, _, second, third = three(form, program)
    second.stop()
    copy = copy_of(second)
    third.stop()  # so that it does not see the second member's later state
    second.start()
    scene = leave_the_write_on_two(cluster)
    roll_back(second, copy)
    return cluster, scene


def old_copy(form, program):
    cluster, scene = rolled_back_unseen(form, program)
    (second,) = scene.affected
    use_copy(second, second.data_dir.with_name(f"{second.name}-copy"))
    return cluster, scene


def truncated_log(form, program):
    cluster, _, second, _ = three(form, program)
    scene = leave_the_write_on_two(cluster)
    (path,) = (second.data_dir / "member" / "wal").glob("*.wal")
    with open(path, "r+b") as file:
        while True:
            start, (frame,) = file.tell(), struct.unpack("<Q", file.read(8))
            if VALUE in file.read((frame & (1 << 56) - 1) + (frame >> 56 & 7)):
                break
        file.truncate(start)
    return cluster, scene


def retired(form, program):
    cluster, first, second, _ = three(form, program)
    write(cluster, first)
    second.stop()
    (second.data_dir / "member" / "retired").write_bytes(small_files.encode(["its disk has failed", True]))
    return cluster, Scene([second], first)


def cloned(form, program, *, original_runs=True):
    cluster, first, second, _ = three(form, program)
    write(cluster, first)
    second.stop()
    clone, copy = cluster.make(program), copy_of(second)
    clone.initial_cluster = second.initial_cluster
    cluster.gone.append(clone)
    second.data_dir.rename(clone.data_dir)  # like a clone of the whole disk, it has the original inodes
    copy.rename(second.data_dir)
    if original_runs:
        second.start()
    return cluster, Scene([clone], first)


def cloned_while_down(form, program):
    return cloned(form, program, original_runs=False)


def forgotten_force(form, program):
    cluster = form([program], FAST)
    (first,) = cluster.members
    first.flags += ("--force-new-cluster",)
    first.restart()
    grow(cluster, program)
    second = cluster.members[1]
    cluster.lead(second)
    first.stop()
    write(cluster, second)
    return cluster, Scene([first], second)


ACCIDENTS = {
    emptied: "B is emptied and has the state `new`, while A is down",
    emptied_with_existing: "B is emptied and has the state `existing`, while A is down",
    two_emptied: "B and C are emptied, while A is down",
    first_emptied: "the first member is emptied, and its flags list only itself",
    first_emptied_alone: "the same, but the others start after it",
    rolled_back: "B is rolled back in place, while A leads",
    rolled_back_unseen: "B is rolled back in place, while A is down",
    old_copy: "B starts on an old copy, while A is down",
    truncated_log: "B's log is cut between two records, while A is down",
    retired: "B has the file `member/retired`",
    cloned: "a clone of B starts under a new name and address",
    cloned_while_down: "the same, while B is down",
    forgotten_force: "a member restarts with a forgotten `--force-new-cluster`, and has missed the write",
}
IN_CI = (emptied_with_existing, two_emptied, rolled_back, cloned_while_down, forgotten_force)


# --- the endings --------------------------------------------------------------------------------------------


def endings_in_the_manual():
    """Return the endings of Kvorum and of etcd for each accident."""
    section = MANUAL.read_text().split("\n## Accidents, compared with etcd\n")[1].split("\n## ")[0]
    _, *rows = (line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("| "))
    return {accident: [cell.replace("**", "") for cell in cells] for accident, *cells in rows}


def problems(member):
    with suppress(OSError):
        return re.findall(r'^kvorum_problem\{kind="(.+)"\} 1', probe(member, "/metrics")[1], re.MULTILINE)
    return []


def behaviour(cluster, scene):
    """Return what the affected member does now, or None if that is not clear yet."""
    member = scene.affected[0]
    if not member.running:
        return "exits"
    with suppress(grpc.RpcError), ExitStack() as stack:
        clients = [
            stack.enter_context(closing(cluster.fresh_client(one, 1)))
            for one in (scene.holder, member, *scene.beside)
        ]
        if member in cluster.gone and member.name in {one.name for one in clients[0].member_list().members}:
            return "takes over B's name and client URL"
        values = {client.get(KEY) for client in clients[1:]}
        if len(values) > 1:
            return "serves, and the members have different data"
        return "serves, with the write" if VALUE in values else "serves, and the write is lost"
    kinds = problems(member) if member.program.name == "kvorum" else []
    return f"waits with `{'`, `'.join(kinds)}`" if kinds else None


def reach(cluster, scene, expected):
    """Start the affected members, and wait for an ending. Passing states may come before it."""
    for member in scene.affected:
        member.start(wait=False)
    for member in scene.late:
        scene.affected[0].wait_ready()
        member.start(wait=False)
    seen = []
    with suppress(WaitError):
        wait_until(lambda: seen.append(behaviour(cluster, scene)) or seen[-1] == expected, expected)
    assert seen[-1] == expected, list(dict.fromkeys(seen))


def logged(member):
    """Return the records of a member's log. These tests write less than a megabyte."""
    for path in member.data_dir.glob("member/wal/*.wal"):
        with open(path, "rb") as file:
            return file.read(1 << 20).rstrip(b"\0")
    return b""


def check_one_cause(member, kind, doctor):
    """The log, the readiness probe, the metric and doctor all name this problem."""
    (problem,) = json.loads(probe(member, "/self-repair")[1])["problems"]
    assert problems(member) == [problem["kind"]] == [kind]
    status, text = probe(member, "/readyz")
    assert (status, text.strip()) == (503, f"{problem['summary']} (problem {kind})")
    member.wait_log(f'"problem":"{kind}"')
    report = doctor(f"--endpoints={member.endpoint}")
    assert report["needs_action"]
    assert problem["summary"].lower() in json.dumps(report).lower(), report


def check_write_is_kept(cluster, scene):
    """The other members have the write, if need be after the procedure for the loss of a majority."""
    if len(scene.affected) > 1:
        scene.holder.start(wait=False)
        wait_until(lambda: all(problems(one) == ["emptied"] for one in scene.affected), "both are refused")
        cluster.kill_all()
        force(scene.holder)
    elif not scene.holder.running:
        scene.holder.start(wait=False)
    for member in (scene.holder, *scene.beside):
        assert read(cluster, member, KEY) == VALUE


def test_the_manual_has_a_row_for_each_accident():
    assert list(endings_in_the_manual()) == list(ACCIDENTS.values())


@pytest.mark.parametrize(
    "accident", [pytest.param(one, marks=() if one in IN_CI else slow) for one in ACCIDENTS]
)
def test_kvorum_ends_as_the_manual_says(form, doctor, accident):
    expected, _ = endings_in_the_manual()[ACCIDENTS[accident]]
    cluster, scene = accident(form, process.kvorum())
    member = scene.affected[0]
    before = logged(member)
    reach(cluster, scene, expected)
    if expected.startswith("serves"):
        return
    if waits := re.fullmatch("waits with `(.+)`", expected):
        check_one_cause(member, waits[1], doctor)
    else:
        assert member.wait_exit() == 1
        member.wait_log("Procedure replace-member")
    assert scene.late or logged(member) == before
    assert not (member.data_dir / "set-aside").exists()
    assert (member.data_dir / "member" / "retired").exists() == (accident is retired)
    check_write_is_kept(cluster, scene)


@slow
@pytest.mark.parametrize("accident", ACCIDENTS)
def test_etcd_ends_as_the_manual_says(form, accident):
    _, expected = endings_in_the_manual()[ACCIDENTS[accident]]
    cluster, scene = accident(form, process.etcd37())
    reach(cluster, scene, expected)
    if expected == "exits":
        check_write_is_kept(cluster, scene)


def test_the_procedure_that_an_emptied_member_prints_ends_with_three_voters(form):
    cluster, first, second, _ = three(form, process.kvorum())
    write(cluster, first)
    old_id = cluster.id_of(second)
    wipe(second)
    advice = json.loads(second.start(wait=False).wait_log("Procedure replace-member"))["advice"]
    operator = Operator(advice, procedures.replace_member(second.name))
    move_away(second)
    operator.type("kvorumctl member remove", first, ID=f"{old_id:x}")
    operator.add(second, first)
    wait_voters(cluster, first, 3, without=[old_id])
    assert read(cluster, second, KEY) == VALUE


# --- ordinary life ------------------------------------------------------------------------------------------


@pytest.fixture
def founders(tmp_path):
    """Return a function that makes a cluster of three members, and starts none of them."""
    with ExitStack() as stack:

        def make(*flags, **options):
            cluster = stack.enter_context(closing(Cluster(tmp_path, (*FAST, *flags), **options)))
            cluster.members.extend(cluster.make(process.kvorum()) for _ in range(3))
            for member in cluster.members:
                member.initial_cluster = listing(cluster.members)
            return cluster

        yield make


def test_two_founders_of_three_wait_and_name_the_silent_one(founders):
    cluster = founders()
    *early, late = cluster.members
    for member in early:
        member.start(wait=False)
    for member in early:
        assert "--bootstrap-with-majority" in member.wait_log(f"{late.peer_url} does not respond")
        assert not logged(member)
    cluster.restart_all()
    wait_voters(cluster, late, 3)


def test_two_founders_of_three_start_with_the_flag_and_the_third_needs_none(founders):
    cluster = founders()
    *early, late = cluster.members
    for member in early:
        member.flags += ("--bootstrap-with-majority",)
        member.start(wait=False)
    write(cluster, early[0])
    ids = wait_voters(cluster, early[0], 3)
    assert read(cluster, late.start(), KEY) == VALUE
    assert cluster.id_of(late) in ids.values()


@slow
def test_a_cluster_grows_by_learners_and_restarts_with_the_flags_of_that_time(form):
    cluster = form(1, FAST)
    grow(cluster, process.kvorum())
    write(cluster, cluster.members[0])
    cluster.kill_all()
    cluster.restart_all()
    assert {read(cluster, member, KEY) for member in cluster.members} == {VALUE}


@slow
@pytest.mark.parametrize("flags", [(), ("--auto-join",)])
def test_a_first_start_works_without_pre_vote(form, flags):
    cluster = form(3, (*FAST, "--pre-vote=false", *flags))
    write(cluster, cluster.members[0])
    wait_voters(cluster, cluster.members[0], 3)


@slow
@pytest.mark.parametrize("absent", [0, 1], ids=["leader", "follower"])
def test_two_members_restart_while_the_third_stays_down(form, absent):
    cluster, *members = three(form, process.kvorum())
    write(cluster, members[0])
    cluster.kill_all()
    del members[absent]
    for member in members:
        member.start(wait=False)
    assert {read(cluster, member, KEY) for member in members} == {VALUE}


@slow
def test_a_copy_starts_beside_a_silent_voter_once_it_is_confirmed(form):
    cluster, first, second, _ = three(form, process.kvorum())
    write(cluster, first)
    cluster.kill_all()
    use_copy(second, copy_of(second))
    first.start(wait=False)
    second.start(wait=False).wait_log("`rm DATA_DIR/member/identity`")
    subprocess.run(["rm", second.data_dir / "member" / "identity"], check=True)
    assert read(cluster, second, KEY) == VALUE


class EagerProxy:
    """Accepts each connection at once, and leaves it unanswered if its member does not listen yet."""

    def __init__(self, port, target_port):
        self.stranded = 0
        self._target = ("127.0.0.1", target_port)
        self._listener = socket.create_server(("127.0.0.1", port))
        self._sockets, self._pumps = [], []
        self._acceptor = threading.Thread(target=self._accept)
        self._acceptor.start()

    def _accept(self):
        with suppress(OSError):
            while True:
                self._sockets.append(near := self._listener.accept()[0])
                try:
                    self._sockets.append(far := socket.create_connection(self._target))
                except OSError:
                    self.stranded += 1
                    continue
                for ends in ((near, far), (far, near)):
                    self._pumps.append(threading.Thread(target=self._pump, args=ends))
                    self._pumps[-1].start()

    def _pump(self, source, sink):
        with suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        self._shut(sink)

    def _shut(self, one):
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)

    def close(self):
        self._shut(self._listener)
        self._acceptor.join()
        for one in self._sockets:
            self._shut(one)
        for pump in self._pumps:
            pump.join()
        for one in (self._listener, *self._sockets):
            one.close()


@slow
def test_a_first_start_with_tls_works_behind_proxies_that_accept_before_their_members(founders, tmp_path):
    authority = Authority(tmp_path / "ca")
    pair = authority.issue("member")
    flags = (*tls_flags("", authority, pair), *tls_flags("peer-", authority, pair))
    cluster = founders(*flags, credentials=authority.credentials(pair))
    with ExitStack() as stack:
        for member in cluster.members:
            port = free_port()
            member.flags += (f"--listen-peer-urls=https://127.0.0.1:{port}",)
            last_proxy = stack.enter_context(closing(EagerProxy(member.peer_port, port)))
        for member in cluster.members[:2]:
            member.start(wait=False)
        wait_until(lambda: last_proxy.stranded >= 2, "connections wait at the last member's proxy")
        cluster.restart_all()
        write(cluster, cluster.members[0])
        wait_voters(cluster, cluster.members[2], 3)
