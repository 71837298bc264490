"""The finding about a lost quorum, and the member from which the cluster could continue.

The last resort never has a command to paste, because it has a condition that only the operator can check.
``base/survivors.py`` has the rule and the words, which the members use too.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.base.procedures import OR_HAS_MOVED, repair_files
from kvorum.base.survivors import MAJORITY_IS_LOST, Survivor, last_resort, ranked
from kvorum.diagnosis.doctor.causes import OWN_DATA
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import Trouble, name_of, names_of, observed_at
from kvorum.diagnosis.doctor.membership import Membership
from kvorum.diagnosis.doctor.observe import START, AtAddress, Sign
from kvorum.diagnosis.doctor.repair_status import BLANK, RETIRED
from kvorum.diagnosis.doctor.self_repair import concluded
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import RepairStatus

_HERE: Final = "The members that respond have no quorum"
_NETWORK: Final = "Check the network between the peer URLs."
_OTHERS: Final = (
    "Check on their hosts whether the other members run, and start those that are down. If they run, repair"
    " the network between the members."
)
_CONCLUSIONS: Final = re.compile(
    "has no quorum|electing a leader|best survivor|force.new.cluster|restore.(a )?backup|repair-files"
)
"""What a waiting member may conclude about the cluster. It reports this only as text."""


def quorum_findings(facts: Facts, membership: Membership, shell: Shell) -> Iterator[Trouble]:
    """Yield a finding unless a quorum is proven, or only voters that refuse the caller are missing."""
    voters, following = membership.voters, membership.following
    if facts.is_behind_proxy or membership.has_quorum or (voters and all(one.is_hidden for one in voters)):
        return
    if not facts.members:
        yield _without_members(facts, shell)
    elif not voters:
        yield _only_learners(facts)
    else:
        silent = [one for one in voters if not one.status]
        evidence = (
            f"Voters that respond and have a leader: {len(following)} of {len(voters)}. Writes need"
            f" {membership.quorum}."
        )
        summary = "The cluster has no quorum" if len(following) + len(silent) < membership.quorum else _HERE
        if len(following) >= membership.quorum:
            summary, silent = f"The leader does not serve reads for {names_of(following)}", []
        missing, down = {}, []
        for one in (one for one in silent if not one.is_locked):
            name = name_of(one) if one.member.name else f"the new member at {', '.join(one.member.peer_urls)}"
            if seen := AtAddress(Sign.EMPTY) if membership.is_empty(one) else one.seen or one.seen_as_peer:
                missing[name] = seen
            down += [name] * (not membership.is_running(one))
        lost = len(down) + sum(map(membership.is_empty, silent))
        advice = _NETWORK if not following else "Check the leader's log, disk and network."
        found = Trouble("action", "quorum", "", summary, evidence, advice)
        yield _lost(facts, found, missing, down, len(voters) - lost < membership.quorum)


def _without_members(facts: Facts, shell: Shell) -> Trouble:
    """Judge without a member list, which needs a login, and therefore a quorum."""
    leaders = {at: seen.has_leader for at, seen in facts.silent.items()}
    leaders |= {one.endpoint: bool(one.status.leader_id) for one in facts.sightings}
    leaderless, led = ([at for at in leaders if leaders[at] is wanted] for wanted in (False, True))
    missing = {at: seen for at, seen in facts.silent.items() if at not in leaderless}
    down = [at for at, seen in missing.items() if not seen.sign.shows_process]
    evidence = f"There is no leader at {', '.join(leaderless)}."
    if leaderless and led:
        summary, evidence = evidence[:-1], f"There is a leader at {', '.join(led)}, so there may be a quorum."
        commands = [shell.ctl("doctor", endpoint=",".join(led))]
        advice = f"{_NETWORK} To examine the members that have a leader:"
        return Trouble("action", "member", "", summary, evidence, advice, commands, cause="cut-off")
    found = Trouble("action", "quorum", "", _HERE, evidence, _OTHERS)
    if not leaderless:
        found = found._replace(summary="No member responds", evidence=facts.problem)
    if missing and all(seen.sign is Sign.FULL for seen in missing.values()) and not leaderless:
        return observed_at("connections", "", ", ".join(missing), next(iter(missing.values())))
    return _lost(facts, found, missing, down, bool(leaderless))


def _only_learners(facts: Facts) -> Trouble:
    """Return a finding in any case: a learner may report its last leader until there is a new one."""
    evidence = f"Only learners respond: {names_of(facts.members)}."
    advice = "Add the endpoints of the voters, and run doctor again."
    if facts.silent or not all(one.status and one.status.leader_id for one in facts.members):
        found = Trouble("action", "quorum", "", "No voter responds", evidence, f"{_OTHERS} {advice}")
        down = [at for at, seen in facts.silent.items() if not seen.sign.shows_process]
        return _lost(facts, found, dict(facts.silent), down, len(down) == len(facts.silent))
    evidence += " A learner reports its last leader, which does not prove a quorum."
    return Trouble("warning", "quorum", "", "The voters were not examined", evidence, advice)


def _lost(
    facts: Facts, found: Trouble, missing: dict[str, AtAddress], down: list[str], may_be_lost: bool
) -> Trouble:
    """Add what was observed of the missing members, and the last resort if a majority may be gone."""
    seen = facts.statuses
    moved = [one for status in seen if not status.leader_id for one in concluded(status, "address", "swap")]
    in_place = [one for one in seen if not (facts.members or concluded(one, "address", "swap"))]
    said = [*moved, *[one for status in in_place for one in concluded(status, "quorum")][:1]]
    signs = dict.fromkeys(at.sign for at in missing.values() if not moved or at.sign is Sign.REFUSED)
    places = {sign: ", ".join(at for at in missing if missing[at].sign is sign) for sign in signs}
    words = [*(one.headline for one in said), *(sign.words.format(places[sign]) for sign in signs)]
    unrestored = [one for status in seen for one in concluded(status, "unrestored")][:1]
    steps = [
        *dict.fromkeys(one.advice for one in (*unrestored, *moved)),
        *[f"For {', '.join(down)}: {START}"] * bool(down),
    ]
    steps += [_OTHERS] * (len(said) > len(moved) > 0 and not down)
    steps += [f"For {places[sign]}: {sign.advice}" for sign in signs if sign.shows_process]
    summary, cause = ": ".join(filter(None, (found.summary, "; ".join(words)))), "moved" * bool(moved)
    found = found._replace(summary=summary, advice=" ".join(steps) or found.advice, cause=cause)
    if not may_be_lost or any(one.kind == "swap" for one in moved):
        return found if missing or down or moved else found._replace(cause="stopped")
    if not seen or len({one.cluster_id for one in seen} - {0}) > 1:
        return found
    if instead := _better_way(facts, seen):
        return found._replace(advice=f"{instead} {found.advice}")
    if (best := _best_survivor(facts, seen, f", {OR_HAS_MOVED}" * bool(moved))) is None:
        return found
    rest = best.advice.removeprefix(f"{unrestored[0].advice} ") if unrestored else best.advice
    return found._replace(advice=f"{found.advice} {rest}", symptoms=[best])


def without_own_conclusion(found: Trouble) -> Trouble:
    """Correct a waiting member's report, because to a member that is cut off, the others look lost."""
    if found.check in OWN_DATA:  # the finding about the quorum has the last resort, if there is one
        return found._replace(advice=found.advice.partition(MAJORITY_IS_LOST)[0].rstrip())
    is_waiting = found.member and found.check in ("join", "quorum", "repair")
    if not (is_waiting and _CONCLUSIONS.search(f"{found.evidence} {found.advice}")):
        return found._replace(cause="join") if is_waiting else found
    evidence = f"{found.member} has no connection to a leader."
    advice = (
        "Check its network to the other members. Do not rebuild the cluster from it, even if its log suggests"
        " that, because it cannot tell lost members from unreachable ones."
    )
    return found._replace(evidence=evidence, advice=advice, cause="waiting")


def _better_way(facts: Facts, seen: Sequence[RepairStatus]) -> str:
    """Return what to do if a forced start or a restore would be needless, or lose writes that still exist."""
    reports = (*(one.report.problems for one in facts.members), *(one.problems for one in seen))
    if any(problem.kind == "directory" for problems in reports for problem in problems):
        return "A member's directory was replaced, so follow that finding before you restart any member."
    voters = [one for one in facts.members if not one.member.is_learner]
    led = [name_of(one) for one in voters if one.status and one.status.leader_id]
    if led := led + [one.name for one in seen if one.leader_id and _votes(one)]:
        return f"{led[0]} still has a leader, so check the network, and run doctor again."
    _, end = max((one.last_term, one.last_index) for one in seen)
    if ahead := [at for at in facts.members if not at.repair and at.status and at.status.raft_index > end]:
        return f"Keep the data of {names_of(ahead)}, which is newer, and base any recovery on it."
    return next((f"{one.headline}. {one.advice}" for at in seen for one in concluded(at, "no-force")), "")


def _best_survivor(facts: Facts, seen: Sequence[RepairStatus], or_else: str) -> Trouble | None:
    """Return the member with the most data, unless the members that have data may still form a quorum."""
    logs = {
        Survivor(one.name, one.last_term, one.last_index, one.is_damaged, _votes(one)): one
        for one in seen
        if one.last_index
    }
    order, advising = ranked(logs), [one for one in seen if one.advice]
    evidence = " ".join(f"{one.name} {_data_of(one)}." for one in seen)
    if not order and (damaged := [one.name for one in seen if one.is_damaged]):
        advice = f"Only if no other member is intact, repair one. {repair_files(damaged[0], has_peers=True)}"
        return Trouble("action", "survivor", "", "No member that responds has intact data", evidence, advice)
    if not order or (advising and not any(one.survivor for one in advising)):
        return None  # the members know better, as of two histories
    best, ids, names = logs[order[0]], {one.member_id for one in seen}, {one.name for one in seen}
    voters = {one.id for one in best.members if not one.is_learner}
    able = {one.member.id for one in facts.members if one.status}
    able |= {one.member_id for one in seen if one.state not in (BLANK, RETIRED)}
    able -= {one.member_id for one in seen if concluded(one, "address")}
    if len(able & voters) > len(voters) // 2:
        return None
    name, summary = best.name, "is the best survivor"
    advice = last_resort(order).replace(MAJORITY_IS_LOST, MAJORITY_IS_LOST + or_else)
    # Members may reach each other where doctor does not, so their choice stands unless doctor sees more data.
    told = next((one for one in advising if one.survivor == name or one.survivor not in {"", *names}), None)
    if told is not None and not (or_else and told.survivor == name):
        name, advice = told.survivor, told.advice
    unseen = [at.name or f"{at.id:x}" for at in best.members if at.id not in ids and at.name not in names]
    if unseen and name == best.name:
        summary += " of the members that respond"
        evidence += f" Not compared: {', '.join(sorted(unseen))}. They may have newer writes."
    if best.force_new_cluster:
        advice += " Start it once without that flag first, because a second start in a row ignores it."
    return Trouble("action", "survivor", name, f"{name} {summary}", evidence, advice)


def _votes(status: RepairStatus) -> bool:
    return any(one.id == status.member_id and not one.is_learner for one in status.members)


def _data_of(status: RepairStatus) -> str:
    if status.last_index:
        log = f"has a log up to entry {status.last_index} of term {status.last_term}"
        return log + ", but is damaged" * status.is_damaged
    return "is damaged" if status.is_damaged else "has no data" if status.state == BLANK else "has no log"
