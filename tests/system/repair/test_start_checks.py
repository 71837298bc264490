"""What a member without self-repair reports if its files do not fit its settings or its cluster."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import process
from tests.support.cluster import LOOSE
from tests.system.repair.support import FAST, copy_of, force, mount, read, started, wipe
from tests.system.repair.test_mounts import probe
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = [pytest.mark.long, pytest.mark.slow]


def start_beside_another_cluster(member, stranger):
    """Start a member whose ``--initial-cluster`` lists a member with other data."""
    member.kill()
    member.initial_cluster = f"{member.name}={member.peer_url},{stranger.name}={stranger.peer_url}"
    return member.start(wait=False)


@pytest.fixture
def stranger(tmp_path):
    with process.Member(process.kvorum(), tmp_path / "stranger", name="stranger") as member:
        yield member


def test_a_member_that_has_always_been_alone_waits_but_not_after_a_restore(
    form, stranger, kvorumctl, tmp_path
):
    cluster, _ = started(form, 1, FAST)
    (member,) = cluster.members
    assert not kvorumctl(f"--endpoints={member.endpoint}", "snapshot", "save", str(tmp_path / "db")).status
    assert "choose-history" in start_beside_another_cluster(member, stranger).wait_log("a cluster of its own")
    wipe(member)
    restore = [Path(sys.executable).with_name("kvorumutl"), "snapshot", "restore", tmp_path / "db"]
    subprocess.run([*restore, f"--data-dir={member.data_dir}"], check=True, capture_output=True)
    for _ in range(2):
        assert read(cluster, start_beside_another_cluster(member, stranger), b"account") == b"amount=1000"
        member.stop()


@pytest.mark.parametrize("is_forced", [False, True])
def test_the_last_member_of_a_larger_cluster_does_not_wait(form, stranger, is_forced):
    cluster, _ = started(form, 2, FAST)
    last, other = cluster.members
    if is_forced:
        cluster.kill_all()
        force(last).wait_ready()
    else:
        cluster.remove(other, through=last)
    assert read(cluster, start_beside_another_cluster(last, stranger), b"account") == b"amount=1000"


def test_a_lost_log_is_a_problem_until_the_member_is_replaced(form):
    cluster, _ = started(form, 3, (*LOOSE, "--election-timeout=3000"))
    leader, member = cluster.wait_leader(), cluster.followers()[0]
    member.stop()
    old = copy_of(member)
    cluster.client(member.start()).put(b"later", b"write")
    cluster.wait_logged()
    member.stop()
    mount(member, old)
    member.start(wait=False).wait_log("has lost a part of its log")
    (problem,) = json.loads(probe(member, "/self-repair")[1])["problems"]
    assert problem["is_urgent"]
    assert 'kvorum_problem{kind="lost-log"} 1' in probe(member, "/metrics")[1]
    member.stop()
    cluster.remove(member, through=leader)
    member = cluster.join(process.kvorum())
    assert read(cluster, member, b"later") == b"write"
    assert 'kvorum_problem{kind="lost-log"} 1' not in probe(member, "/metrics")[1]
