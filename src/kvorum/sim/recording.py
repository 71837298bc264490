"""Records a run for the console: ``python -m kvorum.sim --seed N --record``.

Each line of the output is a JSON list of events (``console/pages/raft_events.py``). The recorder draws no
random number and sets no timer, so the run is the same as without it.
"""

import json
import os
import re
import shutil
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, final

from kvorum.console.calls import Answer
from kvorum.console.limits import SIMULATOR_SECONDS
from kvorum.console.pages.raft_events import id_text, message_fields, state_fields
from kvorum.features.console.raft_views import election_key, log_key, message_view, state_view
from kvorum.raft.log import RaftLog
from kvorum.raft.types import Message
from kvorum.sim.cluster import SimulatedCluster
from kvorum.sim.member import SimulatedMember
from kvorum.sim.profile import Profile
from kvorum.sim.run import Run, Verdict

EVENTS_PER_LINE: Final = 200
VIOLATION_CHARACTERS: Final = 1000
"""Some violations list a whole history."""


def record(run_type: type[Run], seed: int, profile: Profile) -> None:
    """Write a run to stdout. The process ends early at a signal, after a time, or if the reader is gone."""

    def end(number: int, _frame: object) -> None:
        shutil.rmtree(run.directory, ignore_errors=True)
        os._exit(128 + number)  # the simulated loop would catch an exception

    def write(events: list[Answer]) -> None:
        sys.stdout.write(json.dumps(events, separators=(",", ":")) + "\n")
        sys.stdout.flush()

    signals = signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGPIPE, signal.SIGALRM
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    run = run_type(seed, profile, None)
    for number in signals:
        signal.signal(number, end)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, signals)
    signal.alarm(SIMULATOR_SECONDS)
    recorder = RunRecorder(run.cluster, write)
    recorder.finish(run.verdict())


@final
class RunRecorder:
    """Observes a cluster that has not started yet, and passes its events to ``write``."""

    def __init__(self, cluster: SimulatedCluster, write: Callable[[list[Answer]], None]) -> None:
        self._cluster: Final = cluster
        self._write: Final = write
        self._events: list[Answer] = []
        self._listed = 0
        self._cuts: set[tuple[int, int]] = set()
        self._conditions: Final[dict[int, str]] = {}
        self._keys: Final[dict[int, object]] = {}
        cluster.observer = self._observe
        cluster.trace.on_fault = lambda text: self._add(fault=text)
        cluster.loop.before_time_passes = self._record_machines

    def finish(self, verdict: Verdict) -> None:
        """Write the last events. The violation gets the names of members in place of their IDs."""
        names = {id_text(member.id): member.name for member in self._cluster.members}
        what = re.sub(r"\w+", lambda word: names.get(word[0], word[0]), verdict.what[:VIOLATION_CHARACTERS])
        self._add(verdict={"digest": verdict.digest, "checker": verdict.checker, "what": what})
        self._write(self._events)

    def _add(self, **fields: object) -> None:
        if len(self._events) >= EVENTS_PER_LINE:
            self._write(self._events)
            self._events = []
        self._events.append({"at": self._now(), **fields})

    def _now(self) -> float:
        return round(self._cluster.loop.now, 6)

    def _observe(self, member: SimulatedMember, message: Message | None) -> None:
        if self._cluster.is_over:
            return
        with _untraced():
            self._record_raft(member)
            self._record_condition(member)
            if message is not None:
                last, sender = self._events[-1], id_text(member.id)
                if "sent" not in last or (last["at"], last["member"]) != (self._now(), sender):
                    self._add(member=sender, sent=[])
                self._events[-1]["sent"].append(message_fields(message_view(message)))

    def _record_raft(self, member: SimulatedMember) -> None:
        members = self._cluster.members
        if self._listed != len(members):
            self._listed = len(members)
            self._add(members=[{"id": id_text(one.id), "name": one.name} for one in members])
        if member.running is not None:
            raft = member.running.parts.raft.core
            stored = self._stored(member, raft.log)
            key = election_key(raft), log_key(raft.log, stored)
            if key != self._keys.get(member.id):
                self._keys[member.id] = key
                self._add(member=id_text(member.id), state=state_fields(state_view(raft, stored)))

    def _stored(self, member: SimulatedMember, log: RaftLog) -> int:
        """Return how far a log is really synced. With a bug, Raft's own index may be wrong."""
        synced, index = self._cluster.raft_checker.held.get(member.id), log.saving
        while synced is not None and index > log.offset and not synced.has(index, log.term(index)):
            index -= 1
        return index

    def _record_condition(self, member: SimulatedMember) -> None:
        if member.running is None:
            condition = "down"
        elif member.running.process.paused:
            condition = "paused"
        else:
            condition = "stalled" if member.machine.stalled_until > self._cluster.loop.now else "up"
        if member.starts and condition != self._conditions.get(member.id):
            self._conditions[member.id] = condition
            self._add(member=id_text(member.id), condition=condition)

    def _record_machines(self) -> None:
        cluster = self._cluster
        for member in cluster.members:
            self._record_condition(member)
        if cluster.network.cuts != self._cuts:
            self._cuts = set(cluster.network.cuts)
            self._add(cuts=[list(map(id_text, link)) for link in sorted(self._cuts)])


@contextmanager
def _untraced() -> Iterator[None]:
    """Hide calls from a trace function. A test may count calls to choose one that fails."""
    counting = sys.gettrace()
    sys.settrace(None)
    try:
        yield
    finally:
        sys.settrace(counting)
