"""Accidents, and questions about the members of a cluster."""

import json
import shutil
import subprocess
import tempfile

import grpc
import pytest

from tests.support.cluster import LOOSE
from tests.support.waiting import wait_until

FAST = (*LOOSE, "--heartbeat-interval=30", "--election-timeout=300")
JOIN = (*FAST, "--auto-join")
ONLY_REPAIR = (*FAST, "--auto-repair")
REPAIR = (*ONLY_REPAIR, "--auto-join")


def wipe(member):
    member.kill()
    shutil.rmtree(member.data_dir)


def force(member):
    """Start a member once with ``--force-new-cluster``, without waiting for it."""
    flags = member.flags
    member.flags += ("--force-new-cluster",)
    member.start(wait=False)
    member.flags = flags
    return member


def wait_removed(member):
    """Wait until a member with self-repair has exited as removed. Returns its cause and its advice."""
    assert member.wait_exit(60) == 0, member.log_tail(5)
    member.wait_log("permanently removed")
    record = json.loads(member.wait_log("the member stops, and keeps its files"))
    assert (member.data_dir / "member" / "snap" / "db").exists()
    return f"{record['error']}. {record['advice']}"


def flip(member, text=b"amount=1000"):
    """Change one bit of each stored copy of a value, as a failing disk would."""
    path = member.data_dir / "member" / "snap" / "db"
    wait_until(lambda: text in path.read_bytes(), "the value is in the file")
    content, at = path.read_bytes(), -1
    with open(path, "r+b") as file:
        while (at := content.find(text, at + 1)) >= 0:
            file.seek(at + len(text) - 1)
            file.write(bytes([text[-1] ^ 8]))


def meet_damage(cluster, member):
    with pytest.raises(grpc.RpcError) as failure:
        cluster.client(member).get(b"account", serializable=True)
    assert failure.value.code() == grpc.StatusCode.DATA_LOSS


def copy_of(member):
    """Copy the directory of a stopped member, and return the copy."""
    copy = member.data_dir.with_name(f"{member.name}-copy")
    subprocess.run(["cp", "-a", member.data_dir, copy], check=True)
    return copy


def doubt(member):
    """Make the files count as a copy, also on a file system that cannot tell."""
    (member.data_dir / "member" / "identity").write_bytes(b"damaged")


def listing(members):
    """Return the value of ``--initial-cluster``."""
    return ",".join(f"{member.name}={member.peer_url}" for member in members)


def mount(member, volume):
    """Put a directory in the place of a member's."""
    if member.data_dir.exists():
        member.data_dir.rename(tempfile.mkdtemp(dir=member.data_dir.parent))
    volume.rename(member.data_dir)


def has_set_aside(cluster):
    return [one.name for one in cluster.members if (one.data_dir / "set-aside").exists()]


def voters(cluster, asked):
    """Return the voters' IDs by name, or nothing while a learner exists or the member does not answer."""
    try:
        members = cluster.client(asked).member_list().members
    except grpc.RpcError:
        return {}
    return {} if any(one.isLearner for one in members) else {one.name: one.ID for one in members}


def wait_voters(cluster, asked, count, without=()):
    """Wait until there are so many voters, none of which has one of the IDs, and return them."""

    def found():
        ids = voters(cluster, asked)
        return ids if len(ids) == count and set(without).isdisjoint(ids.values()) else None

    return wait_until(found, f"{count} voters", 60)


def read(cluster, member, key):
    """Return a value once the member serves it."""

    def attempt():
        try:
            return [cluster.client(member).get(key)]
        except grpc.RpcError:
            return None

    return wait_until(attempt, f"{member.name} serves", 60)[0]


def wait_replaced(cluster, member, before):
    """Wait until a member votes under a new ID and serves the data. Returns the voters."""
    other = next(one for one in cluster.live if one is not member)
    after = wait_voters(cluster, other, len(before), without=[before[member.name]])
    assert read(cluster, member, b"account") == b"amount=1000"
    return after


def started(form, count=3, flags=REPAIR):
    """Return a cluster that has one key, and its voters."""
    cluster = form(count, flags)
    voters = wait_voters(cluster, cluster.members[0], len(cluster.members))
    cluster.client(cluster.members[0]).put(b"account", b"amount=1000")
    cluster.wait_logged()
    return cluster, voters
