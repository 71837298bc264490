"""Calls about the space that keys take: a survey of a branch, and the bytes of the tree's rows."""

import time
from collections.abc import AsyncGenerator
from contextlib import aclosing

from kvorum.client import KeyRange, prefix
from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import KeptResponse, PageCall
from kvorum.diagnosis import other_data
from kvorum.diagnosis.listing import branch_of
from kvorum.diagnosis.readable import NO_END, readable_parts
from kvorum.diagnosis.space import Survey, Usage, described, end_of_branch, measure


async def survey(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield what fills the space below ``prefix`` (default: all keys), by ``separator`` (default: ``/``).

    Messages with ``progress`` have the keys that are ``done``, and their ``total``. The last message has:

    - ``total``, and the lists ``prefixes``, ``largest_keys`` and ``most_versions``. Each item has ``key``,
      ``keys``, ``current_bytes``, ``history_bytes``, ``deleted_keys`` and ``versions``. A prefix also has its
      ``depth`` in the list (see ``Space``). Long keys are cut.
    - ``has_history``: false for etcd. Then ``history_bytes`` and ``deleted_keys`` are null.
    - ``is_partial``: whether the user may read only some of the keys.
    - ``crowded``: the prefixes with very many keys, as the ``rows`` of ``sizes``.
    - ``other_data``: without a prefix, the ``kind``, ``records`` and ``size_bytes`` of what is not a key.
    - ``age_seconds``: a result with keys is used again for a multiple of its time, unless ``fresh`` is set.
    """
    branch, separator = call.data("prefix", b""), call.data("separator", b"/")
    parts = await readable_parts(call.client, call.user.account, prefix(branch))
    others = {
        "other_data": [] if branch else [one._asdict() for one in await other_data.measure(call.client)]
    }
    surveys, question = call.cluster.surveys, (branch, separator, *parts)
    kept, began = surveys.get(question), time.monotonic()
    if kept and began < kept.until and not call.flag("fresh"):
        yield kept.answer | others | {"age_seconds": round(began - kept.made)}
        return
    total = sum([await call.client.count(part, serializable=True) for part in parts])
    found, reported = Survey(branch, separator, limits.SURVEY_ROWS), began
    async with aclosing(measure(call.client, parts)) as batches:
        async for sizes in batches:
            found.add(sizes)
            if time.monotonic() > reported + limits.GATHER_SECONDS:
                reported = time.monotonic()
                yield {"progress": {"done": min(found.total.keys, total), "total": total}}
    space = found.finish()
    answer: Answer = described(space, lambda key: key[: limits.SURVEY_KEY_BYTES]) | {
        "is_partial": parts != [prefix(branch)],
        "crowded": [_row(usage, space.has_history) for usage in found.crowded],
    }
    now = time.monotonic()
    if total and len(branch) + len(separator) <= limits.SURVEY_KEY_BYTES:
        surveys.pop(question, None)
        keep_seconds = min(limits.SURVEY_REST_FACTOR * (now - began), limits.SURVEY_KEPT_SECONDS)
        surveys[question] = KeptResponse(answer, now, now + keep_seconds)
        if len(surveys) > limits.SURVEYS:
            del surveys[next(iter(surveys))]
    yield answer | others | {"age_seconds": 0}


async def sizes(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the sizes of the rows of the branch ``prefix`` in ``ranges``, from ``first`` to ``last``.

    Each message has ``rows`` with ``key``, ``current_bytes`` and ``history_bytes``, which is null for etcd.
    """
    branch, separator = call.data("prefix"), call.data("separator")
    parts = []
    for rows in call.objects("ranges", limits.SIZED_RANGES):
        last = rows.data("last")
        end = prefix(last).end if branch_of(last, len(branch), separator) else last + b"\0"
        parts.append(KeyRange(rows.data("first") or NO_END, end))
    found: list[Usage] = []
    has_history = True
    async with aclosing(measure(call.client, parts)) as batches:
        async for batch in batches:
            keys, start, has_history = batch.keys, 0, batch.has_history
            while start < len(keys):
                below = branch_of(keys[start], len(branch), separator)
                stop = end_of_branch(keys, start, len(keys), below) if below else start + 1
                if not found or found[-1].key != (below or keys[start]):
                    found.append(Usage(below or keys[start]))
                found[-1].add(batch, start, stop)
                start = stop
            if complete := [_row(usage, has_history) for usage in found[:-1] if usage.keys]:
                yield {"rows": complete}
            del found[:-1]
    yield {"rows": [_row(usage, has_history) for usage in found if usage.keys]}


def _row(usage: Usage, has_history: bool) -> Answer:
    history = usage.history_bytes if has_history else None
    return {"key": usage.key, "current_bytes": usage.current_bytes, "history_bytes": history}
