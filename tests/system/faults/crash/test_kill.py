"""Kill a member at random moments and at each failpoint, restart it, and check every acknowledged write."""

import os
import random
import signal
import threading
from pathlib import Path

import grpc
import pytest

from kvorum.runtime import failpoint
from tests.support import process
from tests.support.client import Client, op_put
from tests.support.process import Member, MemberError
from tests.system.faults.crash.history import Writer

pytestmark = pytest.mark.long

WRITERS = 4
ATTEMPTS = 6
SEED = int(os.environ.get("KVORUM_TEST_SEED", "20161121"))

# Frequent snapshots, so that nearly every run writes and purges .snap files and their markers.
FLAGS = ("--snapshot-count=40", "--max-snapshots=2", "--max-wals=2")

STEPS = sorted(
    name
    for name in failpoint.NAMES
    if name.startswith(("wal_before", "wal_after", "snap_", "purge_", "ready_", "apply_", "backend_"))
    and name != "backend_after_part"  # only large entries have parts
)


def cycle(member: Member, writers: list[Writer], failpoints: str, kill_after_seconds: float | None) -> bool:
    """Write until the member dies, restart it, and check its data.

    The member dies at its failpoint, or is killed after ``kill_after_seconds``. Returns whether the restarted
    member has yet to reach its failpoint.
    """
    client = Client(member.endpoint, timeout_seconds=10, wait_for_ready=False)
    stop = threading.Event()
    threads = [threading.Thread(target=writer.run, args=(client, stop)) for writer in writers]
    for thread in threads:
        thread.start()
    if kill_after_seconds is not None:
        threads[0].join(kill_after_seconds)
        member.kill()
    else:
        threads[0].join(5)
        stop.set()
        if member.running:
            member.kill()
        else:
            member.wait_exit()
    for thread in threads:
        thread.join()
    client.close()
    return check(member, writers, is_armed=revive(member, failpoints))


def revive(member: Member, failpoints: str) -> bool:
    """Restart a member. If its failpoint kills it before it serves, restart it again without the failpoint.

    Returns whether the failpoint has yet to be reached.
    """
    member.start(failpoints=failpoints, wait=False)
    try:
        member.wait_ready()
    except MemberError:
        assert member.wait_exit() == -signal.SIGKILL, member.log_tail()
        member.start()
        return False
    return bool(failpoints)


def check(member: Member, writers: list[Writer], *, is_armed: bool) -> bool:
    """Check all data of a restarted member. If its failpoint kills it meanwhile, restart it and check again.

    Returns whether the failpoint has yet to be reached.
    """
    for _ in range(ATTEMPTS):
        client = Client(member.endpoint, wait_for_ready=False)
        try:
            for writer in writers:
                writer.check(client)
            break
        except grpc.RpcError:
            if ended(member):  # otherwise the machine was too busy to connect in time: try again
                member.start()
                is_armed = False
        finally:
            client.close()
    else:
        pytest.fail(f"seed {SEED}: not answered in {ATTEMPTS} attempts\n{member.log_tail()}")
    violations = [text for writer in writers for text in writer.violations]
    assert not violations, f"seed {SEED}: {violations}"
    return is_armed


def ended(member: Member) -> bool:
    """Return whether the member was killed by its failpoint."""
    try:
        return member.wait_exit(2) == -signal.SIGKILL
    except MemberError:
        return False


def fresh(tmp_path: Path, name: str) -> Member:
    return Member(process.kvorum(), tmp_path / name, flags=FLAGS, env={"KVORUM_FAILPOINT_SEED": str(SEED)})


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kills", [12, pytest.param(300, marks=pytest.mark.slow)])
def test_kills_at_random_moments(tmp_path: Path, kills: int) -> None:
    choose = random.Random(SEED)
    member = fresh(tmp_path, "random")
    writers = [Writer(f"w{number}", SEED + number) for number in range(WRITERS)]
    try:
        member.start()
        for _ in range(kills):
            cycle(member, writers, "", choose.uniform(0.0, 0.2))
    finally:
        member.close()
    assert sum(writer.puts.sent + writer.txns.sent for writer in writers) > 8 * kills


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "steps", [STEPS[::2], STEPS[1::2], *(pytest.param([step] * 3, marks=pytest.mark.slow) for step in STEPS)]
)
def test_kills_at_durability_steps(tmp_path: Path, steps: list[str]) -> None:
    member = fresh(tmp_path, steps[0])
    writers = [Writer(f"w{number}", SEED + number) for number in range(WRITERS)]
    try:
        member.start()
        is_armed = False
        for number, step in enumerate(steps):
            # The first run ends without a failpoint, each later one at the step set before it. If a step is
            # repeated, the member dies each time later.
            failpoints = f"{step}=kill@{1 + 5 * steps[:number].count(step)}"
            is_armed = cycle(member, writers, failpoints, None if is_armed else 0.1)
        cycle(member, writers, "", None if is_armed else 0.1)
    finally:
        member.close()


@pytest.mark.slow
def test_kills_while_a_deletion_is_committed_in_parts(tmp_path: Path) -> None:
    """``Member.close`` checks that the log gives the same data."""
    keys = [b"%01000d" % number for number in range(20_000)]
    with Member(process.kvorum(), tmp_path / "member") as member:
        with Client(member.endpoint) as client:
            for first in range(0, len(keys), 100):
                client.txn(success=[op_put(key, b"") for key in keys[first : first + 100]])
        member.restart(failpoints="backend_after_part=kill@2")
        with Client(member.endpoint) as client:
            before = client.hash_kv()
            with pytest.raises(grpc.RpcError):
                client.delete(b"0", b"1")
        # The start removes the parts. It is killed before and after this is durable.
        for failpoints in ("backend_before_commit=kill", "backend_after_commit=kill"):
            assert member.wait_exit() == -signal.SIGKILL, member.log_tail()
            member.start(failpoints=failpoints, wait=False)
        assert member.wait_exit() == -signal.SIGKILL, member.log_tail()
        member.start()
        with Client(member.endpoint) as client:
            revision = before.header.revision
            assert client.hash_kv(revision).hash == before.hash
            now = client.range(b"0", b"1", count_only=True)
            assert (now.count, now.header.revision) == (0, revision + 1)
            assert client.range(b"0", b"1", count_only=True, revision=revision).count == len(keys)
