"""``doctor``: print what is wrong with the cluster, and how to fix it."""

import json
import sys
from collections.abc import Iterator

from kvorum.base.golang import human_bytes
from kvorum.diagnosis.doctor.checks import Diagnosis, judge
from kvorum.diagnosis.doctor.facts import gather
from kvorum.diagnosis.releases import MemberRelease
from kvorum.diagnosis.shell import Shell, with_variable
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import coloured
from kvorum.tools.ctl.client import tls_of
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.session import Session


def run_doctor(session: Session, words: Words, params: Params) -> None:
    """Print the report. The exit status is 1 if something needs action now."""
    form, settings = session.require_format("simple", "json"), session.settings
    client = session.client
    if not client.addresses:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"no endpoint is valid{client.unreachable()}")
    tls = tls_of(settings) if any(address.secured for address in client.addresses) else None
    client.allow_mixed_clusters()
    facts = client.run(gather(client.before_login(), client.addresses, tls))
    report = judge(facts, shell_of(session))
    for line in [json.dumps(report.as_json())] if form == "json" else _lines(report):
        session.printer.line(line)
    if report.needs_action:
        raise CtlError(EXIT_ERROR)


def shell_of(session: Session) -> Shell:
    """Return the flags that reach the same cluster from the same shell, without those that it has set."""
    settings = session.settings
    endpoints = ",".join(settings.endpoints)
    flags = {
        "endpoints": "" if endpoints == "127.0.0.1:2379" and not settings.client_dir else endpoints,
        "client-dir": settings.client_dir,
        "cacert": settings.cacert,
        "cert": settings.cert,
        "key": settings.key,
        "user": settings.user,
        "insecure-transport": "" if settings.insecure_transport else "false",
        "insecure-skip-tls-verify": "true" if settings.insecure_skip_tls_verify else "",
    }
    variables = with_variable(flags)
    known = variables | {key.replace("_", "-") for key in session.from_folder}
    return Shell({name: value for name, value in flags.items() if name not in known}, variables)


def _lines(report: Diagnosis) -> Iterator[str]:
    for finding in report.findings:
        level = coloured("ACTION", "red", sys.stdout) if finding.level == "action" else "WARNING"
        yield f"{level}: {finding.summary}"
        yield f"  {finding.cause}"
        yield f"  {finding.advice}"
        yield from (f"    {command}" for command in finding.commands)
        yield from (f"  Also: {one.summary}. {one.cause}" for one in finding.symptoms)
        yield ""
    if report.members:
        answering = sum(one.state == "up" for one in report.members)
        leader = f" The leader is {report.leader}." if report.leader else ""
        spare = "" if report.can_lose is None else f" Voters that may still fail: {report.can_lose}."
        learners = ", ".join(one.name for one in report.members if one.role == "learner")
        without = f" Learners, which have no vote: {learners}." if learners else ""
        yield f"Members that respond: {answering} of {len(report.members)}.{without}{leader}{spare}"
    for release in sorted({MemberRelease(one.release, one.commit) for one in report.members if one.release}):
        names = ", ".join(one.name for one in report.members if (one.release, one.commit) == release)
        yield f"Kvorum {release} runs on {names}."
    if full := report.fullest:
        share = full.used_bytes / full.quota_bytes
        yield f"Quota: {human_bytes(full.used_bytes)} of {human_bytes(full.quota_bytes)} ({share:.0%})."
    if report.other_data:
        yield f"Besides keys, the database has {', '.join(map(str, report.other_data))}."
    yield from report.shown
    for checks, members, reason in report.unchecked:
        yield f"Not checked on {', '.join(members)}: {', '.join(checks)} ({reason})."
    if not report.needs_action:
        verdict = "Nothing needs action now." if report.findings else "No problem found."
        yield coloured(verdict, "green", sys.stdout)
