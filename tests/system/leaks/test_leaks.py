"""No kind of request leaves blocks allocated in the leader or in a follower."""

import json
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from kvorum.storage.mvcc import keyvalue, revision
from kvorum.storage.snapshot.bbolt_writer import BboltWriter
from tests.support.cluster import Cluster
from tests.support.ports import free_port
from tests.support.process import Program, clean_environment
from tests.system.leaks import counted, kinds
from tests.system.leaks.callers import SECONDS, Caller, Calls

pytestmark = pytest.mark.long

COUNTED = Program("counted", (sys.executable, "-P", counted.__file__))
FLAGS = (
    *kinds.FLAGS,
    *kinds.NO_ELECTIONS,
    "--unsafe-no-fsync",
)
NOISE_BLOCKS = 16
"""The change that is allowed for the first repetitions: half a block for each, unless the kind is costly."""
DOUBLINGS = 5


class Counted:
    """Two members whose revision is above 2**62, with their callers and the probes of ``counted.py``."""

    def __init__(self, directory, stack):
        cluster = stack.enter_context(closing(Cluster(directory, FLAGS)))
        cluster.members.extend(cluster.make(COUNTED) for _ in range(2))
        backup = _backup(directory / "backup.db")
        for member in cluster.members:
            member.initial_cluster = ",".join(f"{one.name}={one.peer_url}" for one in cluster.members)
            member.env["KVORUM_TEST_PROBE"] = str(free_port())
            member.flags += (f"--audit-log={directory / member.name}.audit",)
            _restore(backup, member)
        cluster.restart_all()
        self.callers = [stack.enter_context(closing(Caller(member))) for member in cluster.members]
        for caller in self.callers:
            caller.others = [other for other in self.callers if other is not caller]
        self._probes = []
        for member in cluster.members:
            address = "127.0.0.1", int(member.env["KVORUM_TEST_PROBE"])
            connection = stack.enter_context(socket.create_connection(address, SECONDS))
            self._probes.append(stack.enter_context(connection.makefile("rw")))
        kinds.prepare(Calls(self.callers[0], "gRPC"))

    def ask(self, question):
        for probe in self._probes:
            probe.write(question + "\n")
            probe.flush()
        return [json.loads(probe.readline()) for probe in self._probes]

    def repeat(self, kind, times):
        """Send a kind to each member, discard the history, and return the members' allocated blocks."""
        for caller in self.callers * times:
            kind(caller)
        calls = [Calls(caller, "gRPC") for caller in self.callers]
        newest = calls[0]("Put", **kinds.KEY, lease=kinds.LEASE).header.revision
        calls[0]("Compact", revision=newest, physical=True)
        for call in calls:
            call("Range", **kinds.KEY)  # waits until the member has applied everything
        return self.ask("blocks")

    def growth(self, kind, first):
        """Return the blocks that each repetition leaves in each member, or None if the number is steady.

        Caches fill and background jobs allocate, but only up to a bound. So a change of either sign is
        measured again with twice the repetitions, and only a leak keeps up with them.
        """
        after = self.repeat(kind, 0)
        for times in (first << doubling for doubling in range(DOUBLINGS + 1)):
            before, after = after, self.repeat(kind, times)
            growth = [(new - old) / times for old, new in zip(before, after, strict=True)]
            if max(map(abs, growth)) < (allowed := NOISE_BLOCKS / first):
                return None
        return growth if max(growth) >= allowed else None


def _backup(path):
    """Write a backup at the largest revision that a member accepts."""
    newest = revision.MAX_MAIN
    record = revision.etcd_key(revision.revision(newest, 0)), keyvalue.encode(b"k", newest, newest, 1, b"", 0)
    compacted = revision.etcd_key(revision.revision(newest - 1, 0))
    with path.open("wb") as file:
        writer = BboltWriter(file)
        writer.bucket(b"key", [record])
        writer.bucket(b"meta", [(b"finishedCompactRev", compacted), (b"scheduledCompactRev", compacted)])
        writer.finish()
    return path


def _restore(backup, member):
    command = [Path(sys.executable).with_name("kvorumutl"), "snapshot", "restore", backup]
    command += ["--skip-hash-check", "--bump-revision=0"]
    command += [f"--name={member.name}", f"--data-dir={member.data_dir}"]
    command += [f"--initial-cluster={member.initial_cluster}"]
    command += [f"--initial-advertise-peer-urls={member.peer_url}"]
    subprocess.run(command, env=clean_environment(), check=True)


def _unreached(registered, called):
    """Return the methods and routes that no request has reached."""
    routes = set(map(tuple, registered))
    reached = set()
    for method, path in called:
        matching = [one for _, one in routes if one == path or (one.endswith("/") and path.startswith(one))]
        longest = max(matching, key=len, default="")
        reached.add((method if (method, longest) in routes else "*", longest))
    return sorted(routes - reached)


@pytest.mark.timeout(1200)
def test_no_kind_of_request_leaves_memory_allocated(tmp_path):
    with ExitStack() as stack:
        members = Counted(tmp_path, stack)
        for kind in kinds.KINDS.values():
            members.repeat(kind, 1)  # imports modules, and creates counters
        assert not _unreached(members.ask("registered")[0], members.callers[0].called), "add them to kinds.py"
        assert Calls(members.callers[0], "gRPC")("Status").header.revision > 1 << 62
        for name, kind in kinds.KINDS.items():
            growth = members.growth(kind, 2 if name.startswith(kinds.COSTLY) else 32)
            assert not growth, f"each repetition of {name!r} leaves blocks in the members: {growth}"
