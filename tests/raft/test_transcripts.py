"""Raft as a story: conversations between real members, in the numbered files of ``transcripts/``.

A line that begins with ``>`` is a command: ``start`` begins with a new cluster, and ``ScriptedCluster.run``
has the others. The indented lines below a command say what happened, and the test compares them. All other
lines are for the reader. After a change, write what happens now into the files, and review the difference::

    pytest tests/raft/test_transcripts.py --rewrite
"""

import difflib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import pytest

from kvorum.raft import codec, types
from kvorum.raft.confchange import Configuration
from kvorum.raft.config import RaftConfig
from kvorum.raft.core import ProposalDropped
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ConfChangeSingle, ConfChangeV2, ConfState, Entry, Message
from tests.raft.cluster import Cluster, Judge, Member

TRANSCRIPTS: Final = sorted((Path(__file__).parent / "transcripts").glob("*.txt"))
ROLES: Final = ("follower", "candidate", "leader", "pre-candidate")
CHANGES: Final = {
    "add": types.CONF_CHANGE_ADD_NODE,
    "learner": types.CONF_CHANGE_ADD_LEARNER_NODE,
    "remove": types.CONF_CHANGE_REMOVE_NODE,
}


# --- words --------------------------------------------------------------------------------------------------


def joined(items: Iterable[object]) -> str:
    return " ".join(map(str, items))


def entry_text(entry: Entry) -> str:
    """Return ``value@term``. The first entry of each leader has no value: ``-@term``."""
    value = entry.data.decode() if entry.type == types.ENTRY_NORMAL else change_text(entry)
    return f"{value or '-'}@{entry.term}" if entry.term else value


def change_text(entry: Entry) -> str:
    names = {kind: name for name, kind in CHANGES.items()}
    steps = codec.conf_change_of(entry).as_v2().changes
    return f"[{', '.join(f'{names[step.type]} {step.node_id}' for step in steps) or 'leave joint'}]"


def configuration_text(config: Configuration) -> str:
    voters = f"voters {joined(sorted(config.voters))}"
    if config.is_joint:
        voters = f"joint configuration: voters {joined(sorted(config.voters_outgoing))} and {voters}"
    return f"{voters}, learners {joined(sorted(config.learners))}" if config.learners else voters


def place_text(index: int, term: int) -> str:
    return f"entry {index} (term {term})" if index else "the start"


def message_text(message: Message) -> str:
    """Return what a message says, without its sender and receiver."""
    entries = joined(map(entry_text, message.entries))
    answer = "refused" if message.reject else "granted"
    place = place_text(message.index, message.log_term)
    log = f"its log ends with {place}" if message.index else "its log is empty"
    committed = f"committed up to {message.commit}" if message.commit else "nothing committed"
    match message.type:
        case types.MSG_VOTE:
            text = f"vote request for term {message.term}; {log}"
        case types.MSG_PRE_VOTE:
            text = f"pre-vote request for term {message.term}; {log}"
        case types.MSG_VOTE_RESP:
            text = f"vote {answer}"
        case types.MSG_PRE_VOTE_RESP:
            text = f"pre-vote {answer}"
        case types.MSG_APP:
            text = f"{'append ' if entries else 'no new entries'}{entries} after {place}; {committed}"
        case types.MSG_APP_RESP if message.reject:
            hint = place_text(message.reject_hint, message.log_term)
            text = f"no match at entry {message.index}; hint: {hint}"
        case types.MSG_APP_RESP:
            text = f"logs match up to entry {message.index}"
        case types.MSG_SNAP:
            text = f"snapshot of entries 1 to {message.snapshot.metadata.index}"
        case types.MSG_HEARTBEAT:
            text = "heartbeat"
        case types.MSG_HEARTBEAT_RESP:
            text = "heartbeat answered"
        case types.MSG_PROP:
            text = f"proposal of {entries}"
        case types.MSG_READ_INDEX:
            text = f"read index request for {entries}"
        case types.MSG_READ_INDEX_RESP:
            text = f"read index for {entries} is {message.index}"
        case types.MSG_TIMEOUT_NOW:
            text = "start an election now"
        case _:
            text = types.MESSAGE_NAMES[message.type]
    return text


# --- events -------------------------------------------------------------------------------------------------


@dataclass
class Event:
    """A change in ``members``, or a message from ``members`` to ``receivers``."""

    members: list[str]
    receivers: list[str]
    text: str

    def __str__(self) -> str:
        arrow = f" -> {', '.join(self.receivers)}" if self.receivers else ""
        return f"{', '.join(sorted(self.members))}{arrow}: {self.text}"


class Events:
    """What happened since the last command. Equal events of one round share a line."""

    def __init__(self) -> None:
        self.all: list[Event] = []
        self.round_start = 0

    def add(self, member: int, text: str, *receivers: str) -> None:
        new = Event([str(member)], list(receivers), text)
        for event in self.all[self.round_start :]:
            if event.text != text:
                continue
            if event.receivers == new.receivers and str(member) not in event.members:
                event.members += new.members
                return
            if event.members == new.members and not set(receivers) & set(event.receivers):
                event.receivers += receivers
                return
        self.all.append(new)

    def start_round(self) -> None:
        self.round_start = len(self.all)

    def take(self) -> list[str]:
        events, self.all, self.round_start = self.all, [], 0
        return list(map(str, events))


@dataclass(frozen=True)
class View:
    """The part of a member's state whose changes are events."""

    role: int
    term: int
    offset: int
    entries: Sequence[Entry]
    committed: int
    config: Configuration

    @classmethod
    def of(cls, member: Member) -> View:
        raft = member.raft._raft
        log = raft.log
        entries = log.slice(log.first_index, log.last_index + 1)
        return cls(raft.role, raft.term, log.offset, entries, log.committed, raft.config)

    def changes_since(self, before: View) -> Iterator[str]:
        if (self.role, self.term) != (before.role, before.term):
            yield f"{ROLES[self.role]} in term {self.term}"
        kept = set(self.entries)
        removed = [entry for entry in before.entries if entry.index > self.offset and entry not in kept]
        if removed:
            yield f"{joined(map(entry_text, removed))} removed"
        if self.offset > before.committed:
            yield f"log replaced with the snapshot of entries 1 to {self.offset}"
        committed = [entry for entry in self.entries if before.committed < entry.index <= self.committed]
        if committed:
            yield f"{joined(map(entry_text, committed))} committed"
        if self.config != before.config:
            yield configuration_text(self.config)


class ReportingJudge(Judge):
    """Checks Raft's rules after each step, and adds what the step has changed to the events."""

    def __init__(self, events: Events) -> None:
        super().__init__()
        self.events = events
        self.views: dict[int, View] = {}

    def look(self, member: Member, members: dict[int, Member]) -> None:
        super().look(member, members)
        if member.node is None:
            return
        view = View.of(member)
        for change in view.changes_since(self.views.get(member.id, view)):
            self.events.add(member.id, change)
        self.views[member.id] = view

    def forget(self, member: int) -> None:
        super().forget(member)
        self.views.pop(member, None)


# --- commands -----------------------------------------------------------------------------------------------


class ScriptedCluster(Cluster):
    """A cluster that runs the commands of a transcript.

    All members, also those that join later, start with an empty log and the same first configuration.
    ``options`` are switches of RaftConfig; without them, Raft runs as in thesis §3.
    """

    def __init__(self, voters: Sequence[int], options: Sequence[str]) -> None:
        super().__init__(0, **{"pre_vote": False, "check_quorum": False, **dict.fromkeys(options, True)})
        self.events = Events()
        self.judge = ReportingJudge(self.events)
        self.first_configuration = ConfState(tuple(voters))
        for voter in voters:
            self.join(voter)

    def config(self, member: int) -> RaftConfig:
        """Return the member's parameters. Member 1 starts an election after 10 ticks, member 2 after 11, …"""
        return replace(super().config(member), random=lambda _: member - 1)

    def join(self, member: int) -> Member:
        joined = super().join(member)
        joined.node = RawNode(joined.config, conf_state=self.first_configuration)
        joined.machine.conf_state = self.first_configuration
        joined.machine.note()
        self.judge.look(joined, self.members)
        return joined

    def run(self, command: str) -> list[str]:
        """Run a command and return what happened."""
        match command.split():
            case ["tick", times]:  # advance all clocks
                self.pass_time(int(times))
            case ["campaign", *members]:  # start elections, as if the timeouts had passed
                for member in members:
                    self[int(member)].raft.campaign()
            case ["elect", member]:  # campaign and deliver all, in one line
                self.run(f"campaign {member}")
                self.run("deliver all")
                status = self[int(member)].raft.status()
                return [f"{member}: {ROLES[status.role]} in term {status.term}"]
            case ["write", member, *values]:  # propose and deliver all, without the messages
                self.run(f"propose {member} {joined(values)}")
                return [event for event in self.run("deliver all") if " -> " not in event]
            case ["deliver"]:  # the messages on their way, but not the answers to them
                self.deliver_round()
            case ["deliver", "all"]:  # messages, answers, answers to the answers, …
                while self.wire:
                    self.deliver_round()
            case ["propose", member, *values]:
                self.propose_values(int(member), values)
            case ["read", member, name]:
                self[int(member)].raft.read_index(name.encode())
            case ["change", member, *words]:  # change 1 add 4 remove 2 learner 5
                pairs = zip(words[::2], words[1::2], strict=True)
                steps = tuple(ConfChangeSingle(CHANGES[kind], int(node)) for kind, node in pairs)
                self[int(member)].raft.propose_conf_change(ConfChangeV2(changes=steps))
            case ["transfer", leader, successor]:
                self[int(leader)].raft.transfer_leadership(int(successor))
            case ["snapshot", member]:
                self[int(member)].snapshot()
            case ["join", *members]:  # start members that the cluster does not have yet
                for member in members:
                    self.join(int(member))
            case ["stop", member]:
                self.crash(int(member))
            case ["restart", member]:
                self[int(member)].restart()
            case ["isolate", *members]:  # cut the links between these members and the others
                self.isolate(*map(int, members))
            case ["heal"]:  # repair all links
                self.heal()
            case ["show"]:
                return list(self.table())
            case _:
                raise ValueError(f"unknown command: {command}")
        self.work()
        return self.events.take() or (["nothing happens"] if command.startswith(("deliver", "tick")) else [])

    def work(self) -> None:
        """Let each member write, send and apply all that it can before the next message arrives."""
        for member in self.members.values():
            self.judge.look(member, self.members)
            while member.node is not None and member.has_work():
                self.take(member)
                self.persist(member)
            for name, index in member.reads.items():
                self.events.add(member.id, f"answers {name.decode()} once entry {index} is applied")
            member.reads.clear()

    def deliver_round(self) -> None:
        self.events.start_round()
        messages, self.wire = self.wire, []
        for message in messages:
            self.deliver(message)
        self.work()

    def send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            super().send([message])
            arrives = message in self.wire and self[message.to].node is not None
            receiver = f"{message.to}" if arrives else f"{message.to} (lost)"
            self.events.add(message.from_, message_text(message), receiver)

    def pass_time(self, times: int) -> None:
        for _ in range(times):
            for member in self.members.values():
                if member.node is not None:
                    member.raft.tick()
            self.work()

    def propose_values(self, member: int, values: Sequence[str]) -> None:
        try:
            self[member].raft.propose([value.encode() for value in values])
        except ProposalDropped as error:
            self.events.add(member, f"refuses the proposal: {error}")

    def table(self) -> Iterator[str]:
        """Yield a line for each member, with its log. The entries before ``|`` are committed."""
        for member in self.members.values():
            if member.node is None:
                yield f"{member.id}  stopped"
                continue
            view = View.of(member)
            entries = [entry_text(entry) for entry in view.entries]
            entries.insert(view.committed - view.offset, "|")
            start = f"(snapshot of 1 to {view.offset}) " if view.offset else ""
            yield f"{member.id}  {ROLES[view.role]:<9}  term {view.term}  {start}{joined(entries)}"


# --- the test -----------------------------------------------------------------------------------------------


def performed(transcript: str) -> str:
    """Return the transcript with what happens now below each command."""
    lines: list[str] = []
    cluster = ScriptedCluster((), ())
    for line in transcript.splitlines():
        if line.startswith(" "):
            continue
        lines.append(line)
        if line.startswith("> start "):
            words = line.split()[2:]
            voters = [int(word) for word in words if word.isdigit()]
            cluster = ScriptedCluster(voters, words[len(voters) :])
        elif line.startswith("> "):
            lines += [f"    {event}" for event in cluster.run(line[2:])]
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_transcript(path: Path, request: pytest.FixtureRequest) -> None:
    expected = path.read_text()
    happened = performed(expected)
    if request.config.getoption("--rewrite"):
        path.write_text(happened)
        return
    if happened != expected:
        lines = difflib.unified_diff(
            expected.splitlines(),
            happened.splitlines(),
            f"{path.name}, expected",
            "happened",
            lineterm="",
            n=5,
        )
        pytest.fail("\n".join(lines), pytrace=False)
