"""Judges what clients experience: each endpoint and voter serves a read, and all of them are one cluster.

A symptom is a finding whether or not its cause is known. ``client_work.py`` has the third symptom.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.diagnosis.doctor.balancers import BEHIND_BALANCER, SOME_CONNECTIONS
from kvorum.diagnosis.doctor.facts import Facts, MemberFacts
from kvorum.diagnosis.doctor.findings import Trouble, backup_command, keys_text, name_of
from kvorum.diagnosis.doctor.probes import DIFFERENT_HISTORIES, EndpointProbe
from kvorum.diagnosis.members import ALARM, is_among, is_denied
from kvorum.diagnosis.shell import Shell

_STOPS_CLUSTER: Final = ("quorum", "alarm")
_STOPS_MEMBER: Final = ("member", "connections", "join", "directory", "lost-log", "quorum", "repair")
"""The checks whose findings already say that the cluster, or a member, does not serve."""
_CHOOSE: Final = (
    "Each side may have writes that exist nowhere else, and a higher revision does not show which is right."
    " Stop the clients, and save a backup of each with the commands below. Then choose the side to keep, and"
    " copy the keys that you need from the others. Replace their members one at a time: stop the member, move"
    " its data directory aside, and add it to the side that you keep, after 'member remove' if that side"
    " still lists it. If that side cannot have a quorum without them, restore its backup on all hosts"
    " instead."
)


def conflict_findings(facts: Facts, shell: Shell) -> Iterator[Trouble]:
    """Yield a finding if the endpoints are not one cluster. It shows all sides, and chooses none."""
    probes, conflict = facts.probed.probes, facts.probed.conflict
    if facts.given.foreign:
        own, foreign = ", ".join(facts.given.verified), ", ".join(facts.given.foreign)
        conflict = f"The cluster ID at {foreign} is not that at {own}. The other findings cover only {own}."
    if not conflict:
        return
    if conflict in DIFFERENT_HISTORIES:
        check, summary, advice = "history", "The members have different histories", _CHOOSE
    else:
        check, summary = "endpoints", "The endpoints belong to different clusters"
        advice = (
            "If an endpoint is a mistake, correct it, also for your clients. Otherwise a member has formed a"
            " cluster of its own, as after a start with other settings, with an empty or copied data"
            f" directory, or with a forced start. {_CHOOSE}"
        )
    evidence = " ".join([conflict, *map(_side, probes)])
    backups = [backup_command(shell, probe.endpoint, facts.now) for probe in probes]
    if conflict == BEHIND_BALANCER:
        backups = []
        advice = (
            "Stop the clients, because their writes go to different clusters. Then run doctor with the"
            " address of each server behind the load balancer or host name, so that it can show each side."
        )
    yield Trouble("action", check, "", summary, evidence, advice, backups)


def _side(probe: EndpointProbe) -> str:
    parts = [f"revision {probe.status.header.revision:,}"] if probe.status else []
    parts.append("an unknown number of keys" if probe.keys is None else keys_text(probe.keys))
    if probe.data_hash:
        parts.append(f"hash {probe.data_hash.value}")
    if probe.auth_revision > 1:
        parts.append(f"auth revision {probe.auth_revision}")
    if probe.members:
        parts.append(f"members {' '.join(sorted(one.name or f'{one.id:x}' for one in probe.members))}")
    if probe.problem:
        parts.append(probe.problem)
    return f"At {probe.endpoint}: {', '.join(parts)}."


def safe_despite_conflict(facts: Facts, cause: Trouble) -> Trouble:
    """Withhold a remedy that assumes one cluster, because it might discard the only copy of some writes."""
    if facts.probed.has_hidden_split and (cause.commands or cause.check == "survivor"):
        return cause._replace(advice="Resolve the first finding, and then run doctor again.", commands=[])
    return cause


def read_findings(facts: Facts, causes: Sequence[Trouble], shell: Shell) -> Iterator[Trouble]:
    """Yield a finding for each endpoint that serves no read, unless one of ``causes`` already says so."""
    if any(one.level == "action" and one.check in _STOPS_CLUSTER for one in causes):
        return
    stopped = {one.member for one in causes if one.member and one.check in _STOPS_MEMBER}
    waiting = {seen.endpoint: seen.status.name for seen in facts.sightings}
    failures = {probe.endpoint: probe.problem for probe in facts.probed.probes if probe.problem}
    for endpoint, problem in (failures | dict(facts.silent)).items():
        member = None if problem.startswith(SOME_CONNECTIONS) else _member_at(facts, endpoint)
        name = name_of(member) if member else waiting.get(endpoint, "")
        if name not in stopped and endpoint not in facts.reach.full.values():
            yield _failed_read(endpoint, name, problem, shell)
    if not facts.members:
        yield from _alarms_behind_proxy(facts.probed.probes)


def _member_at(facts: Facts, endpoint: str) -> MemberFacts | None:
    for one in facts.members:
        if is_among(endpoint, [one.endpoint] if one.status else one.member.client_urls):
            return one
    return None


def _failed_read(endpoint: str, name: str, problem: str, shell: Shell) -> Trouble:
    advice = "If no other finding explains it, look for the cause in the member's log."
    if is_denied(problem):
        advice = "The cluster requires authentication, so run doctor again with --user."
    elif problem.startswith(SOME_CONNECTIONS):
        advice = "Check the servers and health checks of the load balancer. It must use only ready voters."
    elif not name:
        advice = (
            "Check the address, and the member or proxy behind it. If it is a mistake, or belongs to a former"
            " member, remove it from the endpoints, also for your clients."
        )
    return Trouble(
        "action",
        "read",
        name,
        f"{name or endpoint} does not serve clients",
        f"A linearizable read at {endpoint} has failed: {problem.rstrip('.')}.",
        f"{advice} To try it again:" if name else advice,
        [shell.ctl("endpoint", "health", endpoint=endpoint)] if name else [],
    )


def _alarms_behind_proxy(probes: Sequence[EndpointProbe]) -> Iterator[Trouble]:
    errors = (error for probe in probes if probe.status for error in probe.status.errors)
    for alarm in sorted({found[2] for found in map(ALARM.match, errors) if found}):
        yield Trouble(
            "action",
            "quota" if alarm == "NOSPACE" else "alarm",
            "",
            f"The alarm {alarm} is raised",
            "The cluster behind the proxy refuses writes.",
            "Run doctor with the endpoints of the members, which it needs to find the remedy.",
            [],
        )
