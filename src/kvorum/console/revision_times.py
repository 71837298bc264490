"""The revision at a time. Each member of Kvorum records its own revisions since its start."""

from contextlib import suppress
from datetime import UTC, datetime

from kvorum.base.golang import MAX_INT64
from kvorum.client import EtcdError
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall
from kvorum.console.members import locate
from kvorum.diagnosis import inspect
from kvorum.proto.inspect_pb2 import RevisionAtRequest, RevisionAtResponse


async def revision_at(call: PageCall) -> Answer:
    """Return the newest recorded ``revision`` at or before ``time``, and its time. Both are ms since 1970.

    All members are asked, because one of them may have restarted since, or was behind at that time.
    """
    request = RevisionAtRequest(time_ms=call.number("time", -MAX_INT64, MAX_INT64))
    answers = []
    for endpoint in filter(None, [one.endpoint for one in await locate(call)]):
        with suppress(EtcdError):
            answers.append(
                await inspect.ask(call.client, endpoint, "Inspect/RevisionAt", request, RevisionAtResponse)
            )
    if not answers:  # this call raises the reason
        answers.append(
            await inspect.ask(call.client, None, "Inspect/RevisionAt", request, RevisionAtResponse)
        )
    found = max(answers, key=lambda answer: (answer.revision, -answer.time_ms))
    if not found.revision:
        first = datetime.fromtimestamp(found.time_ms // 1000 + 1, UTC)
        raise ConsoleError("invalid", f"the record of times begins at {first:%Y-%m-%d %H:%M:%S} UTC")
    return {"revision": found.revision, "time": found.time_ms}
