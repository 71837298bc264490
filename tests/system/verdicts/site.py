"""The processes of one state, the writes that they have acknowledged, and the operator's shell."""

import itertools
import json
import shlex
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import NamedTuple

import grpc

from tests.diagnosis.advice import paste, pasted
from tests.support import process
from tests.support.client import Client
from tests.support.cluster import LOOSE, Cluster
from tests.support.waiting import wait_until
from tests.system.repair.support import listing

CALL_SECONDS = 4
PREFIX, PREFIX_END = b"app/", b"app0"
VALUE = b"amount=1000"


class Step(NamedTuple):
    """Work on a host, which the operator does only if the advice matches the regular expression ``words``."""

    words: str
    act: Callable[[], object]
    when: str = "after"
    """Whether it comes "before", "after" or "instead" of the commands of the finding."""


class Site(ExitStack):
    """All processes and threads end with the block."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.home = directory, directory / "home"
        self.home.mkdir()
        self.cluster = Cluster(directory, LOOSE)
        self.callback(lambda: self.cluster.kill_all())
        self.credentials, self.ctl_flags = None, ()
        self.profile = []
        """The commands that the operator's shell has run before any other."""
        self.endpoints = []
        """The endpoints of doctor and of the clients. By default, they are those of all members."""
        self.unused = []
        """Further endpoints in the same list, at which no member is meant to run."""
        self.applications = {}
        """By name, functions that do a client's work once. They raise grpc.RpcError or AssertionError."""
        self.true_warnings = []
        """The level, check and member of each finding that doctor must report although all is well now."""
        self.steps = []
        self.advice = ""
        """The evidence and advice of the finding that the operator is following."""
        self.acknowledged = set()
        self.has_two_histories = False
        self.essential = set()
        """The writes for which a backup is not enough, even if there are two histories."""
        self._numbers = itertools.count()

    @property
    def members(self):
        return self.cluster.members

    @property
    def given(self):
        return self.endpoints or [one.endpoint for one in self.members]

    def configure(self, programs=(process.kvorum,) * 3, flags=()):
        """Return new members that list each other, without starting them."""
        members = [self.cluster.make(program(), flags) for program in programs]
        for member in members:
            member.initial_cluster = listing(members)
            self.callback(self.cluster.forget, member)
        self.members.extend(members)
        return members

    def form(self, programs=(process.kvorum,) * 3, flags=()):
        """Return the members of a new cluster with a few keys. The leader is the first."""
        members = self.configure(programs, flags)
        self.start(*members)
        self.write(*members * 3)
        leader = self.cluster.wait_leader()
        return sorted(members, key=lambda one: one is not leader)

    def start(self, *members):
        for member in members:
            member.start(wait=False)
        for member in members:
            member.wait_ready()

    def stop(self, *members):
        for member in members:
            member.stop()

    def restart(self, *members, flags=()):
        """Restart one member at a time, with more flags."""
        for member in members:
            member.flags += flags
            member.restart()

    def client(self, endpoint, seconds=CALL_SECONDS):
        return Client(endpoint, seconds, wait_for_ready=False, credentials=self.credentials)

    def put(self, client, value=VALUE):
        """Write a new key, and return it. Raises grpc.RpcError."""
        key = PREFIX + b"%d" % next(self._numbers)
        client.put(key, value)
        self.acknowledged.add((key, value))
        return key

    def write(self, *members):
        """Write a key at each member, as soon as it accepts one."""

        def attempt(member):
            with self.client(member.endpoint) as client, suppress(grpc.RpcError):
                return self.put(client)

        for member in members:
            wait_until(lambda member=member: attempt(member), f"a write at {member.name}", 60, 0.2)

    def keep_doing(self, work, pause_seconds=0.05):
        """Repeat a client's work in a thread, whether or not it fails."""
        done = threading.Event()

        def run():
            while not done.wait(pause_seconds):
                with suppress(grpc.RpcError, AssertionError):
                    work()

        thread = threading.Thread(target=run)
        thread.start()
        self.callback(thread.join)
        self.callback(done.set)

    def if_advised(self, *step):
        self.steps.append(Step(*step))

    def ctl(self, member, *words):
        command = shlex.join(["kvorumctl", f"--endpoints={member.url}", *self.ctl_flags, *map(str, words)])
        paste([*self.profile, command])

    def doctor(self):
        endpoints = ",".join([*self.given, *self.unused])
        words = ["kvorumctl", f"--endpoints={endpoints}", *self.ctl_flags, "doctor", "-w", "json"]
        with pasted([*self.profile, f"exec {shlex.join(words)}"]) as shell:
            output = shell.communicate(timeout=120)[0]
        reports = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
        assert reports, output
        assert shell.returncode == reports[-1]["needs_action"], output
        return reports[-1]
