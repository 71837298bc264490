"""Checks that the files of one machine work on another. A machine is the command that runs its Python."""

import json
import subprocess
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.support import process
from tests.support.client import Client
from tests.support.cluster import forming
from tests.support.waiting import wait_until

NATIVE = (sys.executable,)
KEYS = {b"key%03d" % n: b"<%d>" % n + bytes(n**3 // 8) for n in range(100)} | {b"k" * 3000: b"long"}
"""The values range from a small part of any page to several pages."""
_START_SECONDS = 300


def command_on(machine, name):
    return *machine, str(Path(sys.executable).parent / name)


def kvorum_on(machine):
    return replace(process.kvorum(), command=command_on(machine, "kvorum"))


def utl_on(machine, *words):
    done = subprocess.run([*command_on(machine, "kvorumutl"), *words], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def _start(member):
    member.start(wait=False).wait_ready(_START_SECONDS)
    return member


def fill(client):
    for key, value in KEYS.items():
        client.put(key, value)


def _hash_of(path, machine=NATIVE):
    return json.loads(utl_on(machine, "hashkv", path, "-w", "json"))["hash"]


def check_files(writer, reader, folder):
    """Write a data directory, a backup and an archive on one machine, and use them on the other."""
    data, backup, archive = folder / "data", folder / "backup.db", f"file://{folder}/archive"
    (folder / "archive").mkdir()
    member = process.Member(kvorum_on(writer), data, flags=[f"--archive-url={archive}"])
    with _start(member), Client(member.endpoint) as client:
        fill(client)
        expected = client.hash_kv().hash
        save = [f"--endpoints={member.endpoint}", "snapshot", "save", backup]
        subprocess.run([*command_on(NATIVE, "kvorumctl"), *save], check=True)
        restore = ["archive", "restore", archive, f"--to-revision={len(KEYS) + 1}"]
        probe = [*command_on(NATIVE, "kvorumutl"), *restore, f"--snapshot-file={folder}/probe"]
        wait_until(lambda: subprocess.run(probe).returncode == 0, "the upload", _START_SECONDS)
        member.kill()
        member.program, member.flags = kvorum_on(reader), ()
        _start(member)
        assert {kv.key: kv.value for kv in client.range(b"k", b"l").kvs} == KEYS

    utl = partial(utl_on, reader)
    assert "all is well" in utl("verify", data)
    assert _hash_of(data, reader) == expected
    for out, words in {
        "restored": ("snapshot", "restore", backup, "--data-dir"),
        "replayed": (*restore, "--data-dir"),
        "copied": ("backup", "--data-dir", data, "--backup-dir"),
    }.items():
        utl(*words, folder / out, "--bump-revision=0")
        assert _hash_of(folder / out / "member/snap/db") == expected, out
    utl("convert", "--to-etcd", "--data-dir", data, "--out", folder / "etcd")
    utl_on(writer, "convert", "--data-dir", folder / "etcd", "--out", folder / "converted")
    utl("defrag", "--data-dir", folder / "converted")
    assert _hash_of(folder / "converted") == expected


def check_cluster(machine, folder):
    """Let a member on another machine receive a snapshot from native ones, lead them, and send one back."""
    flags = ["--snapshot-count=10", "--snapshot-catchup-entries=5", "--heartbeat-interval=500"]
    with forming(folder, [process.kvorum()] * 3, [*flags, "--election-timeout=5000"]) as cluster:
        foreign, native = cluster.followers()
        foreign.program = kvorum_on(machine)
        for behind in (foreign, native):
            behind.stop()
            leader = cluster.wait_leader()
            fill(cluster.client(leader))
            leader.wait_log("compacted Raft logs")
            _start(behind).wait_log("applied snapshot", _START_SECONDS)
            cluster.check_equal()
            cluster.lead(foreign)
