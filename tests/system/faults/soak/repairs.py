"""The episodes with ``--auto-repair``, authentication and TLS: one round of ``accidents``, then checks."""

import shutil
import time
from collections import Counter
from contextlib import contextmanager

from kvorum import errors
from kvorum.proto import rpc_pb2 as pb
from tests.support import process
from tests.support.certificates import Authority
from tests.support.client import Client, refused_with
from tests.support.clients.load import Load
from tests.support.cluster import forming
from tests.system.faults.soak.accidents import Round
from tests.system.faults.soak.episodes import PROGRESS

REPAIR = ("--auto-repair", "--auto-join")
"""An episode empties several members within minutes."""
FLAGS = (*REPAIR, "--snapshot-count=300", "--snapshot-catchup-entries=100", "--bcrypt-cost=4")


def shuffled(events, choose, seconds):
    """Yield events until the time is up. Each comes once before any is repeated."""
    until = time.monotonic() + seconds
    while True:
        for event in choose.sample(events, len(events)):
            yield event
            if time.monotonic() >= until:
                return


def soak_repairs(events, choose, directory, say, *, members=3, flags=(), env=None):
    """Run a round for each event, and return the totals. Raises AssertionError if a check fails."""
    totals, counts, authority = Counter(), Counter(), Authority(directory)
    stranger = authority.credentials(authority.issue("stranger"))
    with _secured(directory, authority, members, flags, env) as cluster:
        try:
            for number, event in enumerate(events, 1):
                began = time.monotonic()
                now = Round(cluster, Load(cluster, choose.randrange(1 << 32), workers=3), choose)
                try:
                    replaced = _play(now, event, stranger)
                except Exception as error:
                    raise AssertionError(f"round {number}: {_told(now)}: {error}") from error
                say(f"round {number}: {_told(now)}; {replaced} replaced, {time.monotonic() - began:.0f} s")
                totals.update(rounds=1, replaced=replaced, writes=now.load.acknowledged())
                counts.update(name for name, _ in now.story)
        finally:
            say("; ".join(f"{name} {count}x" for name, count in sorted(counts.items())))
            say("passed: {rounds} rounds, {replaced} members replaced, {writes} writes".format_map(totals))
            for member in cluster.members:
                (directory / f"{member.name}.log").write_text("\n".join(member.log_lines))
    return totals


@contextmanager
def _secured(directory, authority, members, more_flags, env=None):
    """Form a cluster whose clients are root by their certificate, which outlasts a member's restart."""
    own, flags = authority.issue("member"), [*FLAGS, *more_flags]
    for port in ("", "peer-"):
        flags += [f"--{port}cert-file={own.cert}", f"--{port}key-file={own.key}", f"--{port}client-cert-auth"]
        flags += [f"--{port}trusted-ca-file={authority.path}"]
    root = authority.credentials(authority.issue("root"))
    with forming(directory, [process.kvorum()] * members, flags, env=env, credentials=root) as cluster:
        call, auth = cluster.client(cluster.wait_leader()).call, "etcdserverpb.Auth/"
        call(auth + "UserAdd", pb.AuthUserAddRequest(name="root", password="secret"), pb.AuthUserAddResponse)
        grant = pb.AuthUserGrantRoleRequest(user="root", role="root")
        call(auth + "UserGrantRole", grant, pb.AuthUserGrantRoleResponse)
        call(auth + "AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)
        yield cluster


def _play(now, event, stranger):
    """Run one round with its checks, and return the number of replaced members."""
    cluster, load = now.cluster, now.load
    earlier = list(cluster.client(cluster.wait_leader()).range(b"\0", b"\0").kvs)
    logged = {member: len(member.log_lines) for member in cluster.members}
    with load.running(0.02):
        load.wait_acknowledged(PROGRESS)
        now.play(event)
        now.settle()
        load.wait_acknowledged(PROGRESS)
    now.settle()
    load.check()
    replaced = now.settle()  # a replacement that begins late also counts against this round
    for member in cluster.members:
        found = cluster.client(member).range(b"\0", b"\0")
        kept = [kv for kv in found.kvs if not kv.key.startswith(load.prefix)]
        assert kept == earlier, f"{member.name} has lost writes of earlier rounds"
        with (
            Client(member.endpoint, credentials=stranger) as client,
            refused_with(errors.ERR_PERMISSION_DENIED()),
        ):
            client.get(load.prefix)
        for line in member.log_lines[logged[member] :]:
            assert "internal error" not in line, f"{member.name}: {line}"
            assert "Traceback" not in line, f"{member.name}: {line}"
        shutil.rmtree(member.data_dir / "set-aside", ignore_errors=True)  # resets the limit of repairs a day
    cluster.client(member).compact(found.header.revision)
    return replaced


def _told(now):
    return ", ".join(f"{event} ({name})" for event, name in now.story)
