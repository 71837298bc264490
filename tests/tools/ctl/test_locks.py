"""``lock``, ``elect`` and ``lease keep-alive`` while members fail, tokens expire and signals arrive."""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvorum import embed
from kvorum.client import Client, prefix
from kvorum.proto import rpc_pb2 as pb
from tests.client.root import enable_root
from tests.client.scripted import serving
from tests.support import process
from tests.support.process import Member, Program
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.long

type Command = subprocess.Popen[bytes]
type Start = Callable[..., Command]


@pytest.fixture
def start() -> Iterator[Start]:
    """Return a function that starts kvorumctl with endpoints and words. The test's end kills it."""
    with ExitStack() as stack:

        def start_tool(endpoints: Sequence[str], *words: str) -> Command:
            tool = [str(Path(sys.executable).with_name("kvorumctl")), "--endpoints", ",".join(endpoints)]
            pipe = subprocess.PIPE
            command = stack.enter_context(
                subprocess.Popen([*tool, *words], stdin=pipe, stdout=pipe, stderr=pipe)
            )
            stack.callback(command.kill)
            return command

        yield start_tool


def line(command: Command, number: int = 1) -> bytes:
    """Read a number of lines that a command prints, and return the last one."""
    assert command.stdout is not None
    return [command.stdout.readline() for _ in range(number)][-1].strip()


@pytest.mark.parametrize("program", [process.kvorum, process.etcd])
def test_commands_that_wait_survive_a_restart(
    tmp_path: Path, start: Start, program: Callable[[], Program]
) -> None:
    """The member also forgets the tokens of the commands."""
    with Member(program(), tmp_path / "data", flags=["--bcrypt-cost=4"]) as member:
        enable_root(member.endpoint)
        root = ([member.endpoint], "--user=root:secret")
        with Client(member.endpoint, user="root", password="secret") as client:
            with client.lock("lock", ttl=60), client.election("election", ttl=60) as election:
                election.campaign("first")
                locking = start(*root, "lock", "--ttl=60", "lock", "echo", "locked")
                electing = start(*root, "elect", "election", "second")
                observing = start(*root, "elect", "-l", "election")
                assert line(observing, 2) == b"first"
                wait_until(lambda: client.count(prefix("lock/")) + client.count(prefix("election/")) == 4)
                queue = client.range(prefix("election/"), sort_by="create_revision")
                member.restart()
            assert line(locking) == b"locked"
            assert (line(electing), line(electing)) == (queue[1].key, b"second"), "it has kept its place"
            assert line(observing, 2) == b"second"


@pytest.mark.slow
def test_a_command_waits_through_an_outage_that_is_longer_than_its_lease(start: Start) -> None:
    with embed.Member() as member, member.client() as client:
        member_client = client.with_timeout(WAIT_SECONDS)
        with member_client.lock("lock", ttl=60):
            holder = start(member.endpoints, "lock", "--ttl=10", "other")
            waiter = start(
                member.endpoints, "--command-timeout=3s", "lock", "--ttl=4", "lock", "echo", "locked"
            )
            assert line(holder).startswith(b"other/")
            wait_until(lambda: client.count(prefix("lock/")) == 2)
            member.pause()
            assert holder.communicate(timeout=WAIT_SECONDS)[1] == b"Error: session expired\n"
            member.resume()
        assert line(waiter) == b"locked"


@pytest.mark.slow
def test_leases_are_renewed_elsewhere_if_their_member_is_cut_off(start: Start) -> None:
    with embed.Cluster(3) as cluster, cluster.leader().client() as client:
        leader = cluster.leader()
        cut, other = (member for member in cluster.members if member is not leader)
        lease = client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=15), pb.LeaseGrantResponse).ID
        other.kill()  # so that the commands choose the first endpoint
        renewing = start([cut.endpoint, other.endpoint], "lease", "keep-alive", f"{lease:x}")
        holder = start([cut.endpoint, other.endpoint], "lock", "--ttl=15", "lock")
        key = line(holder)
        line(renewing)
        other.start()
        cluster.partition(cut)
        assert b"keepalived" in line(renewing, 5)  # more than the TTL has passed
        assert client.get(key) is not None


def test_a_signal_does_not_take_the_lock_from_a_running_command(start: Start, tmp_path: Path) -> None:
    with embed.Member() as member, member.client() as client:
        os.mkfifo(end := tmp_path / "end")
        script = f"cat; echo runs; cat {end}; exit 7"  # it has no input, as with etcdctl
        holder = start(member.endpoints, "--command-timeout=3s", "lock", "lock", "--", "sh", "-c", script)
        assert line(holder) == b"runs"
        holder.terminate()
        holder.send_signal(signal.SIGHUP)
        with pytest.raises(subprocess.TimeoutExpired):
            holder.wait(0.3)
        assert client.count(prefix("lock/")) == 1
        member.kill()  # the unlock fails, but the command's status counts
        end.write_text("")
        assert holder.communicate(timeout=WAIT_SECONDS)[1] == b"Error: exit status 7\n"
        assert holder.returncode == 7


@pytest.mark.parametrize("loss", ["revoked", "deleted", "outage"])
@pytest.mark.parametrize("script", ["", "trap '' TERM; "], ids=["obeys", "ignores SIGTERM"])
def test_a_command_and_its_children_end_when_the_lock_is_lost(start: Start, loss: str, script: str) -> None:
    with embed.Member() as member, member.client() as client:
        script += "(echo runs; sleep 600; true); true"
        holder = start(member.endpoints, "lock", "--ttl=4", "job", "--", "sh", "-c", script)
        assert line(holder) == b"runs"
        if loss == "outage":
            member.kill()
        for one in [] if loss == "outage" else client.range(prefix("job/")):
            if loss == "deleted":
                client.delete(one.key)
            else:
                client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=one.lease), pb.LeaseRevokeResponse)
        error = holder.communicate(timeout=WAIT_SECONDS)[1]  # ``sleep`` would keep the pipes open
        assert (holder.returncode, b"the lock may be lost, so the command was ended" in error) == (1, True)


def test_a_command_ends_with_a_killed_holder(start: Start) -> None:
    with embed.Member() as member:
        holder = start(member.endpoints, "lock", "job", "--", "sh", "-c", "echo runs; exec sleep 600")
        assert line(holder) == b"runs"
        holder.kill()
        assert holder.communicate(timeout=WAIT_SECONDS)[0] == b""  # ``sleep`` would keep the pipe open


def test_a_lock_inside_a_lock_has_its_own_variables(start: Start) -> None:
    with embed.Member() as member:
        tool = [str(Path(sys.executable).with_name("kvorumctl")), "--endpoints", member.endpoint]
        inner = [*tool, "lock", "inner", "--", "sh", "-c", 'echo "${ETCD_LOCK_KEY%%/*} $ETCD_LOCK_REV"']
        outer = start(member.endpoints, "lock", "outer", "--", *inner)
        assert outer.communicate(timeout=WAIT_SECONDS) == (b"inner 3\n", b"")


def test_a_leader_that_cannot_resign_fails(start: Start) -> None:
    with embed.Member() as member:
        leader = start(member.endpoints, "--command-timeout=3s", "elect", "election", "me")
        assert line(leader, 2) == b"me"
        member.kill()
        leader.terminate()
        assert leader.wait(WAIT_SECONDS) == 1


def test_an_observer_prints_every_value(start: Start) -> None:
    with embed.Member() as member, member.client() as client, client.election("election") as election:
        election.campaign("0")
        observer = start(member.endpoints, "elect", "-l", "election")
        assert line(observer, 2) == b"0"
        observer.send_signal(signal.SIGSTOP)
        for value in "123":
            election.proclaim(value)
        observer.send_signal(signal.SIGCONT)
        for value in "123":
            assert line(observer, 2) == value.encode()


def test_reads_and_renewals_wait_for_the_next_leader(start: Start) -> None:
    with embed.Cluster(3) as cluster, cluster.leader().client() as client:
        lease = client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=60), pb.LeaseGrantResponse).ID
        client.put("key", "value")
        first, *others = cluster.members
        cluster.kill(*others)
        with first.client() as local:
            wait_until(lambda: not local.maintenance.status().leader_id)
        reading = start(first.endpoints, "--command-timeout=60s", "get", "key")
        renewing = start(
            first.endpoints, "--command-timeout=60s", "lease", "keep-alive", "--once", f"{lease:x}"
        )
        cluster.start()
        assert line(reading, 2) == b"value"
        assert b"keepalived" in line(renewing)


@pytest.mark.parametrize(
    ("script", "status", "error"),
    [("", 1, "fork/exec {path}: permission denied"), ("kill -9 $$", 255, "signal: killed")],
)
def test_a_failed_command_has_the_error_of_etcdctl(
    start: Start, tmp_path: Path, script: str, status: int, error: str
) -> None:
    path = tmp_path / "script"
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o700 if script else 0o600)
    with embed.Member() as member:
        locking = start(member.endpoints, "lock", "lock", str(path))
        assert locking.communicate(timeout=WAIT_SECONDS)[1].decode() == f"Error: {error.format(path=path)}\n"
        assert locking.returncode == status


@pytest.mark.parametrize("flags", [(), ("--once",)])
def test_a_stream_of_renewals_that_ends_without_an_answer(start: Start, flags: Sequence[str]) -> None:
    async def run() -> int:
        async with serving(lambda served, stream, _: served.reply(stream)) as (endpoint, _):
            renewing = start([endpoint], "lease", "keep-alive", *flags, "7")
            return await asyncio.to_thread(renewing.wait, WAIT_SECONDS)

    assert asyncio.run(run()) == 2
