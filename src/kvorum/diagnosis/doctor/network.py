"""The doctor's check of the links between voters."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from kvorum.advice.findings import Finding
from kvorum.base.fault_tolerance import BrokenLink
from kvorum.diagnosis.doctor.facts import Facts
from kvorum.diagnosis.doctor.findings import name_of

_KEEP_MEMBERS: Final = "The members reconnect by themselves, so do not restart or replace any of them."


def describe_links(links: Sequence[BrokenLink], names: Mapping[int, str]) -> str:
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


def link_findings(facts: Facts, links: Sequence[BrokenLink]) -> Iterator[Finding]:
    """Yield one finding for all broken links, because they usually have one cause."""
    if not links:
        return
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
    yield Finding("action", "link", name, summary, evidence, f"{advice} {_KEEP_MEMBERS}")
