"""Each procedure of ``base/procedures.py`` is carried out on real members, with the commands of its text.

The text comes from a member's log or from ``kvorumutl`` wherever one of them prints it.
"""

import json
import re
import shlex
import subprocess
import sys
import urllib.request
from functools import partial
from pathlib import Path

import grpc
import pytest

from kvorum.base import procedures
from tests.support import process
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, JOIN, copy_of, force, listing, read, started, wait_voters, wipe

pytestmark = pytest.mark.long

V2 = (*FAST, "--enable-v2")


def run(words):
    program = Path(sys.executable).with_name(words[0])
    env = process.clean_environment()
    return subprocess.run([program, *words[1:]], env=env, capture_output=True, text=True, check=False)


class Operator:
    """Types the commands of a text, with values in place of the words in capitals."""

    def __init__(self, printed, text):
        assert text in printed
        self.text = text

    def type(self, beginning, at=None, without="", **values):
        """Run the one command with that beginning, against the member ``at``. Returns its output."""
        (command,) = re.findall(rf"`({beginning}\b[^`]*)`", self.text)
        words = [str(values.get(word, word)) for word in shlex.split(command) if word != without]
        assert not [word for word in words if re.fullmatch("[A-Z_]+", word)]
        done = run([*words, *([f"--endpoints={at.url}"] if at else [])])
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(self, member, at):
        """Add a member whose directory is empty, with the settings that ``member add`` prints."""
        add = partial(self.type, "kvorumctl member add", at, NAME=member.name, URL=member.peer_url)
        try:
            printed, is_learner = add(), True
        except AssertionError as refusal:
            if "too many learner members" not in str(refusal):
                raise
            assert "'too many learner members', leave out --learner and the promotion" in self.text
            printed, is_learner = add(without="--learner"), False
        settings = dict(re.findall(r'^ETCD_(\w+)="(.*)"$', printed, re.MULTILINE))
        member.initial_cluster = settings["INITIAL_CLUSTER"]
        member.initial_cluster_state = settings["INITIAL_CLUSTER_STATE"]
        member.start()
        if is_learner:
            self.type("kvorumctl member promote", at, NEW_ID=printed.split()[1])


def move_away(*members):
    for member in members:
        member.stop()
        member.data_dir.rename(member.data_dir.with_name(f"{member.name}-old"))


def start_on(member, directory):
    move_away(member)
    directory.rename(member.data_dir)
    member.start()


def last_words(member):
    """Start a member that cannot serve, and return its log."""
    member.start(wait=False).wait_exit(60)
    return " ".join(str(value) for record in member.log_records() for value in record.values())


def truncate_database(member):
    member.stop()
    with open(member.data_dir / "member" / "snap" / "db", "r+b") as file:
        file.truncate(10_000)


def advice_of(member, name):
    """Wait until a member names a procedure, and return that advice."""
    return json.loads(member.wait_log(f"Procedure {name}", 60))["advice"]


def check_whole(cluster, count):
    """All members vote, and have the acknowledged write."""
    wait_voters(cluster, cluster.members[0], count)
    assert {read(cluster, member, b"account") for member in cluster.live} == {b"amount=1000"}
    assert len(cluster.live) == count
    cluster.client(cluster.members[0]).put(b"after", b"1")


def v2(member, form=None):
    request = urllib.request.Request(f"{member.url}/v2/keys/old", form, method="PUT" if form else "GET")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return json.load(response)["node"]["value"]


def test_replace_member(form):
    cluster, ids = started(form, flags=FAST)
    first, _, damaged = cluster.members
    truncate_database(damaged)
    operator = Operator(last_words(damaged), procedures.replace_member("this member"))
    cluster.wait_leader()
    move_away(damaged)
    operator.type("kvorumctl member remove", first, ID=f"{ids[damaged.name]:x}")
    operator.add(damaged, first)
    check_whole(cluster, 3)


def test_rejoin_member(form):
    cluster, ids = started(form, flags=JOIN)
    removed = cluster.followers()[0]
    cluster.client(cluster.wait_leader()).member_remove(ids[removed.name])
    assert procedures.rejoin_member(removed.name) in advice_of(removed, "rejoin-member")
    assert removed.wait_exit(60) == 0
    move_away(removed)
    removed.start()
    check_whole(cluster, 3)


def test_remove_member(form):
    cluster, ids = started(form, flags=FAST)
    first, _, gone = cluster.members
    gone.stop()
    cluster.wait_leader()
    text = procedures.remove_member(gone.name)
    Operator(text, text).type("kvorumctl member remove", first, ID=f"{ids[gone.name]:x}")
    assert "permanently removed" in last_words(gone)
    check_whole(cluster, 2)


@pytest.mark.parametrize("flags", [FAST, JOIN], ids=["by hand", "self-repair"])
def test_force_new_cluster(form, flags):
    cluster, _ = started(form, flags=flags)
    survivor, *others = cluster.members
    for member in others:
        wipe(member)
        member.data_dir.mkdir()
    text = procedures.force_new_cluster(survivor.name)
    if flags is JOIN:
        wait_until(lambda: text in survivor.log_tail(100), "the survivor names itself", 60)
    survivor.stop()
    copy_of(survivor)
    move_away(*others)
    force(survivor).wait_ready()
    for member in others:
        if flags is JOIN:
            member.start()
        else:
            Operator(text, text).add(member, survivor)
    check_whole(cluster, 3)


@pytest.mark.parametrize("count", [1, 2])
def test_repair_files(form, tmp_path, count):
    cluster, _ = started(form, count, FAST)
    damaged, *lost = cluster.members
    truncate_database(damaged)
    move_away(*lost)
    out = tmp_path / "repaired"
    if lost:
        printed = run(["kvorumutl", "repair", damaged.data_dir, "--out", out]).stderr
    else:
        printed = last_words(damaged)
    operator = Operator(printed, procedures.repair_files("this member", has_peers=bool(lost)))
    if lost:  # the command asks, and there is no terminal to answer on
        operator.text = operator.text.replace("--force-new-cluster", "--force-new-cluster --yes")
    operator.type("kvorumutl repair", DATA_DIR=damaged.data_dir, NEW_DIR=out)
    start_on(damaged, out)
    for member in lost:
        Operator(printed, procedures.replace_member("this member")).add(member, damaged)
    check_whole(cluster, count)


def test_restore_backup(form, tmp_path):
    """The files of all members are deleted, so the backup has every acknowledged write."""
    cluster, _ = started(form, 2, FAST)
    leader, file = cluster.wait_leader(), tmp_path / "rescued.db"
    revision = cluster.client(leader).put(b"last", b"1").header.revision
    for member in cluster.members:
        subprocess.run(["rm", "-r", member.data_dir], check=True)
    advice = advice_of(leader, "restore-backup")
    (save,) = re.findall(r"`(kvorumctl \S+ snapshot save --allow-stale) \S+`", advice)
    assert run([*shlex.split(save), file]).returncode == 0
    operator = Operator(advice, procedures.restore_backup())
    operator.type("kvorumutl snapshot status", FILE=file)
    cluster.kill_all()
    for member in cluster.members:
        own = {"DATA_DIR": member.data_dir, "NAME": member.name, "URL": member.peer_url}
        same = {"FILE": file, "MEMBERS": listing(cluster.members), "NEW_TOKEN": "restored"}
        operator.type("kvorumutl snapshot restore", **own, **same)
    cluster.restart_all()
    check_whole(cluster, 2)
    assert read(cluster, leader, b"last") == b"1"
    assert cluster.status(leader).header.revision > revision + 1_000_000_000


def test_choose_history(form, tmp_path):
    """Two hosts have each run alone before they got the same ``--initial-cluster``."""
    cluster, _ = started(form, 1, FAST)
    kept, other = cluster.members[0], cluster.make(process.kvorum())
    cluster.members.append(other.start())
    cluster.client(other).put(b"only there", b"1")
    other.initial_cluster = listing(cluster.members)
    other.stop()
    operator = Operator(advice_of(other.start(wait=False), "choose-history"), procedures.choose_history())
    operator.type("kvorumctl snapshot save", kept, FILE=tmp_path / kept.name)
    assert operator.type("kvorumutl snapshot status", FILE=tmp_path / kept.name)
    other.stop()
    assert "revision 2" in operator.type("kvorumutl verify", DATA_DIR=other.data_dir)
    move_away(other)
    text = procedures.replace_member(other.name)
    Operator(text, text).add(other, kept)
    check_whole(cluster, 2)
    assert read(cluster, other, b"only there") is None


@pytest.mark.parametrize("flags", [V2, (*V2, "--auto-repair")], ids=["by hand", "self-repair"])
def test_rescue_last_copy(form, tmp_path, flags):
    cluster, ids = started(form, 2, flags)
    removed, lost = cluster.members
    v2(removed, b"value=kept")
    cluster.lead(removed)  # a leader applies its own removal, and so forgets its peer URLs
    cluster.client(removed).member_remove(ids[removed.name])
    assert removed.wait_exit(60) == 0
    wipe(lost)
    text = procedures.rescue_last_copy(removed.name, str(removed.data_dir), peer_urls=removed.peer_url)
    assert text in advice_of(removed, "rescue-last-copy")
    assert text in last_words(removed)
    out = tmp_path / "rescued"
    refused = run(["kvorumutl", "backup", "--data-dir", removed.data_dir, "--backup-dir", out])
    assert refused.returncode == 1
    assert "rescue-last-copy" in refused.stderr
    assert force(removed).wait_exit(60) == 0
    Operator(advice_of(removed, "rescue-last-copy"), text).type("kvorumutl backup", NEW_DIR=out)
    start_on(removed, out)
    check_whole(cluster, 1)
    assert v2(removed) == "kept"
    assert cluster.client(removed).member_list().members[0].peerURLs == [removed.peer_url]


def test_rescue_last_copy_with_wal_dir(form, tmp_path):
    """The member is down during its removal, and learns of it from its peers."""
    cluster, _ = started(form, 2, FAST)
    removed = cluster.join(process.kvorum(), [f"--wal-dir={tmp_path / 'the wal'}"])
    assert read(cluster, removed, b"account") == b"amount=1000"
    removed.stop()
    cluster.client(cluster.wait_leader()).member_remove(cluster.id_of(removed))
    advice = advice_of(removed.start(wait=False), "rescue-last-copy")
    removed.wait_exit(60)
    cluster.kill_all()
    out, wal = tmp_path / "rescued", tmp_path / "rescued-wal"
    Operator(advice, advice).type("kvorumutl backup", NEW_DIR=out, NEW_WAL_DIR=wal)
    removed.flags = (*FAST, f"--wal-dir={wal}")
    start_on(removed, out)
    assert read(cluster, removed, b"account") == b"amount=1000"


def test_compact_history(form):
    cluster, _ = started(form, 1, FAST)
    (member,) = cluster.members
    client = cluster.client(member)
    revision = max(client.put(b"large", bytes([n]) * 500_000).header.revision for n in range(10))
    text = procedures.compact_history(revision)
    Operator(text, text).type("kvorumctl compaction", member)
    Operator(text, text).type("kvorumctl defrag", member)
    assert client.status().dbSize < 2_500_000
    assert client.get(b"large") == bytes([9]) * 500_000
    with pytest.raises(grpc.RpcError, match="compacted"):
        client.get(b"large", revision=revision - 1)
    check_whole(cluster, 1)
