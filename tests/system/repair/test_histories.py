"""Members with one cluster ID, but different histories: after a restore or a rollback."""

import json
import shutil
from functools import partial
from urllib.request import urlopen

import grpc
import pytest

from kvorum.tools.utl.backup import Restore
from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.support.waiting import wait_until
from tests.system.repair.support import (
    FAST,
    copy_of,
    flip,
    has_set_aside,
    mount,
    read,
    started,
    wait_replaced,
    wait_voters,
    wipe,
)
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long


def assert_refuses(cluster, member):
    with cluster.fresh_client(member, 60) as client, pytest.raises(grpc.RpcError) as refusal:
        client.get(b"account", serializable=True)
    assert refusal.value.code() == grpc.StatusCode.UNAVAILABLE


@pytest.mark.slow
def test_a_restore_host_by_host_with_the_old_token_works_also_twice(form, kvorumctl, tmp_path):
    cluster, before = started(form, flags=(*FAST, "--initial-cluster-token=old"))
    first, second, third = cluster.members
    cluster.kill_all()
    for member in cluster.members:
        member.flags += ("--auto-repair",)
    cluster.restart_all()
    backup = tmp_path / "backup.db"
    kvorumctl(at(first), "snapshot", "save", str(backup))

    def restore(member):
        wipe(member)
        Restore(
            backup, member.data_dir, "", member.name, member.initial_cluster, "old", member.peer_url
        ).run()
        return member.start(wait=False)

    for _ in range(2):
        cluster.client(first).delete(b"account")
        assert "restored from a backup" in restore(first).wait_log("2 histories exist")
        assert read(cluster, third, b"account") is None
        restore(second)
        assert read(cluster, first, b"account") == b"amount=1000"
        third.wait_log('"problem":"history"')
        restore(third)
        assert read(cluster, third, b"account") == b"amount=1000"
        assert wait_voters(cluster, first, 3) == before
    assert not has_set_aside(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("absence", ["paused", "stopped", "damaged"])
def test_a_member_with_the_writes_that_a_rolled_back_majority_lacks_waits(form, doctor, absence):
    cluster, before = started(form)
    *rolled_back, third = cluster.members
    cluster.kill_all()
    images = [copy_of(member) for member in rolled_back]
    cluster.restart_all()  # the same term will be used again
    cluster.client(third).put(b"branch", b"lost by two")
    cluster.wait_logged()
    third.pause() if absence == "paused" else third.stop()
    for member in rolled_back:
        member.kill()
    for member, image in zip(rolled_back, images, strict=True):
        mount(member, image)
        (member.data_dir / "member" / "identity").unlink()  # a snapshot of a machine leaves no trace
        member.start(wait=False)
    assert read(cluster, rolled_back[0], b"branch") is None
    for _ in range(10):
        cluster.client(rolled_back[0]).put(b"branch", b"written since")
    if absence == "damaged":
        flip(third)
    third.resume() if absence == "paused" else third.start(wait=False)

    ask = partial(doctor, at(rolled_back[0]))
    assert "that of m3" in wait_finding(ask, "history", "that of m1 and m2")["evidence"]
    third.wait_log("that of m1 and m2")
    assert_refuses(cluster, third)
    assert not has_set_aside(cluster)

    wipe(third)  # as the advice says
    wait_replaced(cluster, third.start(), before)
    assert read(cluster, third, b"branch") == b"written since"


@pytest.mark.slow
def test_tied_survivors_and_doctor_give_the_same_advice(form, doctor):
    cluster, _ = started(form, 4)
    cluster.kill_all()
    for member in cluster.members[2:]:
        shutil.rmtree(member.data_dir)
    for member in cluster.members:
        member.start(wait=False)

    def agreed():
        said = set()
        for member in cluster.members:
            member.wait_log('"problem":"join"')
            with urlopen(f"{member.url}/self-repair", timeout=60) as response:
                said.add(json.load(response).get("advice", ""))
        return said.pop() if len(said) == 1 and "which is m1" in min(said) else None

    advice = wait_until(agreed, "the same advice", 60)
    assert advice.startswith("Bring back m3, m4")
    assert wait_finding(partial(doctor, at(cluster.members[1])), "survivor", advice)["member"] == "m1"


def test_an_undone_rollout_of_a_wrong_path_points_to_the_newer_files(form):
    cluster, ids = started(form)
    for member in cluster.members:
        member.stop()
        member.flags += (f"--data-dir={member.data_dir}-wrong",)
        ids = wait_replaced(cluster, member.start(), ids)
        cluster.wait_level()
    cluster.client(cluster.members[0]).put(b"later", b"write")
    cluster.kill_all()
    for member in cluster.members:
        member.flags += (f"--data-dir={member.data_dir}",)
        member.start(wait=False)
    for member in cluster.members:
        line = member.wait_log("volume with which it last served")
        assert "--force-new-cluster" not in line
        assert "restore" not in line

    cluster.kill_all()
    for member in cluster.members:
        member.flags = member.flags[:-1]
    cluster.restart_all()
    assert [read(cluster, member, b"later") for member in cluster.members] == [b"write"] * 3
