"""The finding about a lost quorum, and the member from which the cluster could continue.

The last resort never has a command to paste, because it has a condition that only the operator can check.
``kvorum.advice`` has the rule and the words, which the members use too.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.advice.choice import MemberReport, WaitCause, advise, survivors
from kvorum.advice.findings import Finding
from kvorum.advice.messages import remedies_in
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import Remedy, RemedyKind, words_of
from kvorum.diagnosis.doctor.causes import OWN_DATA
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import name_of, names_of, observed_at
from kvorum.diagnosis.doctor.membership import Membership
from kvorum.diagnosis.doctor.observe import START, AtAddress, Sign
from kvorum.diagnosis.doctor.repair_status import BLANK, WITHOUT_VOTE
from kvorum.diagnosis.doctor.self_repair import NO_REBUILDING, concluded
from kvorum.diagnosis.shell import Shell
from kvorum.proto.checkup_pb2 import RepairStatus

_HERE: Final = "The members that respond have no quorum"
_NETWORK: Final = "Check the network between the peer URLs."
_LAST_RESORTS: Final = (RemedyKind.COMPARE, RemedyKind.FORCE, RemedyKind.REPAIR, RemedyKind.RESTORE_BACKUP)
_SAID_BEFORE: Final = (RemedyKind.RESTORE, RemedyKind.CONFIRM_NEW)
_ONLY_AS_ADVISED: Final = (
    "But rebuild the cluster only if a finding about the quorum says so, because this member cannot tell lost"
    " members from unreachable ones."
)
_OTHERS: Final = (
    "Check on their hosts whether the other members run, and start those that are down. If they run, repair"
    " the network between the members."
)


def quorum_findings(facts: Facts, membership: Membership, shell: Shell) -> Iterator[Finding]:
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
        found = Finding("action", "quorum", "", summary, evidence, advice)
        yield _lost(facts, found, missing, down, len(voters) - lost < membership.quorum)


def _without_members(facts: Facts, shell: Shell) -> Finding:
    """Judge without a member list, which needs a login, and therefore a quorum."""
    leaders = {at: seen.has_leader for at, seen in facts.silent.items()}
    leaders |= {one.endpoint: bool(one.status.leader_id) for one in facts.sightings}
    leaderless, led = ([at for at in leaders if leaders[at] is wanted] for wanted in (False, True))
    missing = {at: seen for at, seen in facts.silent.items() if at not in leaderless}
    down = [at for at, seen in missing.items() if not seen.sign.shows_process]
    evidence = f"There is no leader at {', '.join(leaderless)}."
    if leaderless and led:
        summary = f"There is no leader at {', '.join(leaderless)}"
        evidence = f"There is a leader at {', '.join(led)}, so there may be a quorum."
        commands = [shell.ctl("doctor", endpoint=",".join(led))]
        advice = f"{_NETWORK} To examine the members that have a leader:"
        return Finding("action", "member", "", summary, evidence, advice, commands, group="cut-off")
    found = Finding("action", "quorum", "", _HERE, evidence, _OTHERS)
    if not leaderless:
        found = found._replace(summary="No member responds", cause=facts.problem)
    if missing and all(seen.sign is Sign.FULL for seen in missing.values()) and not leaderless:
        return observed_at("connections", "", ", ".join(missing), next(iter(missing.values())))
    return _lost(facts, found, missing, down, bool(leaderless))


def _only_learners(facts: Facts) -> Finding:
    """Return a finding in any case: a learner may report its last leader until there is a new one."""
    evidence = f"Only learners respond: {names_of(facts.members)}."
    advice = "Add the endpoints of the voters, and run doctor again."
    if facts.silent or not all(one.status and one.status.leader_id for one in facts.members):
        found = Finding("action", "quorum", "", "No voter responds", evidence, f"{_OTHERS} {advice}")
        down = [at for at, seen in facts.silent.items() if not seen.sign.shows_process]
        return _lost(facts, found, dict(facts.silent), down, len(down) == len(facts.silent))
    evidence += " A learner reports its last leader, which does not prove a quorum."
    return Finding("warning", "quorum", "", "The voters were not examined", evidence, advice)


def _lost(
    facts: Facts, found: Finding, missing: dict[str, AtAddress], down: list[str], may_be_lost: bool
) -> Finding:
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
    steps += [one.text for at in seen for one in remedies_in(at.wait) if one.kind is RemedyKind.CONFIRM_NEW]
    summary, cause = ": ".join(filter(None, (found.summary, "; ".join(words)))), "moved" * bool(moved)
    found = found._replace(summary=summary, advice=" ".join(steps) or found.advice, group=cause)
    found = found._replace(remedies=tuple(one for sign in signs for one in sign.remedies))
    if not may_be_lost or any(one.kind == "swap" for one in moved):
        return found if missing or down or moved else found._replace(group="stopped")
    if not seen or len({one.cluster_id for one in seen} - {0}) > 1:
        return found
    if instead := _better_way(facts, seen):
        return found._replace(advice=f"{instead} {found.advice}")
    if (best := _best_survivor(facts, seen)) is None:
        return found
    return found._replace(advice=f"{found.advice} {best.advice}", symptoms=[best])


def without_own_conclusion(found: Finding, facts: Facts) -> Finding:
    """Correct a waiting member's report, because to a member that is cut off, the others look lost.

    The finding about the quorum has the way out, if one is needed.
    """
    statuses = (one for one in facts.statuses if one.name == found.member and not one.wait.obstacle)
    in_words = found.obstacle is None and any(one.survivor or concluded(one, "quorum") for one in statuses)
    if found.kind in OWN_DATA:
        if kept := [one for one in found.remedies if one.kind not in _LAST_RESORTS]:
            return found._replace(advice=words_of(kept))
        is_rebuilding = in_words or found.obstacle is Obstacle.NO_QUORUM  # release 0.4.0, or a later one
        return found._replace(advice=f"{found.advice} {_ONLY_AS_ADVISED}") if is_rebuilding else found
    if not (found.member and found.kind in ("join", "quorum", "repair")):
        return found
    if not (found.obstacle is Obstacle.NO_QUORUM or found.kind == "quorum" or in_words):
        return found._replace(group="join")
    advice = f"Check its network to the other members. {NO_REBUILDING}"
    cause = f"{found.member} has no connection to a leader."
    return found._replace(cause=cause, advice=advice, group="waiting", obstacle=None, remedies=())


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


def _best_survivor(facts: Facts, seen: Sequence[RepairStatus]) -> Finding | None:
    """Return the member with the most data, unless the members that have data may still form a quorum."""
    logs = {
        MemberReport(one.name, one.last_term, one.last_index, one.is_damaged, _votes(one)): one
        for one in seen
    }
    order, advising = survivors(logs), [one for one in seen if one.advice]
    evidence = " ".join(f"{one.name} {_data_of(one)}." for one in seen)
    if not order and (damaged := [one.name for one in seen if one.is_damaged]):
        advice = Remedy(RemedyKind.REPAIR_OWN, (damaged[0],)).text
        return Finding("action", "survivor", "", "No member that responds has intact data", evidence, advice)
    if not order and any(
        one.kind is RemedyKind.RESTORE_BACKUP for at in seen for one in remedies_in(at.wait)
    ):
        advice = advise(WaitCause(Obstacle.NO_QUORUM)).advice
        return Finding("action", "survivor", "", "No member that responds has data", evidence, advice)
    if not order or (advising and not any(one.survivor for one in advising)):
        return None  # the members know better, as of two histories
    best, ids, names = logs[order[0]], {one.member_id for one in seen}, {one.name for one in seen}
    voters = {one.id for one in best.members if not one.is_learner}
    able = {one.member.id for one in facts.members if one.status}
    able |= {one.member_id for one in seen if one.state not in WITHOUT_VOTE}
    able -= {one.member_id for one in seen if concluded(one, "address")}
    if len(able & voters) > len(voters) // 2:
        return None
    name, summary = best.name, "is the best survivor"
    advice = advise(WaitCause(Obstacle.NO_QUORUM, reports=order)).advice
    # Members may reach each other where doctor does not, so their choice stands unless doctor sees more data.
    told = next((one for one in advising if one.survivor == name or one.survivor not in {"", *names}), None)
    if told is not None and not (told.survivor == name and any(concluded(at, "address") for at in seen)):
        fresh = [one for one in remedies_in(told.wait) if one.kind not in _SAID_BEFORE]
        name, advice = told.survivor, words_of(fresh) or told.advice
    unseen = [at.name or f"{at.id:x}" for at in best.members if at.id not in ids and at.name not in names]
    if unseen and name == best.name:
        summary += " of the members that respond"
        evidence += f" Not compared: {', '.join(sorted(unseen))}. They may have newer writes."
    if best.force_new_cluster:
        advice += " Start it once without that flag first, because a second start in a row ignores it."
    return Finding("action", "survivor", name, f"{name} {summary}", evidence, advice)


def _votes(status: RepairStatus) -> bool:
    return any(one.id == status.member_id and not one.is_learner for one in status.members)


def _data_of(status: RepairStatus) -> str:
    if status.last_index:
        log = f"has a log up to entry {status.last_index} of term {status.last_term}"
        return log + ", but is damaged" * status.is_damaged
    return "is damaged" if status.is_damaged else "has no data" if status.state == BLANK else "has no log"
