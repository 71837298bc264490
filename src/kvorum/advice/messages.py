"""Findings as the messages that ``kvorumctl doctor`` reads, and back.

A message has a wait as data, and also its words, which are all that release 0.4.0 sends or reads.
"""

from collections.abc import Iterable

from kvorum.advice.findings import Finding
from kvorum.advice.obstacles import Obstacle
from kvorum.advice.remedies import Remedy, RemedyKind
from kvorum.proto import checkup_pb2 as pb


def encodable(text: str) -> str:
    """Replace what protobuf refuses, such as the bytes of a file name that are no UTF-8."""
    return text.encode(errors="replace").decode()


def problem_messages(problems: Iterable[Finding], now: float, *, is_root: bool) -> list[pb.CurrentProblem]:
    return [
        pb.CurrentProblem(
            kind=one.kind,
            summary=encodable(one.summary),
            cause=encodable(one.cause) if is_root else "",
            advice=encodable(one.advice),
            is_urgent=one.is_urgent,
            age_seconds=now - one.since,
            wait=wait_message(one),
        )
        for one in problems
    ]


def conclusion_message(found: Finding, *, is_root: bool) -> pb.Conclusion:
    return pb.Conclusion(
        kind=found.kind,
        member=encodable(found.member),
        headline=encodable(found.summary),
        advice=encodable(found.advice),
        cause=encodable(found.cause) if is_root else "",
    )


def wait_message(found: Finding) -> pb.Wait | None:
    remedies = (
        pb.Remedy(kind=one.kind.name, names=map(encodable, one.names), option=encodable(one.option))
        for one in found.remedies
    )
    return found.obstacle and pb.Wait(obstacle=found.obstacle.name, remedies=remedies)


def remedies_in(wait: pb.Wait) -> tuple[Remedy, ...]:
    """Return the remedies of a message, or none if one is from a later release. Its words then count."""
    try:
        return tuple(Remedy(RemedyKind[one.kind], tuple(one.names), one.option) for one in wait.remedies)
    except KeyError:
        return ()


def obstacle_named(name: str) -> Obstacle | None:
    """Return the obstacle that another process has sent, if this release knows it."""
    return Obstacle.__members__.get(name)
