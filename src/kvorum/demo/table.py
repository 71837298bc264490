"""The text of the demo's live table."""

from collections.abc import Iterator

from kvorum.demo.members import DemoCluster
from kvorum.demo.partition import LeaderPartition
from kvorum.demo.traffic import Traffic


def lines(cluster: DemoCluster, traffic: Traffic, partition: LeaderPartition) -> Iterator[str]:
    """Yield the lines. The events come last, because a small terminal cuts off the end."""
    yield _row("MEMBER", "ROLE", "TERM", "REVISION")
    for member in cluster.members:
        term, revision = (member.status.raft_term, member.status.revision) if member.status else ("-", "-")
        yield _row(member.name, member.role, term, revision) + (
            "  cut off" if member is cluster.cut_off else ""
        )
    yield ""
    problem = _problem(cluster, traffic)
    checked = f"{traffic.read_back} read back, {traffic.lost} lost"
    if problem or not traffic.is_checked:
        checked = "waiting to read them back"
    yield f"Writes: {len(traffic.acknowledged)} acknowledged, {checked}"
    if not problem and traffic.lost:
        problem = "Writes are missing, as happens if you wipe every disk or change their keys."
    yield from partition.report
    yield problem
    for member in cluster.members:
        if not member.process.running and (failure := member.process.wait_failure(0)):
            yield str(failure)
    yield "k: kill the leader   p: pause one   w: wipe a disk   s: start again   q: quit"
    yield f"c: reconnect {cluster.cut_off.name}" if cluster.cut_off else "c: cut the leader off"
    yield ""
    yield from cluster.events


def _row(name: str, role: str, term: object, revision: object) -> str:
    return f"{name:<7}{role:<10}{term:>4}{revision:>10}"


def _problem(cluster: DemoCluster, traffic: Traffic) -> str:
    """Return why the cluster takes no writes and what the user can do, or an empty string."""
    size = len(cluster.members)
    quorum = size // 2 + 1
    intact = [member for member in cluster.members if not member.is_wiped]
    available = sum(map(cluster.is_available, intact))
    if not intact:
        return "Every disk was wiped, so all data is lost. Press s to start an empty cluster."
    if len(intact) < quorum:
        return (
            f"No quorum: {size - len(intact)} of {size} disks were wiped. Self-repair needs a majority with"
            " its data, so a real cluster would now need an operator. Press q and run the demo again."
        )
    if available < quorum:
        return f"No quorum: it takes {quorum} of {size} members, with {available} available. Press s."
    if any(member.needs_login for member in cluster.members):
        return "The demo has no password. Run `kvorumctl --user root auth disable` to let it continue."
    return f"Requests are failing: {traffic.problem}" if traffic.problem else ""
