"""A background job that fails is a finding of the doctor until it works again."""

import resource
from contextlib import ExitStack
from functools import partial

import psutil
import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvorum.client import Client
from kvorum.embed import Cluster
from kvorum.proto import rpc_pb2 as pb
from kvorum.storage.layout import REVISION_TIMES_FILE, member_folder
from tests.diagnosis.advice import at, wait_checks, wait_finding, wait_healthy
from tests.features.scrub.test_corruption import AFTER_COMPACTIONS
from tests.support import process
from tests.support.certificates import DAY, Authority
from tests.support.cluster import forming
from tests.support.process import Member
from tests.support.waiting import wait_until
from tests.system.faults.test_descriptors import watch_as_json
from tests.system.faults.test_disk import limited

pytestmark = pytest.mark.long


def test_files_that_cannot_be_reloaded_or_written(tmp_path, doctor):
    authority = Authority(tmp_path)
    peer, revoked = authority.issue("peer", ends=90 * DAY), authority.revoke([], Encoding.PEM, "crl")
    limits, secret, audit = tmp_path / "limits", tmp_path / "secret", tmp_path / "audit.log"
    limits.touch()
    secret.write_text("s" * 64)
    flags = [f"--peer-cert-file={peer.cert}", f"--peer-key-file={peer.key}", f"--peer-crl-file={revoked}"]
    flags += [f"--peer-trusted-ca-file={authority.path}", f"--rate-limits={limits}", f"--audit-log={audit}"]
    flags += [f"--auth-token=jwt,sign-method=HS256,priv-key={secret}"]
    member = Member(process.kvorum(), tmp_path / "m", flags=flags, peer_scheme="https")
    with member, Client(member.endpoint) as client:
        ask = partial(doctor, at(member))
        good = {path: path.read_bytes() for path in (limits, peer.key, revoked, secret)}
        for path in (limits, peer.key, revoked):
            path.write_text("user batch requests=many")
        secret.unlink()
        audit.unlink()
        audit.mkdir()
        client.put("k", "v")
        for check, cause in {
            "rate-limits": "line 1",
            "tls-files": "key",
            "revocation-list": "crl",
            "jwt-keys": "No such file",
            "audit-log": "Is a directory",
        }.items():
            assert wait_finding(ask, check, cause)["level"] == "action"
        for path, content in good.items():
            path.write_bytes(content)
        audit.rmdir()
        client.put("k", "v")
        wait_checks(ask, [("warning", "audit-log", "default")])
        assert "Lines lost since its start: 1." in ask()["findings"][0]["evidence"]


@pytest.mark.slow
def test_a_log_that_cannot_be_written(tmp_path, doctor):
    log, size = tmp_path / "log", 1 << 30
    with log.open("wb") as file:
        file.truncate(size)
    with Member(process.kvorum(), tmp_path / "m", flags=[f"--log-outputs=stderr,{log}"]) as member:
        psutil.Process(member.pid).rlimit(resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))
        with Client(member.endpoint) as client:
            client.users.add("ann", "secret")  # which is logged
        ask = partial(doctor, at(member))
        wait_finding(ask, "log-output", "File too large")
        log.write_bytes(b"")
        wait_healthy(ask, 0)
        assert "lost lines of the log" in log.read_text()


@pytest.mark.slow
def test_an_old_audit_log_that_cannot_be_deleted(tmp_path, start_member, doctor):
    audit, old = tmp_path / "audit.log", tmp_path / "audit-2020-01-01T00-00-00.000.log"
    old.mkdir()
    rotation = '--audit-log-rotation-config-json={"maxsize":1,"maxbackups":1}'
    member = start_member(process.kvorum(), flags=[f"--audit-log={audit}", rotation])

    def rotate():
        with audit.open("ab") as file:
            file.write(b"\n" * (1 << 20))
        with Client(member.endpoint) as client:
            client.put("k", "v")

    rotate()
    wait_finding(partial(doctor, at(member)), "log-rotation", old.name)
    old.rmdir()
    rotate()
    wait_healthy(partial(doctor, at(member)), 0)


@pytest.mark.slow
def test_the_times_of_revisions_cannot_be_saved(kvorum, doctor):
    path = member_folder(kvorum.data_dir) / REVISION_TIMES_FILE
    wait_until(path.exists, "the file")
    path.unlink()
    path.mkdir()
    with Client(kvorum.endpoint) as client:
        client.put("k", "v")
    wait_finding(partial(doctor, at(kvorum)), "revision-times", "Is a directory")
    path.rmdir()
    wait_until(path.exists, "the retry, which comes after 30 s", deadline_seconds=120)
    wait_healthy(partial(doctor, at(kvorum)), 0)


@pytest.mark.slow
def test_automatic_defragmentation_fails(start_member, doctor):
    flags = [
        "--auto-defrag",
        "--quota-backend-bytes=8000000",
        "--election-timeout=200",
        "--heartbeat-interval=20",
    ]
    member = start_member(process.kvorum(), flags=flags, failpoints="defragdbFail=enospc")
    with Client(member.endpoint) as client:
        for _ in range(5):
            client.put("k", bytes(1_000_000))
        client.delete("k")
        client.compact(client.maintenance.status().revision, physical=True)
        wait_finding(partial(doctor, at(member)), "defragment", "No space")
        # Pages are used again only after a sync, so the file may grow first.
        while (status := client.maintenance.status()).size_in_use_bytes < 0.6 * status.size_bytes:
            client.put("k", bytes(50_000))
    wait_healthy(partial(doctor, at(member)), 0)


@pytest.mark.slow
def test_the_corruption_check_misses_a_member_and_compaction_is_refused(tmp_path, doctor):
    flags = ["--corrupt-check-time=300ms", "--auto-compaction-retention=1s", *AFTER_COMPACTIONS]
    with forming(tmp_path, [process.kvorum()] * 3, flags) as cluster:
        leader, follower = cluster.wait_leader(), cluster.followers()[0]
        ask = partial(doctor, at(leader))
        follower.stop()
        wait_finding(ask, "corruption-check", f"no hash from {follower.name}")
        cluster.client(leader).put(b"k", b"v")  # which a compaction follows
        wait_finding(ask, "compaction-hash-check", f"no hash from {follower.name}")
        follower.start()
        with Client(leader.endpoint) as client:
            alarm = partial(pb.AlarmRequest, memberID=cluster.id_of(leader), alarm=pb.CORRUPT)
            client.put("k", "v")
            client.call("Maintenance/Alarm", alarm(action=pb.AlarmRequest.ACTIVATE), pb.AlarmResponse)
            wait_finding(ask, "auto-compaction", "corrupt")
            client.call("Maintenance/Alarm", alarm(action=pb.AlarmRequest.DEACTIVATE), pb.AlarmResponse)
        wait_healthy(ask, 1)


@pytest.mark.slow
def test_clocks_that_differ(doctor):
    with Cluster(3) as cluster:
        wrong = cluster.members[0]
        ask = partial(doctor, at(wrong))
        wrong.step_clock(60)
        assert wait_finding(ask, "clock-drift", "by about 60 s")["level"] == "warning"
        wrong.step_clock(-60)
        wait_healthy(ask, 1)


@pytest.mark.slow
def test_a_member_at_its_connection_limit(tmp_path, doctor):
    with forming(tmp_path, [limited("--files=300:300"), process.etcd()]) as cluster:
        cluster.wait_leader()
        full, other = cluster.members
        with ExitStack() as flood:
            for _ in range(250):
                flood.enter_context(watch_as_json(full.client_port))
            full.wait_log("has reached its connection limit")
            for asked, name in ((other, full.name), (full, "")):
                finding = wait_finding(partial(doctor, at(asked)), "connections", "its metrics report")
                assert (finding["level"], finding["member"]) == ("action", name)
            assert not {"reach", "member"} & {one["check"] for one in doctor(at(other))["findings"]}
