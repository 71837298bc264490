"""The clients that cause the load, and the recent slow requests."""

from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.diagnosis import slow, top


async def busiest(call: PageCall) -> Answer:
    """Return the load of the last ``seconds`` (about ten) on all members. It needs the role root.

    ``rows`` are by client, address, method and prefix; ``clients`` only by the first two. Both have the
    busiest first, and the fields of ``diagnosis.top.GroupLoad``; names are bytes, as keys are.
    ``row_count`` also counts the rows that are left out. ``problems`` has the ``member`` and the ``problem``
    of each that has not answered. The calls of consoles are in no row; ``console_requests`` is their rate.
    """
    reports, of_consoles = top.split_consoles(await top.ask_members(call.client, await locate(call)))
    rows, clients = top.grouped(reports), top.grouped(reports, ("client", "address"))
    return {
        "seconds": round(reports.seconds, 1),
        "rows": [row._asdict() for row in rows[: limits.TOP_ROWS]],
        "row_count": len(rows),
        "console_requests": round(sum(row.requests for row in top.grouped(of_consoles)), 2),
        "clients": [row._asdict() for row in clients[: limits.TOP_ROWS]],
        "problems": [{"member": name, "problem": problem} for name, problem in reports.problems],
    }


async def list_slow(call: PageCall) -> Answer:
    """Return the slow ``requests``, newest first, and the ``members`` that were asked. Only root may call.

    A request has ``member``, ``time_ms``, ``method``, ``key``, ``range_end``, ``user``, ``certificate``,
    ``address``, ``result``, ``response_bytes`` and ``seconds``. ``steps`` has the seconds in ``queue``,
    ``consensus``, ``disk``, ``apply`` and ``sending``, and ``cause`` names the longest. A member has its
    ``name``, the ``total`` of its slow requests, its ``threshold_seconds``, and a ``problem`` or "".
    ``groups`` has the fields of ``diagnosis.slow.SlowGroup`` for each caller and method.
    """
    found = await slow.slow_requests(call.client, await locate(call))
    return {
        "requests": [one._asdict() for one in found.requests],
        "groups": [one._asdict() for one in slow.grouped(found.requests)],
        "members": [one._asdict() for one in found.members],
    }
