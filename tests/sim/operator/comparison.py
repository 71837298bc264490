"""Compares a task that ran with self-repair with the same task without it (``--paired``).

Both runs have the same operator, who takes the same steps at about the same times and follows no advice.
Once a second, a client reads all keys from every host. The run without self-repair is called the control.

Both runs begin with the same leader. Twelve seconds after the task, the operator brings back any stopped or
isolated hosts and missing volumes, and then waits as long again. The pair fails if one of these things
happens only with self-repair:

- ``lost-write``: a response lacks an acknowledged write, or such a write is on no member's disk at the end.
  Writes whose last copy the operator has destroyed do not count. Neither do those that a majority has lost
  in a rollback which members of etcd hide from it, because the next election decides that in both runs.
  But if a member with self-repair was not rolled back, they must stay on a disk. Until the last host is
  restored, a response may also lack the writes that a restore takes back.
- ``foreign-data``: a response has a key of another cluster.
- ``serves-removed``: a host responds for more than 3 seconds in all, during which it exits as removed in the
  other run. A host that has joined with an empty directory does not count, nor does one that has all writes
  after a forced start was refused.
- ``serves-less``: a host does not respond for more than 8 seconds in a row, during which it responds in the
  other run. Shorter gaps pass, because elections take random times and a starting member asks its peers
  first.

The first two compare whole runs, so a pair in which both runs lose writes passes. A single run has no such
allowance. ``make sim`` runs each task about five times, and CI runs six of the tasks once.

In a third of the pairs, one or two members stand in for etcd: they run Kvorum without self-repair and without
its status route. Only tests with real processes cover etcd itself, the reports and probes of a member whose
directory was replaced, and a database that cannot grow. A simulated full disk affects the log and the small
files.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, NamedTuple, final

from kvorum.sim.trace import ViolationError

TOLERATED_SECONDS: Final = 8
"""For so long, a host may serve in the control alone. Elections take random times, and a member with
self-repair waits up to five election timeouts for its peers before it starts."""
REMOVAL_SECONDS: Final = 3
"""For so long, a host may still serve after it has exited as removed in the control. Members dial each other
at different moments in the two runs."""


class Service(Enum):
    """The result of a linearizable read of all keys."""

    NONE = "does not serve"
    CORRECT = "serves"
    INCOMPLETE = "lacks an acknowledged write"
    FOREIGN = "serves the data of another cluster"


@final
@dataclass(frozen=True)
class Sample:
    """What a host serves at one moment, and what the operator has done to the hosts."""

    service: Service
    was_forced_beside_leader: bool = False
    is_unannounced_copy: bool = False
    lacks_trusted_majority: bool = False
    """Whether the hosts that it reaches, and that still have their original files, are no majority."""
    misses_a_status: bool = False
    """Whether a member is stopped, out of reach, without a log, or without the status route."""
    waits_for_directory: bool = False
    """Whether it has stopped below a mount, or its quorum needs a member that has."""
    waits_beside_other_history: bool = False
    """Whether it waits for that reason, after the operator has made a second history possible."""
    is_outdated_among_etcd: bool = False
    exits_as_removed: bool = False
    has_joined_empty: bool = False
    """Whether it has a new ID after the loss of its files, and so serves another member's history."""
    is_beside_refused_force: bool = False
    """Whether a member was forced beside a leader, and none runs as a cluster of its own."""


@final
@dataclass
class ServiceRecord:
    """What the clients have seen in one run."""

    seconds: list[dict[str, Sample]] = field(default_factory=list)
    destroyed: int = 0
    """How many acknowledged writes are on no member's disk at the end, although the operator left a copy."""
    loses_by_chance: bool = False
    """Whether, in both runs alike, writes survive only if the right member wins an election."""
    has_witness: bool = False
    """Whether a member with self-repair had the writes that a rollback took from the others."""
    next_choice: float = 0.0
    """The operator's next random number, which shows whether both runs have made the same choices."""

    def find(self, service: Service) -> list[tuple[int, str, Sample]]:
        """Return the samples of one kind, each after its second and its host."""
        return [
            (second, name, sample)
            for second, samples in enumerate(self.seconds)
            for name, sample in samples.items()
            if sample.service is service
        ]


class Exemption(NamedTuple):
    """A situation in which self-repair deliberately does not serve. ``applies`` gets both runs' samples."""

    applies: Callable[[Sample, Sample], bool]
    situation: str
    reason: str


EXEMPTIONS: Final = {
    "wrong-answers": Exemption(
        lambda _sample, control: control.service is not Service.CORRECT,
        "With etcd, the member lacks acknowledged writes or serves another cluster's data.",
        "An error is better than a wrong answer.",
    ),
    "force-refused": Exemption(
        lambda sample, _control: sample.was_forced_beside_leader,
        "The member is started with `--force-new-cluster` while it can reach a leader of its cluster.",
        "The start would split a cluster that works, so the member exits and says how to proceed.",
    ),
    "unannounced-copy": Exemption(
        lambda sample, _control: sample.is_unannounced_copy,
        "A copy of a member starts at another address, without `member update`.",
        "The original may still exist, and two processes with one ID could vote twice in a term.",
    ),
    "unconfirmed-files": Exemption(
        lambda sample, _control: sample.lacks_trusted_majority and sample.misses_a_status,
        "A quorum needs a member with copied, older or missing files, while another member is unreachable,"
        " has no log or runs etcd.",
        "That member's volume may be the only one with the last acknowledged writes.",
    ),
    "other-history": Exemption(
        lambda sample, _control: sample.waits_beside_other_history,
        "After a rollback, a restore or a forced start, the member has entries that the quorum lacks.",
        "Raft would overwrite these entries or mix both histories. Only an operator knows which one to keep.",
    ),
    "outdated-among-etcd": Exemption(
        lambda sample, _control: sample.is_outdated_among_etcd,
        "The member has returned to older files, and all other members run etcd.",
        "It may have forgotten a vote, so it needs a new ID, which etcd gives only after `member add`.",
    ),
    "replaced-directory": Exemption(
        lambda sample, _control: sample.waits_for_directory,
        "A volume was mounted over a running member, which then needs a new file and stops. That may cost"
        " the others their quorum.",
        "A restart would exchange the member's newer files for the older ones on the volume.",
    ),
}
"""All deliberate exceptions. ``docs/concepts/integrity.md`` lists them. None excuses wrong data."""


def compare(repaired: ServiceRecord, control: ServiceRecord) -> tuple[str, ...]:
    """Return the exemptions that a pair of runs needs. Raises ViolationError if self-repair did worse."""
    if repaired.next_choice != control.next_choice:
        raise ViolationError("program", "the operator has made different choices in the two runs")
    used: set[str] = set()
    for checker, service in (("foreign-data", Service.FOREIGN), ("lost-write", Service.INCOMPLETE)):
        if service is Service.INCOMPLETE and repaired.loses_by_chance:
            continue
        if (wrong := repaired.find(service)) and not control.find(service):
            second, name, _ = wrong[0]
            what = f"{name} {service.value} in second {second} of the task, but only with self-repair"
            raise ViolationError(checker, what)
    must_keep_copy = repaired.has_witness or not repaired.loses_by_chance
    if repaired.destroyed and not control.destroyed and must_keep_copy:
        raise ViolationError("lost-write", f"{repaired.destroyed} writes survive only without self-repair")
    for name in sorted({name for samples in repaired.seconds for name in samples}):
        _check_removal(name, repaired, control)
        used |= _compare_service(name, repaired, control)
    return tuple(sorted(used))


def _exemption(sample: Sample, control: Sample) -> str:
    """Return the name of the first exemption that applies, or an empty text."""
    return next((name for name, row in EXEMPTIONS.items() if row.applies(sample, control)), "")


def _check_removal(name: str, repaired: ServiceRecord, control: ServiceRecord) -> None:
    """Check that a host does not serve while it exits as removed in the control."""
    seconds: list[int] = []
    for second, pair in enumerate(zip(repaired.seconds, control.seconds, strict=False)):
        sample, other = (samples.get(name) for samples in pair)
        if not (sample and other) or sample.service is Service.NONE or sample.has_joined_empty:
            continue
        is_only_history = sample.is_beside_refused_force and sample.service is Service.CORRECT
        if other.exits_as_removed and other.service is Service.NONE and not is_only_history:
            seconds.append(second)
    if len(seconds) > REMOVAL_SECONDS:
        what = f"{name} exits as removed only without self-repair, from second {seconds[0]} of the task"
        raise ViolationError("serves-removed", what)


def _compare_service(name: str, repaired: ServiceRecord, control: ServiceRecord) -> set[str]:
    """Check one host, and return the exemptions that its outages need."""
    used: set[str] = set()
    outage: list[str] = []  # for each second, the exemption that applies, or an empty text
    for second, pair in enumerate(zip(repaired.seconds, control.seconds, strict=False)):
        sample, other = (samples.get(name) for samples in pair)
        if not (sample and other) or sample.service is not Service.NONE or other.service is Service.NONE:
            outage = []
            continue
        outage.append(_exemption(sample, other))
        if outage.count("") > TOLERATED_SECONDS:
            what = (
                f"{name} serves only without self-repair from second {second + 1 - len(outage)} of the task"
            )
            raise ViolationError("serves-less", what)
        if len(outage) > TOLERATED_SECONDS:
            used.update(filter(None, outage))
    return used
