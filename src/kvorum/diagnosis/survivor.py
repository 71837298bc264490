"""Names the member from which a cluster should continue if it has lost its majority for good.

``base/survivors.py`` has the rule and the words, which the members use too. The advice never has a command to
paste, because it has a condition that only the operator can check.
"""

from collections.abc import Sequence
from typing import Final

from kvorum.base.survivors import FIRST_START, RETURN_TO_NEWER_FILES, Survivor, last_resort, ranked
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import Trouble, name_of, names_of, printable
from kvorum.diagnosis.repair_status import BLANK, RETIRED, has_flags
from kvorum.proto.checkup_pb2 import RepairStatus

_CONDITION: Final = (
    "Act only if a majority of the voters has lost its data permanently. If they are merely down or cut "
    "off, that would split the cluster."
)
_MOVE_AWAY: Final = (
    "Move the data directories of all other members away before they start again. Keep them, because the"
    " cluster loses the writes that only they have."
)
_FIRST_TERM: Final = 1
"""The term of a founding or a restore. It has no leader."""


def better_way(facts: Facts) -> str:
    """Return what to do if a forced start or a restore would be needless, or lose writes that still exist."""
    seen = _statuses(facts)
    if _has_several_clusters(seen):
        return ""
    reported = [member.problems for member in facts.members] + [status.problems for status in seen]
    if any(problem.kind == "directory" for problems in reported for problem in problems):
        return "A member's directory was replaced, so follow that finding before you restart any member."
    voters = [one for one in facts.members if not one.member.is_learner]
    led = [name_of(one) for one in voters if one.status and one.status.leader_id]
    led += [one.name for one in seen if one.leader_id and _votes(one)]
    if name := next(iter([*led, *facts.with_leader]), ""):
        return f"{name} still has a leader, so check the network, and run doctor again."
    return _better_files(facts, seen) if seen else ""


def _better_files(facts: Facts, seen: Sequence[RepairStatus]) -> str:
    newest = max(seen, key=lambda one: (one.last_term, one.last_index))
    listed, present = {one.id for one in newest.members}, {one.member_id for one in seen}
    absent = {one.name for one in newest.members if not one.is_learner and one.id not in present}
    if outdated := [one for one in seen if one.name in absent and one.member_id not in {0, *listed}]:
        names = _names(outdated)
        return f"{names} had newer files, under a later ID. {RETURN_TO_NEWER_FILES.format(names)}"
    undescribed = [one for one in facts.members if one.repair is None]  # such as etcd
    if ahead := [one for one in undescribed if one.status and one.status.raft_index > newest.last_index]:
        return f"Keep the data of {names_of(ahead)}, which is newer, and base any recovery on it."
    has_served = any(one.is_damaged or any(entry.client_urls for entry in one.members) for one in seen)
    if newest.last_term == _FIRST_TERM and not has_served:
        return f"The members that respond have never had a leader. {FIRST_START}"
    return ""


def _statuses(facts: Facts) -> list[RepairStatus]:
    serving = [one.repair for one in facts.members if one.status and one.repair is not None]
    return serving + [one.status for one in facts.sightings]


def _has_several_clusters(seen: Sequence[RepairStatus]) -> bool:
    return len({one.cluster_id for one in seen} - {0}) > 1


def best_survivor(facts: Facts) -> Trouble | None:
    """Return the finding for a cluster without a proven quorum or a ``better_way``, unless it may recover."""
    seen = _statuses(facts)
    if _has_several_clusters(seen):
        return None
    advising = [one for one in seen if one.advice]
    if advising and not any(one.survivor for one in advising):  # they know better, as of two histories
        return _without_logs(seen)
    logs = {
        Survivor(printable(one.name), one.last_term, one.last_index, one.is_damaged, _votes(one)): one
        for one in seen
        if one.last_index
    }
    order = ranked(logs)
    passed_over = {one.name for one in order[1:]}
    # Members may reach each other where doctor does not, so their choice stands unless doctor sees more data.
    told = next(
        (one for one in advising if one.survivor and printable(one.survivor) not in passed_over), None
    )
    if told is not None and all(one.name != told.survivor for one in seen):
        name, evidence = printable(told.survivor), f"{printable(told.name)} has compared the members' logs."
        return Trouble(
            "action", "survivor", name, f"{name} is the best survivor", evidence, _advice_of(told), []
        )
    if not order:
        return _without_logs(seen)
    best = logs[order[0]]
    voters = {one.id for one in best.members if not one.is_learner}
    able = {one.member.id for one in facts.members if one.status}
    able |= {one.member_id for one in seen if one.state not in (BLANK, RETIRED)}
    if len(able & voters) > len(voters) // 2:
        return None
    name = printable(best.name)
    evidence = " ".join(f"{printable(one.name)} {_data_of(one)}." for one in seen)
    ids, names = {one.member_id for one in seen}, {one.name for one in seen}
    unseen = [
        one.name or f"{one.id:x}" for one in best.members if one.id not in ids and one.name not in names
    ]
    summary = f"{name} is the best survivor"
    if unseen:
        summary += " of the members that respond"
        evidence += (
            f" Not compared: {', '.join(sorted(unseen))}. A member that still has its data may have newer"
            " writes, so start it if you can, and add it to --endpoints."
        )
    steps = _advice_of(told) if told else f"First bring back all members that you can. {last_resort(order)}"
    return Trouble("action", "survivor", name, summary, evidence, _procedure(steps, best, seen), [])


def _advice_of(status: RepairStatus) -> str:
    """Return a member's advice. Older releases expect the other members to follow the survivor."""
    advice = printable(status.advice)
    is_incomplete = "--force-new-cluster" in advice and "directories" not in advice
    return f"{advice} {_MOVE_AWAY}" if is_incomplete else advice


def _procedure(steps: str, best: RepairStatus, seen: Sequence[RepairStatus]) -> str:
    name = printable(best.name)
    if not (best.auto_join or best.is_damaged):
        return f"{_CONDITION} Then follow the guide 'Disaster recovery' with the data of {name}. {_MOVE_AWAY}"
    if best.force_new_cluster:
        steps += (
            " It has that flag now, which a second start in a row ignores: start it once without it first."
        )
    if manual := [one for one in seen if not one.auto_join]:
        steps += (
            f" Stop {_names(manual)} before, move the data directory away, and start again with --auto-join."
        )
    return steps


def _without_logs(seen: Sequence[RepairStatus]) -> Trouble | None:
    if not any(one.is_damaged and has_flags(one) for one in seen) or any(one.last_index for one in seen):
        return None
    evidence = " ".join(f"{printable(one.name)} {_data_of(one)}." for one in seen)
    advice = (
        "Add the endpoints of all other members, and start those that are down. If none has intact data, keep"
        " all data directories, and run `kvorumutl repair` on that of a damaged member, or restore a backup."
    )
    return Trouble("action", "survivor", "", "No member that responds has intact data", evidence, advice, [])


def _votes(status: RepairStatus) -> bool:
    return any(one.id == status.member_id and not one.is_learner for one in status.members)


def _data_of(status: RepairStatus) -> str:
    log = f"has a log up to entry {status.last_index} of term {status.last_term}"
    if status.is_damaged:
        return f"{log}, but is damaged" if status.last_index else "is damaged"
    if status.last_index:
        return log
    return "has no data" if status.state == BLANK else "does not report a log"


def _names(statuses: Sequence[RepairStatus]) -> str:
    return ", ".join(printable(one.name) for one in statuses)
