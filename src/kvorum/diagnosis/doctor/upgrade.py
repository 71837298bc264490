"""The doctor's check for a rolling upgrade that is unfinished. Members of etcd are not compared."""

from collections.abc import Iterator, Sequence

from kvorum.diagnosis.doctor.facts import MemberFacts
from kvorum.diagnosis.doctor.findings import Trouble, names_of


def upgrade_findings(members: Sequence[MemberFacts]) -> Iterator[Trouble]:
    """Yield a finding if the members are known to run different releases."""
    releases = sorted({one.release for one in members if one.release.version})
    versions = {release.version for release in releases}
    # All commits of a released version have the same source, unlike those of a development version.
    commits = {release.commit for release in releases if release.commit and ".dev" in release.version}
    if len(versions) > 1 or len(commits) > 1:
        evidence = " ".join(
            f"{names_of(one for one in members if one.release == release)}: {release}."
            for release in releases
        )
        summary = "A rolling upgrade is unfinished: the members run different releases of Kvorum"
        advice = (
            "Install the same release on all hosts. Once all members are healthy, restart the remaining ones"
            " one at a time, and wait until each is healthy again, because the others must keep a quorum."
            " A member keeps its release until it restarts."
        )
        yield Trouble("warning", "upgrade", "", summary, evidence, advice)
