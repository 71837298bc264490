"""The doctor's check of the links between voters, and its correction of what a cut-off member concludes.

A member that is cut off cannot tell that from the loss of the others, so its log may say that there is no
quorum. ``doctor`` omits that conclusion, and the advice to rebuild the cluster, if the other members
contradict it.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from kvorum.base.fault_tolerance import BrokenLink
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import Trouble, name_of

_WAITING_KINDS: Final = ("join", "quorum", "repair")
_CONCLUSIONS: Final = ("has no quorum", "electing a leader", "best survivor", "force_new_cluster")
"""What a waiting member may conclude about the cluster. Older releases report this only as text."""
_LAST_RESORTS: Final = ("best survivor", "force_new_cluster", "restore a backup")
_KEEP_MEMBERS: Final = "The members reconnect by themselves, so do not restart or replace any of them."


def describe_links(links: Sequence[BrokenLink], names: Mapping[int, str]) -> str:
    """Return a sentence for each pair of members with a broken link."""
    sentences = set()
    for link in links:
        source, target = names[link.source], names[link.target]
        both = " and ".join(sorted((source, target)))
        if link.stalls:
            sentences.add(f"Connections between {both} open, but then stall.")
        elif BrokenLink(link.target, link.source) in links:
            sentences.add(f"{both} cannot connect to each other.")
        else:
            sentences.add(f"{source} cannot connect to {target}.")
    return " ".join(sorted(sentences))


def link_findings(facts: Facts, links: Sequence[BrokenLink]) -> Iterator[Trouble]:
    """Yield one finding for all broken links, because they usually have one cause."""
    kinds = {problem.kind for member in facts.members for problem in member.problems}
    if not links or "history" in kinds or facts.probed.has_hidden_split:
        return  # members with different histories refuse each other on purpose
    names = {member.member.id: name_of(member) for member in facts.members}
    sources, targets = {link.source for link in links}, {link.target for link in links}
    common = sorted(names[end] for end in names if all(end in (link.source, link.target) for link in links))
    stalls = any(link.stalls for link in links)
    name = common[0] if len(common) == 1 else ""
    if len(common) == 2:
        summary = f"The link between {' and '.join(common)} {'stalls' if stalls else 'is broken'}"
    elif name and not stalls and len(targets) == 1:
        summary = f"Other members cannot connect to {name}"
    elif name and not stalls and len(sources) == 1:
        summary = f"{name} cannot connect to other members"
    else:
        summary = f"The links of {name or 'several members'} {'stall' if stalls else 'are broken'}"
    urls = ", ".join(url for at in facts.members if at.member.id in targets for url in at.member.peer_urls)
    advice = f"Check the firewalls, routes and host names on the way to {urls}."
    if stalls:
        advice = "Check the MTU and the packet loss between these hosts: large packets may be dropped."
    elif "https:" in urls:
        advice += " A TLS handshake also fails with a wrong MTU or certificate; the logs have the error."
    evidence = describe_links(links, names)
    yield Trouble("action", "link", name, summary, evidence, f"{advice} {_KEEP_MEMBERS}", [])


def without_last_resort(finding: Trouble, instead: str) -> Trouble:
    """Replace a waiting member's advice to force or restore, because it may know less than ``doctor``."""
    text = f"{finding.evidence} {finding.advice}"
    if finding.check not in _WAITING_KINDS or not any(words in text for words in _LAST_RESORTS):
        return finding
    if any(words in finding.evidence for words in _LAST_RESORTS):  # as relayed by another member
        finding = finding._replace(evidence=f"{finding.member} has no connection to a leader.")
    return finding._replace(advice=instead)


def without_own_conclusion(finding: Trouble) -> Trouble:
    """Correct a waiting member's report, given that a majority of the voters is known to run.

    To a member that is cut off, the others look lost. Its advice for that case would split the cluster.
    """
    text = f"{finding.evidence} {finding.advice}"
    if finding.check not in _WAITING_KINDS or not any(words in text for words in _CONCLUSIONS):
        return finding
    return finding._replace(
        evidence=f"{finding.member} has no connection to a leader, although a majority of the voters runs.",
        advice="Check its network to the other members. Do not rebuild the cluster from it, even if its log"
        " suggests that, because it cannot tell lost members from unreachable ones.",
    )
