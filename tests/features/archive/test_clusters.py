"""Clusters keep their archive whole while members and the store fail."""

import random
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.stores import open_store
from tests.features.archive.real_stores import Rclone, SeaweedFs
from tests.features.archive.small_s3 import use_store
from tests.features.archive.support import (
    archiving,
    check_listings,
    metric,
    restore_member,
    restored_hash,
    wait_archived,
)
from tests.support import process
from tests.support.clients.load import Load
from tests.support.clients.v2_keys import v2_get, v2_set
from tests.support.cluster import Cluster, forming
from tests.support.servers.minio import BUCKET, Minio
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

QUICK_ELECTIONS = ["--heartbeat-interval=50", "--election-timeout=500"]


@pytest.fixture(scope="module", params=[Minio, SeaweedFs, Rclone])
def s3(request, tmp_path_factory):
    with request.param(tmp_path_factory.mktemp("s3")) as server, pytest.MonkeyPatch.context() as patch:
        use_store(patch, **server.env)
        yield server


def kill_the_leader(cluster, load):
    leader = cluster.wait_leader()
    leader.kill()
    load.wait_acknowledged(30)
    leader.start()


@pytest.mark.slow
def test_each_revision_survives_killed_leaders_a_stopped_store_and_the_loss_of_all_disks(
    s3, tmp_path, kvorumutl
):
    url = f"s3://{BUCKET}/prod"
    flags = archiving(url, "--archive-max-lag=500ms", "--archive-snapshot-interval=3s", *QUICK_ELECTIONS)
    with forming(tmp_path, [process.kvorum()] * 3, flags, env=s3.env) as cluster:
        first = wait_archived(url, 1).spans[0].start.revision
        v2_set(cluster.members[0], "/colour", value="green")
        client = cluster.client(cluster.members[0])
        client.grant(600, 77)
        client.put(b"leased", b"", lease=77)
        with Load(cluster, seed=1).running(0.02) as load:
            kill_the_leader(cluster, load)
            former = cluster.wait_leader()
            former.pause()  # it still believes that it leads when it continues
            load.wait_acknowledged(10)
            former.resume()
            s3.stop()
            kill_the_leader(cluster, load)
            wait_until(lambda: all(metric(member, "failures_total") for member in cluster.members))
            wait_until(lambda: min(metric(member, "lag_seconds") for member in cluster.members) > 1)
            s3.start()
            load.wait_acknowledged(30)
        last = cluster.check_equal()
        (span,) = wait_archived(url, last).spans
        wait_until(lambda: not any(metric(member, "lag_seconds") for member in cluster.members))
        revisions = random.Random(1).sample(range(first, last + 1), 20)
        hashes = {revision: client.hash_kv(revision).hash for revision in (*revisions, last)}
        alone, *others = cluster.members
        for member in others:
            member.kill()
        wait_until(lambda: metric(alone, "lag_seconds"), "a lone member cannot vouch for the archive")
        cluster.kill_all()
        for member in cluster.members:
            shutil.rmtree(member.data_dir)

        assert span.start.revision == first
        assert kvorumutl("archive", "verify", url, "--restore").status == 0
        for revision in revisions:
            found = restored_hash(kvorumutl, url, tmp_path / "past", "--to-revision", str(revision))
            assert found == (revision, hashes[revision])
            shutil.rmtree(tmp_path / "past")
        for member in cluster.members:
            restore_member(kvorumutl, url, member, "--bump-revision=0")
        cluster.restart_all()
        assert cluster.check_equal() == last
        assert client.hash_kv().hash == hashes[last]
        assert client.time_to_live(77, keys=True).keys == [b"leased"]
        assert v2_get(cluster.members[1], "/colour")["value"] == "green"
        assert len(client.member_list().members) == 3


@pytest.mark.slow
def test_a_listing_may_begin_anywhere(s3):
    check_listings(open_store(f"s3://{BUCKET}/starts"))


@pytest.mark.slow
def test_a_restart_continues_the_timeline_files_expire_and_an_empty_member_waits(s3, start_member, connect):
    url = f"s3://{BUCKET}/alone"
    flags = archiving(url, "--auto-repair", "--archive-snapshot-interval=1s", "--archive-retention=1s")
    member = start_member(process.kvorum(), flags=flags)
    client, first = connect(member), wait_archived(url, 1)
    member.restart()

    def has_expired():
        timeline = wait_archived(url, client.put(b"key", b"").header.revision)
        assert timeline.files.name == first.files.name
        return first.snapshots[0] not in timeline.snapshots

    wait_until(has_expired)
    member.kill()
    shutil.rmtree(member.data_dir)
    member.start(wait=False)
    member.wait_log("no member has data, but the archive")


@pytest.mark.slow
def test_a_listing_has_all_pages_and_wrong_settings_are_named(s3, monkeypatch):
    store = open_store(f"s3://{BUCKET}/pages/")
    names = [f"changes/{number:04}" for number in range(1010)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: store.put(f"timeline/{name}", b"x"), names))
    assert store.folders() == ["timeline"]
    assert store.names("timeline", "") == names
    assert store.names("timeline", "changes/0004") == names[5:]
    store.delete([f"timeline/{name}" for name in names[1:]] + ["timeline/never"])
    assert (store.names("timeline", ""), store.get(f"timeline/{names[1]}")) == (names[:1], None)
    with pytest.raises(ArchiveError, match="NoSuchBucket"):
        open_store("s3://typo/pages").folders()
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong-secret")
    with pytest.raises(ArchiveError, match="SignatureDoesNotMatch") as refused:
        open_store(f"s3://{BUCKET}/pages").folders()
    assert "wrong-secret" not in str(refused.value)


def test_a_follower_archives_under_a_leader_of_etcd(tmp_path, kvorumutl):
    url = (tmp_path / "archive").as_uri()
    cluster = Cluster(tmp_path, QUICK_ELECTIONS)
    try:
        cluster.form([process.etcd37()])
        client = cluster.client(cluster.members[0])
        client.put(b"before", b"1")
        cluster.join(process.kvorum(), archiving(url), learner=True)
        wait_archived(url, 2)
        for number in range(20):
            client.put(b"key%d" % (number % 3), b"%d" % number)
        client.compact(10, physical=True)
        last = client.delete(b"key1").header.revision
        wait_archived(url, last)
        assert restored_hash(kvorumutl, url, tmp_path / "new") == (last, client.hash_kv().hash)
    finally:
        cluster.close()
