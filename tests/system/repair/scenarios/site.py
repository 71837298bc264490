"""The members of one run of a scenario, the operator's steps, and a record of what clients have seen."""

import itertools
import sys
import time
from contextlib import suppress
from dataclasses import dataclass

import grpc

from tests.support.client import Client
from tests.support.waiting import WaitError, wait_until
from tests.system.repair.support import force, listing, wait_voters

PATIENCE_SECONDS = 60
UNATTENDED_SECONDS = 5
"""More than fifteen election timeouts, in which self-repair makes its decisions."""


@dataclass(frozen=True)
class Seen:
    """The result of a linearizable read of all keys from one member."""

    serves: bool
    lost: frozenset = frozenset()
    """Acknowledged writes that the member lacks."""
    foreign: frozenset = frozenset()
    """Keys that were written to another cluster."""
    is_removed: bool = False
    """Whether the process has exited because it was removed."""


class Site:
    """All members belong to one cluster until ``separate`` says otherwise."""

    def __init__(self, cluster, program, refusals):
        """``refusals`` has, for each step in which members are known not to serve, the text that they log."""
        self.cluster, self._program, self._refusals = cluster, program, refusals
        self.seen = {}
        """The reads, by step and member name."""
        self._production = set()
        self._separate = {}
        self._numbers = itertools.count(1)

    # --- what the operator does ---------------------------------------------------------------------------

    def configure(self, count, *flags):
        """Return new members whose ``--initial-cluster`` lists each other. They are not started."""
        members = [self.cluster.make(self._program, flags) for _ in range(count)]
        self.cluster.members += members
        self.list_each_other(*members)
        return members

    def list_each_other(self, *members):
        for member in members:
            member.initial_cluster = listing(members)

    def form(self, count=3):
        """Return the members of a new cluster that has one key."""
        return self.bootstrap(self.configure(count))

    def bootstrap(self, members):
        self.start(*members)
        wait_voters(self.cluster, members[0], len(members))
        self.write(members[0])
        self.cluster.wait_logged()
        return members

    def start(self, *members):
        for member in members:
            member.start(wait=False)

    def kill(self, *members):
        for member in members:
            member.send_kill()
        for member in members:
            member.wait_exit()

    def force(self, member):
        force(member)

    def add(self, member, current):
        """Run ``member add`` for an empty member, and start it with the settings that the command prints."""
        self.admin(current[0]).member_add(member.peer_url)
        member.initial_cluster, member.initial_cluster_state = listing([*current, member]), "existing"
        self.start(member)

    def admin(self, member):
        """Return a client for a change of the membership, as soon as the member has a leader."""
        wait_until(lambda: self._read(member), f"{member.name} serves", PATIENCE_SECONDS)
        return self.cluster.client(member)

    def leave_unattended(self):
        """Give self-repair time to do harm. No event announces that it has decided to do nothing."""
        time.sleep(UNATTENDED_SECONDS)

    def leave_to_stop(self, *members):
        """Let members learn of their removal, which takes a moment in etcd, too. ``observe`` judges them."""
        with suppress(WaitError):
            wait_until(lambda: not any(one.running for one in members), "their exit", PATIENCE_SECONDS, 0.1)

    # --- what clients expect and see ----------------------------------------------------------------------

    def acknowledged(self, member):
        """Return the keys of the cluster to which the operator has assigned a member."""
        return self._separate.get(member, self._production)

    def separate(self, *members, keys=()):
        """Note that the operator means these members to be another cluster, which begins with these keys."""
        shared = set(keys)
        self._separate |= dict.fromkeys(members, shared)

    def write(self, member):
        """Write a new key, and repeat the request until it is acknowledged."""
        key = f"write {next(self._numbers)} at {member.name}"

        def attempt():
            with Client(member.endpoint, 2) as client, suppress(grpc.RpcError):
                return client.put(key.encode(), b"value")

        wait_until(attempt, key, PATIENCE_SECONDS, 0.1)
        self.acknowledged(member).add(key)

    def observe(self, step, *members):
        """Wait until each member serves, exits or logs its refusal. Returns whether all of them serve."""
        for member in members:
            self.seen[step, member.name] = self._outcome(member, self._refusals.get(step))
        return all(self.seen[step, member.name].serves for member in members)

    def _outcome(self, member, refusal):
        def look():
            has_refused = refusal and any(refusal in str(record) for record in member.log_records())
            return self._read(member) or (Seen(serves=False) if has_refused or not member.running else None)

        seen = Seen(serves=False)
        with suppress(WaitError):
            seen = wait_until(look, "an outcome", PATIENCE_SECONDS, 0.1)
        if not seen.serves:  # pytest shows this if the test fails
            sys.stderr.write(f"{member.name} does not serve:\n{member.log_tail(5)}\n")
            if refusal:
                member.wait_log(refusal)
            if not member.running:
                member.wait_exit()  # for the end of its log
                return Seen(serves=False, is_removed="permanently removed" in str(member.log_records()))
        return seen

    def _read(self, member):
        try:
            with self.cluster.fresh_client(member, 2) as client:
                keys = frozenset(kv.key.decode() for kv in client.range(b"\0", b"\0").kvs)
        except grpc.RpcError:
            return None
        expected = frozenset(self.acknowledged(member))
        return Seen(serves=True, lost=expected - keys, foreign=keys - expected)
