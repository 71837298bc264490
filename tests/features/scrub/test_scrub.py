"""The scrubber finds damaged files and lost writes on running members, and never blames a healthy one."""

import json
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from kvorum.errors import DATA_LOSS, EtcdError
from kvorum.proto import rpc_pb2 as pb
from kvorum.proto.scrub_pb2 import ScrubRequest, ScrubResponse
from kvorum.server.integrity import WRONG_DATA
from kvorum.storage.mvcc.store import Store
from tests.api.http.test_endpoints import ask
from tests.diagnosis.advice import at, wait_finding
from tests.diagnosis.conftest import doctor as doctor
from tests.features.scrub.test_corruption import alarms
from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import refused_with
from tests.support.clients.streams import WatchCall, metric
from tests.support.clients.workload import everything
from tests.support.cluster import forming
from tests.support.waiting import wait_until
from tests.system.repair.support import FAST, REPAIR, read, started, wait_voters
from tests.tools.ctl.conftest import kvorumctl as kvorumctl

pytestmark = pytest.mark.long

REFUSAL = EtcdError(DATA_LOSS, WRONG_DATA)


@pytest.fixture
def scrub(kvorumctl):
    """Return a function that scrubs a member, and returns the results."""

    def run(member, *flags):
        done = kvorumctl(at(member), "scrub", "-w", "json", *flags)
        results = json.loads(done.stdout)
        assert done.status == int(any(one["result"] != "intact" for one in results))
        return results

    return run


def scrubbed(client):
    (response,) = client.stream("kvorumpb.Scrub/Run", ScrubRequest(), ScrubResponse)
    return response


def http(member, path):
    status, _, body = ask(int(member.endpoint.rpartition(":")[2]), path)
    return status, body.decode()


@contextmanager
def flipped(path, text):
    """Flip a bit in each copy of a text in a file, and restore the file at the end."""
    content = path.read_bytes()
    offsets = [content.index(text)]
    while (offset := content.find(text, offsets[-1] + 1)) >= 0:
        offsets.append(offset)

    def replace(old, new):
        with path.open("r+b", buffering=0) as file:
            for offset in offsets:
                file.seek(offset)
                if file.read(len(old)) == old:  # the member may have reused a free page
                    file.seek(offset)
                    file.write(new)

    changed = text[:-1] + bytes([text[-1] ^ 8])
    replace(text, changed)
    try:
        yield
    finally:
        replace(changed, text)


def lose(cluster, member, write):
    """Let a member's database lack what ``write`` does, although it counts the entries as applied."""
    path = member.data_dir / "member" / "snap" / "db"
    before, right = cluster.directory / "before", cluster.directory / "right"
    cluster.wait_level()
    member.stop()
    shutil.copyfile(path, before)
    member.start()
    write(cluster.client(member))
    cluster.wait_level()
    status = cluster.client(member).status()
    member.stop()
    shutil.copyfile(path, right)
    shutil.copyfile(before, path)
    store = Store.open(str(path), clock=lambda: 0.0)
    store.applied.index, store.applied.term = status.raftAppliedIndex, status.raftTerm
    store.commit()
    store.close()
    member.start()
    return partial(shutil.copyfile, right, path)


@contextmanager
def lost(cluster, member, write):
    """Lose a write. In the end, stop the member and correct its database, which must match its log."""
    correct = lose(cluster, member, write)
    try:
        yield
    finally:
        member.stop()
        correct()


def test_flipped_bits_under_a_running_member(start_member, connect, scrub, kvorumctl, doctor, tmp_path):
    member = start_member(process.kvorum(), flags=[f"--audit-log={tmp_path / 'audit'}"])
    client = connect(member)
    client.put(b"account", b"amount=1000")
    for _ in range(50):  # they fill a segment
        client.put(b"large", bytes(1_400_000))
    (result,) = scrub(member, "--command-timeout=1s")
    assert (result["result"], result["log_files"]) == ("intact", 2)
    assert metric(member.url, "kvorum_scrub_last_success_timestamp_seconds") > 0
    assert metric(member.url, "kvorum_scrub_duration_seconds") > 0

    segment = min((member.data_dir / "member" / "wal").glob("*.wal"))
    with flipped(segment, b"amount=1"):
        done = kvorumctl(at(member), "scrub")
        assert done.status == 1
        assert f"the log segment {segment} is damaged: crc mismatch" in done.stdout.decode()
        assert (
            "kvorumutl repair" in wait_finding(lambda: doctor(at(member)), "damage", str(segment))["advice"]
        )
        assert metric(member.url, "kvorum_damage_findings_total") == 1
        member.wait_log("The member's files are damaged")
    assert scrub(member)[0]["result"] == "intact"
    assert {one["check"] for one in doctor(at(member))["findings"]} <= {"disk"}  # slow on a busy machine

    database = member.data_dir / "member" / "snap" / "db"
    with flipped(database, b"amount=1"):
        (damage,) = scrub(member)[0]["damage"]
        assert str(database) in damage
        assert "revision 2" in damage
        client.put(b"another", b"write")
    wait_until(lambda: (tmp_path / "audit").read_text().count('"call":"Scrub/Run"') == 4, "the audit lines")


@pytest.mark.slow
def test_a_zeroed_page_under_a_running_member(kvorum, connect, scrub):
    client, database = connect(kvorum), kvorum.data_dir / "member" / "snap" / "db"
    for number in range(100):
        client.put(b"key", b"<%d>" % number * 100)
    assert scrub(kvorum)[0]["result"] == "intact"
    content, size = database.read_bytes(), os.sysconf("SC_PAGE_SIZE")
    pages = {at: content[at : at + size] for at in range(0, len(content), size)}
    pages = {at: page for at, page in pages.items() if b"<50>" in page}
    with database.open("r+b", buffering=0) as file:
        for offset in pages:
            os.pwrite(file.fileno(), bytes(size), offset)
        (damage,) = scrub(kvorum)[0]["damage"]
        for offset, page in pages.items():
            os.pwrite(file.fileno(), page, offset)
    assert f"the database {database} is damaged: page" in damage


def test_a_member_with_a_lost_write_refuses_clients_until_it_is_equal(form, scrub, doctor):
    cluster = form(3, ["--enable-v2"])
    member, other = cluster.followers()
    client, healthy = cluster.client(member), cluster.client(other)
    with lost(cluster, member, lambda client: client.put(b"account", b"amount=1000")):
        cluster.lead(member)
        with WatchCall(client) as watch:
            watch.create(b"account")
            (result,) = scrub(other)
            assert result["result"] == "differs"
            assert f"the data of {member.name} differs" in result["difference"]
            watch.ends_with(REFUSAL)  # the suspicion has made it compare its data itself
        assert "which agree, in the revision" in scrub(member)[0]["damage"][0]
        wait_until(lambda: cluster.leader() not in (None, member), "another leader")
        cluster.wait_leader()
        for number in range(3):  # now the member has the revision at which the others hash
            healthy.put(b"other", b"%d" % number)
        assert alarms(cluster) == []
        advised = wait_finding(lambda: doctor(at(member)), "damage", "member remove")
        assert (advised["level"], advised["member"]) == ("action", member.name)
        member.restart()
        for call in (
            lambda: client.get(b"account", serializable=True),
            lambda: client.put(b"k", b"v"),
            lambda: list(
                client.stream("etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest(), pb.SnapshotResponse)
            ),
        ):
            with refused_with(REFUSAL):
                call()
        for path, status in {"/readyz": 503, "/health": 503, "/v2/keys/k": 500}.items():
            assert http(member, path)[0] == status
            assert "data differs" in http(member, path)[1]
        assert http(member, "/livez")[0] == 200
    member.start()
    assert [one["result"] for one in scrub(other, "--cluster")] == ["intact"] * 3
    assert client.get(b"account") == b"amount=1000"
    assert http(member, "/readyz")[0] == 200


def damage_verdict(member):
    (member.data_dir / "member" / "scrub").write_text('{"member": "')


@pytest.mark.slow
def test_a_damaged_verdict_does_not_let_wrong_data_be_served(form):
    cluster = form(3, [*FAST, "--scrub-interval=0"])
    member, other = cluster.followers()
    client = cluster.client(member)
    with lost(cluster, member, lambda client: client.put(b"account", b"amount=1000")):
        member.stop()
        other.stop()  # now no majority confirms or contradicts the member
        damage_verdict(member)
        member.start()
        assert "member/scrub" in member.wait_log('"problem":"scrub-verdict"', 10)
        assert not scrubbed(client).damage
        member.restart()  # that scrub has not replaced the file by a clean one
        with refused_with(REFUSAL):
            client.get(b"account", serializable=True)
        with refused_with(REFUSAL):
            client.call("etcdserverpb.Auth/Authenticate", pb.AuthenticateRequest(), pb.AuthenticateResponse)
        member.wait_log('"problem":"members-differ"')
        other.start()
        wait_until(lambda: metric(member.url, "kvorum_damage_findings_total") > 0, "a new verdict")
        with refused_with(REFUSAL):
            client.get(b"account", serializable=True)


@pytest.mark.slow
def test_a_verdict_that_cannot_be_saved_is_not_forgotten(form):
    cluster = form(3, [*FAST, "--scrub-interval=0"])
    member = cluster.followers()[0]
    client = cluster.client(member)
    with lost(cluster, member, lambda client: client.put(b"account", b"amount=1000")):
        (member.data_dir / "member" / "scrub.tmp").mkdir()  # no new file can be written, as on a full disk
        assert scrubbed(client).damage
        member.wait_log('"problem":"scrub-file"')
        member.restart()
        with refused_with(REFUSAL):
            client.get(b"account", serializable=True)


@pytest.mark.slow
def test_members_with_damaged_verdicts_clear_each_other_and_are_not_repaired(form):
    cluster, ids = started(form, 3, [*REPAIR, "--scrub-interval=0"])
    cluster.kill_all()
    for member in cluster.members:
        damage_verdict(member)
    cluster.restart_all()
    for member in cluster.members:
        assert read(cluster, member, b"account") == b"amount=1000"
        assert 'kvorum_problem{kind="scrub-verdict"} 0' in http(member, "/metrics")[1]
        assert metric(member.url, "kvorum_damage_findings_total") == 0
        path = member.data_dir / "member" / "scrub"
        wait_until(lambda path=path: "checksum" in path.read_text(), "a new file")
    assert wait_voters(cluster, member, 3) == ids


def test_a_lone_member_with_an_unreadable_verdict_serves_at_once(kvorum, connect):
    kvorum.stop()
    (kvorum.data_dir / "member" / "scrub").mkdir()
    connect(kvorum.start()).put(b"key", b"value")


@pytest.mark.slow
def test_without_a_majority_no_member_is_blamed(form, scrub, doctor):
    cluster = form(2)
    member, other = cluster.members
    with lost(cluster, member, lambda client: client.grant(3600)):
        cluster.wait_leader()
        results = scrub(other, "--cluster")
        assert [(one["result"], one["damage"]) for one in results] == [("differs", [])] * 2
        assert wait_finding(lambda: doctor(at(other)), "members-differ", "leases")["level"] == "action"
        cluster.client(member).put(b"still", b"served")


@pytest.mark.slow
def test_a_scrub_that_cannot_compare_is_a_problem(form, scrub, doctor):
    member, other = form(2).members
    member.stop()
    assert scrub(other)[0]["result"] == "incomplete"
    wait_finding(lambda: doctor(at(other)), "scrub", "cannot compare")
    assert metric(other.url, "kvorum_scrub_last_success_timestamp_seconds") == 0


@pytest.mark.slow
def test_no_finding_beside_load_compactions_and_defragmentations(tmp_path):
    authority = Authority(tmp_path)
    own, stop = authority.issue("member"), threading.Event()
    flags = ["--snapshot-count=50", "--max-snapshots=2", "--scrub-interval=5s"]
    for port in ("", "peer-"):
        flags += [f"--{port}cert-file={own.cert}", f"--{port}key-file={own.key}", f"--{port}client-cert-auth"]
        flags += [f"--{port}trusted-ca-file={authority.path}"]
    with (
        forming(tmp_path, [process.kvorum()] * 3, flags, credentials=authority.credentials(own)) as cluster,
        ThreadPoolExecutor() as pool,
    ):
        clients = [cluster.client(member) for member in cluster.members]

        def load():
            for seed in count():
                everything(cluster, seed, rounds=8)
                clients[seed % 3].call(
                    "etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse
                )
                if stop.is_set():
                    return

        loading = pool.submit(load)
        try:
            results = list(pool.map(scrubbed, clients * 2))
            for member in cluster.members:
                finished = lambda member=member: sum("finished a scrub" in one for one in member.log_lines)  # noqa: E731
                wait_until(lambda finished=finished: finished() > 1, "a scrub of the schedule")
        finally:
            stop.set()
        loading.result()
        assert [(one.damage, one.difference) for one in results] == [([], "")] * 6
        assert any(one.equal_members for one in results)
        for member in cluster.members:
            assert not [
                line for line in member.log_lines if '"damage":["' in line or "members-differ" in line
            ]


@pytest.mark.slow
@pytest.mark.parametrize("release", [process.etcd34, process.etcd, process.etcd36, process.etcd37])
def test_members_of_different_origins_are_equal(form, scrub, release):
    """One member is taken over from etcd, one has replayed etcd's log, and one has received a snapshot."""
    cluster = form([release()] * 2, ["--enable-v2"] if release in (process.etcd34, process.etcd) else [])
    first, second = cluster.members
    replaying = cluster.join(process.kvorum())
    ctl = cluster.etcdctl(first)
    for words in ("user add u --no-password", "role add r", "user grant-role u r", "lease grant 3600"):
        ctl.run(*words.split())
    for key in "bac":
        ctl.run("role", "grant-permission", "r", "read", key, "z")
    if cluster.flags[-1] == "--enable-v2":
        urlopen(Request(f"{first.url}/v2/keys/a/b?ttl=3600", b"value=c", method="PUT"), timeout=20).close()
    everything(cluster, seed=2, rounds=10)
    assert scrub(replaying)[0]["result"] == "intact"
    for member in (first, second):
        member.stop()
        member.program = process.kvorum()
        member.flags = (*member.flags, "--snapshot-count=5", "--snapshot-catchup-entries=1")
        member.start()
    everything(cluster, seed=3, rounds=4)
    cluster.lead(first)
    cluster.join(process.kvorum()).wait_log("imported a database snapshot")
    for words in ("user add root:secret", "user grant-role root root", "auth enable"):
        ctl.run(*words.split())
    results = scrub(first, "--cluster", "--user=root:secret")
    assert [(one["result"], one["equal_members"]) for one in results] == [("intact", 3)] * 4
    assert "user name is empty" in scrub(first)[0]["failures"][0]


@pytest.mark.slow
def test_a_store_without_keys_is_compared_with_etcd(form, scrub):
    cluster = form([process.kvorum(), process.etcd37()])
    member, etcd = cluster.members
    client = cluster.client(etcd)
    client.compact(client.put(b"key", b"").header.revision, physical=True)
    client.compact(client.delete(b"key").header.revision, physical=True)
    assert scrub(member)[0]["result"] == "intact"


@pytest.mark.slow
def test_members_of_etcd_are_compared(form, scrub):
    cluster = form([process.kvorum(), process.etcd37(), process.etcd36()])
    member, etcd, _ = cluster.members
    everything(cluster, seed=1, rounds=10)
    client = cluster.client(etcd)
    results = {one["endpoint"]: one for one in scrub(member, "--cluster")}
    assert (results[member.url]["result"], results[member.url]["equal_members"]) == ("intact", 2)
    assert "it runs etcd, which has no scrubber" in results[etcd.url]["failures"][0]
    client.compact(client.put(b"last", b"").header.revision, physical=True)
    assert scrub(member)[0]["result"] == "intact"
    cluster.client(member).compact(client.delete(b"last").header.revision, physical=True)
    member.restart()  # it forgets the hash of that compaction, unlike the others
    cluster.wait_leader()
    assert scrub(member)[0]["result"] == "intact"
    with lost(cluster, member, lambda client: client.put(b"account", b"amount=1000")):
        cluster.wait_leader()
        client.put(b"later", b"write")
        assert scrub(member)[0]["result"] == "damaged"


@pytest.mark.slow
def test_with_auto_repair_a_member_with_a_lost_write_is_replaced(form, scrub):
    cluster = form(3, ["--auto-repair"])
    member, other = cluster.followers()
    old_id = cluster.id_of(member)
    lose(cluster, member, lambda client: client.put(b"account", b"amount=1000"))
    assert scrub(other)[0]["equal_members"] == 1
    listed = lambda: cluster.client(other).member_list().members  # noqa: E731
    wait_until(lambda: sum(old_id != one.ID and not one.isLearner for one in listed()) == 3, "a new voter")
    assert cluster.client(member).get(b"account") == b"amount=1000"
    assert [one["result"] for one in scrub(other, "--cluster")] == ["intact"] * 3


@pytest.mark.slow
@pytest.mark.parametrize("loses_password", [False, True])
def test_a_member_with_wrong_data_admits_no_one_by_wrong_users(form, kvorumctl, loses_password):
    cluster = form(3, ["--enable-v2", "--bcrypt-cost=4"])
    member, other = cluster.followers()
    assert kvorumctl(at(other), "user", "add", "root:old").status == 0

    def write(client):
        client.put(b"lost", b"")  # this difference is found first
        if loses_password:
            change = pb.AuthUserChangePasswordRequest(name="root", password="new")
            client.call("etcdserverpb.Auth/UserChangePassword", change, pb.AuthUserChangePasswordResponse)

    with lost(cluster, member, write):
        cluster.wait_leader()
        client = cluster.client(member)
        assert ("users" in scrubbed(client).damage[0].partition("which agree")[2]) == loses_password
        assert kvorumctl(at(other), "auth", "enable").status == 0
        member.restart()
        done = kvorumctl(at(member), "--user=root:old", "scrub")
        assert (b"which agree" in done.stdout) != loses_password
        for words in ("user list", "member add new --learner --peer-urls=http://127.0.0.1:1"):
            done = kvorumctl(at(member), "--user=root:old", *words.split())
            assert WRONG_DATA in done.error[-1]
        with pytest.raises(HTTPError) as refused:
            urlopen(Request(f"{member.url}/v2/members/1", method="DELETE"))
        with refused.value as response:
            assert b"data differs" in response.read()


@pytest.mark.slow
def test_a_deleted_database_is_damage(kvorum, connect, scrub, doctor):
    connect(kvorum).put(b"key", b"value")
    database = kvorum.data_dir / "member" / "snap" / "db"
    database.unlink()
    damage = scrub(kvorum)[0]["damage"]
    assert {f"{database} was deleted" in finding for finding in damage} == {True}
    finding = wait_finding(lambda: doctor(at(kvorum)), "deleted-files", str(database))
    assert "Do not stop" in finding["advice"]
    assert connect(kvorum).get(b"key") == b"value"
