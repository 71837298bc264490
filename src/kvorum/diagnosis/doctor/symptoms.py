"""Judges what clients experience: each endpoint and voter serves a read, and all of them are one cluster.

A symptom is a finding whether or not its cause is known. ``client_work.py`` has the third symptom.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from kvorum.advice.findings import Finding
from kvorum.base.procedures import choose_history
from kvorum.diagnosis.doctor.balancers import BEHIND_BALANCER
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import backup_command, keys_text, name_at, name_of, observed_at
from kvorum.diagnosis.doctor.probes import DIFFERENT_HISTORIES, EndpointProbe
from kvorum.diagnosis.doctor.repair_status import WITHOUT_VOTE
from kvorum.diagnosis.members import ALARM, is_among, is_denied
from kvorum.diagnosis.shell import Shell

_LOOK: Final = "The member runs, so check its log, its disk and its load. To try it again:"
_CHECK_ENDPOINT: Final = (
    "The cluster has no member there. If one has exited, its log says why, and whether its data is needed. If"
    " the address is a mistake, or its proxy is gone, remove it from the endpoints, also for your clients."
)
_CHOOSE: Final = (
    "Each side may have writes that exist nowhere else, and a higher revision does not show which is right."
    f" {choose_history()} The commands below save the backups."
)


def conflict_findings(facts: Facts, shell: Shell) -> Iterator[Finding]:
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
    cause = "split" if facts.probed.has_hidden_split else check
    yield Finding("action", check, "", summary, evidence, advice, backups, group=cause)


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


def read_findings(facts: Facts, shell: Shell) -> Iterator[Finding]:
    """Yield a finding for each endpoint that serves no read, and for each check that has failed."""
    for probe in (probe for probe in facts.probed.probes if probe.problem):
        at, problem = probe.endpoint, probe.problem.rstrip(".")
        name = "" if probe.is_partial else name_at(facts, at).removeprefix(at)
        advice, commands = _LOOK, [shell.ctl("endpoint", "health", endpoint=at)]
        if is_denied(problem):
            advice, commands = "The cluster requires authentication, so run doctor again with --user.", []
        elif probe.is_partial:
            advice, commands = "Check the load balancer's health checks. It must use only ready voters.", []
        summary, evidence = f"Reads fail at {name or at}: {problem}", f"Two attempts were made at {at}."
        yield Finding("action", "read", name, summary, evidence, advice, commands)
    known = [url for one in facts.members if not one.status for url in one.member.client_urls]
    known += facts.only_http
    known += [one.endpoint for one in facts.sightings if one.status.state in WITHOUT_VOTE]
    for at, seen in facts.silent.items():
        if facts.probed.probes and not is_among(at, known):  # the others have their own findings
            name = next((name_of(one) for one in facts.members if one.member.id == seen.member_id), "")
            advice = seen.sign.advice if seen.sign.shows_process else _CHECK_ENDPOINT
            yield observed_at("read", name, at, seen)._replace(advice=advice)
    for one in (one for one in facts.members if one.failed):
        summary = f"{name_of(one)} fails doctor's checks: {next(iter(one.failed.values()))}"
        evidence = f"Nothing is known about: {', '.join(one.failed)}."
        commands = [shell.ctl("endpoint", "status", endpoint=one.endpoint)]
        yield Finding("action", "check", name_of(one), summary, evidence, _LOOK, commands)
    if not facts.members:
        yield from _alarms_behind_proxy(facts.probed.probes)


def _alarms_behind_proxy(probes: Sequence[EndpointProbe]) -> Iterator[Finding]:
    errors = (error for probe in probes if probe.status for error in probe.status.errors)
    for alarm in sorted({found[2] for found in map(ALARM.match, errors) if found}):
        check, evidence = "quota" if alarm == "NOSPACE" else "alarm", "The cluster refuses writes."
        advice = "Run doctor with the endpoints of the members, which it needs to find the remedy."
        yield Finding("action", check, "", f"The alarm {alarm} is raised behind the proxy", evidence, advice)
