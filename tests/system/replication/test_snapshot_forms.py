"""Members of this release send each other the direct form of a snapshot. All others get and send bbolt."""

import http.client
import io
import json
import shutil
from contextlib import closing

import pytest

from kvorum.cluster.peer.codec import frame
from kvorum.cluster.peer.headers import MemberIdentity
from kvorum.cluster.peer.snapshots import DIRECT_PATH
from kvorum.raft.types import MSG_SNAP, Message, Snapshot, SnapshotMetadata
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.snapshot.record_stream import DIRECT_FORM, write_records
from kvorum.storage.snapshot.schema import META, own_position
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import LOOSE, forming
from tests.support.ports import free_port
from tests.system.replication.test_catching_up import left_over
from tests.system.upgrades.old_releases import LAST_RELEASE, read, release, write

pytestmark = pytest.mark.long

FLAGS = ("--enable-v2", "--snapshot-count=10", *LOOSE)


def post(member, sender, cluster_id, body):
    """Upload a snapshot in the direct form. Returns the status and the text of the answer."""
    with closing(http.client.HTTPConnection("127.0.0.1", member.peer_port, timeout=30)) as connection:
        connection.request("POST", DIRECT_PATH, body, dict(MemberIdentity(sender, cluster_id).headers))
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


@pytest.mark.parametrize(
    ("sender", "receiver", "form"),
    [
        ("own", "own", DIRECT_FORM),
        ("own", "old", DIRECT_FORM),
        ("own", "etcd", "bbolt"),
        ("old", "own", DIRECT_FORM),
    ],
)
def test_a_new_member_gets_a_form_that_it_reads(tmp_path, sender, receiver, form):
    programs = {
        "own": process.kvorum,
        "etcd": process.etcd37,
        "old": lambda: release(LAST_RELEASE),
    }
    with forming(tmp_path, [programs[sender]()], FLAGS) as cluster:
        (leader,) = cluster.members
        write(leader, b"sent")
        leader.wait_log("saved snapshot")
        leader.restart()  # its log now begins after a snapshot
        member = cluster.announce(programs[receiver](), learner=receiver == "etcd")
        if receiver == "etcd":
            member.flags = ()  # it has no v2 API
        member.start()
        assert receiver == "etcd" or read(member) == b"sent"
        assert json.loads(leader.wait_log("sent database snapshot")).get("form") == form
        with Client(member.endpoint) as client:
            assert client.get(b"key0", serializable=True) == b"sent"
        if form == "bbolt":  # for example after a restart between the leader's question and its upload
            header = cluster.status(leader).header
            assert post(member, header.member_id, header.cluster_id, b"")[0] == 404


def test_a_damaged_snapshot_does_not_reach_raft(tmp_path):
    with forming(tmp_path, [process.kvorum()], FLAGS) as cluster:
        (member,) = cluster.members
        write(member, b"value")
        member.stop()
        copy, stream = shutil.copy(member.data_dir / "member/snap/db", tmp_path / "db"), io.BytesIO()
        with CommittedReader(str(copy), 1 << 30, None) as view:
            position = own_position(lambda key: view.get(META, key))
            write_records(view, stream, 0, position, b"")
        header = cluster.status(member.start()).header
        with Client(member.endpoint) as client:  # a cluster of one refuses every snapshot unread
            client.member_add(f"http://127.0.0.1:{free_port()}", learner=True)
        term = header.raft_term + 100
        snapshot = Snapshot(b"", SnapshotMetadata(position.conf_state, position.index, position.term))
        whole = frame(Message(MSG_SNAP, to=header.member_id, from_=7, term=term, snapshot=snapshot))
        whole += stream.getvalue()
        for body, reason in ((whole.replace(b"value", b"valid"), "checksum"), (whole[:-20], "incomplete")):
            status, text = post(member, 7, header.cluster_id, body)
            assert (status, reason in text) == (500, True)
            assert left_over(member) == []
        assert read(member) == b"value"
        assert cluster.status(member).raftTerm < term
        assert post(member, 7, header.cluster_id, whole)[0] == 204
