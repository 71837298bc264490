"""A member's problems as the messages that ``kvorumctl doctor`` reads."""

from kvorum.proto import checkup_pb2 as pb
from kvorum.telemetry.problems import Problems


def encodable(text: str) -> str:
    """Replace what protobuf refuses, such as the bytes of a file name that are no UTF-8."""
    return text.encode(errors="replace").decode()


def problem_messages(problems: Problems, now: float, *, is_root: bool) -> list[pb.CurrentProblem]:
    """Return the current problems, with their causes only for root."""
    return [
        pb.CurrentProblem(
            kind=kind,
            summary=encodable(summary),
            cause=encodable(cause) if is_root else "",
            advice=encodable(advice),
            is_urgent=is_urgent,
            age_seconds=now - since,
        )
        for kind, summary, cause, advice, is_urgent, since in problems.current()
    ]
