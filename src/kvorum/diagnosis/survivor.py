"""Names the member from which a cluster should continue if it has lost its majority for good.

``base/survivors.py`` has the rule and the words, which the members use too. The advice never has a command to
paste, because it has a condition that only the operator can check.
"""

from collections.abc import Sequence
from typing import Final

from kvorum.base.survivors import Survivor, last_resort, ranked
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import Trouble, printable
from kvorum.diagnosis.repair_status import BLANK, RETIRED, has_flags
from kvorum.proto.checkup_pb2 import RepairStatus

_CONDITION: Final = (
    "Act only if a majority of the voters has lost its data permanently. If they are merely down or cut "
    "off, that would split the cluster."
)


def best_survivor(facts: Facts) -> Trouble | None:
    """Return the finding for a cluster without a proven quorum, unless it may recover by itself."""
    seen = [one.repair for one in facts.members if one.status and one.repair is not None]
    seen += [one.status for one in facts.sightings]
    if len({one.cluster_id for one in seen} - {0}) > 1:
        return None
    reported = [member.problems for member in facts.members] + [status.problems for status in seen]
    if any(problem.kind == "directory" for problems in reported for problem in problems):
        return None  # a forced start would open other files than those whose log was compared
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
            "action", "survivor", name, f"{name} is the best survivor", evidence, printable(told.advice), []
        )
    if not order:
        return _without_logs(seen)
    best = logs[order[0]]
    voters = {one.id for one in best.members if not one.is_learner}
    able = {one.member.id for one in facts.members if one.status}
    able |= {one.member_id for one in seen if one.state not in (BLANK, RETIRED)}
    if len(able & voters) > len(voters) // 2 or any(one.leader_id and _votes(one) for one in seen):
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
    steps = (
        printable(told.advice) if told else f"First bring back all members that you can. {last_resort(order)}"
    )
    return Trouble("action", "survivor", name, summary, evidence, _procedure(steps, best, seen), [])


def _procedure(steps: str, best: RepairStatus, seen: Sequence[RepairStatus]) -> str:
    name = printable(best.name)
    if not (best.auto_join or best.is_damaged):
        return f"{_CONDITION} Then follow the guide 'Disaster recovery' with the data of {name}."
    if best.force_new_cluster:
        steps += (
            " It has that flag now, which a second start in a row ignores: start it once without it first."
        )
    if manual := [one for one in seen if not one.auto_join]:
        steps += (
            f" Stop {_names(manual)} before, and start again with --auto-join and an empty data directory."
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
