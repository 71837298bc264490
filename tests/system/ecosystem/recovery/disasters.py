"""Clusters with authentication, each of which is lost and then recovered as the backup guide describes."""

import json
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kvorum.client import Client
from tests.support import process
from tests.support.cluster import LOOSE, forming
from tests.system.ecosystem.quiet.side import Child
from tests.system.ecosystem.tools import call

PASSWORD = "secret"
KVORUMCTL = Path(sys.executable).with_name("kvorumctl")
_FLAGS = (*LOOSE, "--bcrypt-cost=4", "--election-timeout=3000")
_LEAD = 1000
"""The number of log entries by which the old tokens are ahead of the recovered cluster."""


class Disaster:
    """Three members and the processes that use them. Everything ends with the stack."""

    name: str
    checks: tuple[str, ...]  # only those that a client can pass with the data that survives

    def __init__(self, directory, stack):
        self.directory, self.stack = directory / type(self).__name__, stack
        self.directory.mkdir()
        self.cluster = stack.enter_context(forming(self.directory, [process.kvorum()] * 3, _FLAGS))
        stack.callback(lambda: (self.directory / "log").write_text(self.cluster.tails(10_000)))
        self.first, *self.others = self.cluster.members
        self.addresses = [member.endpoint for member in self.cluster.members]
        self.urls = ",".join(member.url for member in self.cluster.members)
        for command in f"user add root:{PASSWORD}", "user grant-role root root", "auth enable":
            self._ctl(*command.split())
        self.connect()

    def connect(self):
        """Create the client through which the run itself reads and writes."""
        self.client = self.stack.enter_context(Client(self.addresses, user="root", password=PASSWORD))

    def start(self, name, *command):
        child = Child(command, self.directory / re.sub(r"\W+", "-", name))
        self.stack.callback(child.close)
        return child

    def grant(self, ttl):
        return json.loads(self._ctl("lease", "grant", str(ttl), "-w=json"))["ID"]

    def time_to_live(self, lease):
        return json.loads(self._ctl("lease", "timetolive", f"{lease:x}", "-w=json"))["ttl"]

    def before_logins(self):
        with ThreadPoolExecutor(20) as pool:
            list(pool.map(lambda _: self.client.put("filler", ""), range(_LEAD)))

    def strike(self):
        self.cluster.kill_all()

    def _ctl(self, *arguments):
        flags = f"--user=root:{PASSWORD}", "--dial-timeout=30s", "--command-timeout=30s"
        return self.cluster.etcdctl(self.first).run(*flags, *arguments).stdout


class Restore(Disaster):
    name = "a restore"
    checks = ("calls", "renewals")

    def strike(self):
        self._ctl("snapshot", "save", self.directory / "backup.db")
        super().strike()

    def recover(self):
        for member in self.cluster.members:
            shutil.rmtree(member.data_dir)
            call(
                *(KVORUMCTL.with_name("kvorumutl"), "snapshot", "restore", self.directory / "backup.db"),
                f"--data-dir={member.data_dir}",
                f"--name={member.name}",
                f"--initial-cluster={member.initial_cluster}",
                f"--initial-advertise-peer-urls={member.peer_url}",
                "--initial-cluster-token=restored-1",
            )
        self.cluster.restart_all()


class ForcedStart(Disaster):
    name = "a forced start"
    checks = ("calls", "renewals")

    def before_logins(self):
        """Write nothing, because the survivor will have the whole log."""

    def recover(self):
        self.first.flags = (*_FLAGS, "--force-new-cluster")
        self.first.start()
        self.first.flags = _FLAGS
        self.first.restart()
        joined = [self.first]
        for member in self.others:
            shutil.rmtree(member.data_dir)
            self._ctl("member", "add", member.name, f"--peer-urls={member.peer_url}")
            joined.append(member)
            member.initial_cluster = ",".join(f"{one.name}={one.peer_url}" for one in joined)
            member.initial_cluster_state = "existing"
            member.start()


class LaggingForcedStart(ForcedStart):
    """The survivor's log ends before the logins.

    An older copy of its data stands in for the lag, so that clients of only this member can log in too.
    """

    name = "a forced start that loses writes"
    checks = ("calls",)

    def before_logins(self):
        self._ctl("put", "filler", "the member has applied all earlier writes")
        self.first.stop()
        shutil.copytree(self.first.data_dir, self.directory / "lagging")
        self.first.start()
        Disaster.before_logins(self)

    def recover(self):
        shutil.rmtree(self.first.data_dir)
        (self.directory / "lagging").rename(self.first.data_dir)
        super().recover()


DISASTERS = (Restore, ForcedStart, LaggingForcedStart)
