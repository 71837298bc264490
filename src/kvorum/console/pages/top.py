"""The clients that cause the load."""

from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.diagnosis.top import ask_members, grouped, split_consoles


async def busiest(call: PageCall) -> Answer:
    """Return the load of the last ``seconds`` (about ten) on all members. It needs the role root.

    ``rows`` are by client, address, method and prefix; ``clients`` only by the first two. Both have the
    busiest first, and the fields of ``diagnosis.top.GroupLoad``; names are bytes, as keys are.
    ``row_count`` also counts the rows that are left out. ``problems`` has the ``member`` and the ``problem``
    of each that has not answered. The calls of consoles are in no row; ``console_requests`` is their rate.
    """
    reports, of_consoles = split_consoles(await ask_members(call.client, await locate(call)))
    rows, clients = grouped(reports), grouped(reports, ("client", "address"))
    return {
        "seconds": round(reports.seconds, 1),
        "rows": [row._asdict() for row in rows[: limits.TOP_ROWS]],
        "row_count": len(rows),
        "console_requests": round(sum(row.requests for row in grouped(of_consoles)), 2),
        "clients": [row._asdict() for row in clients[: limits.TOP_ROWS]],
        "problems": [{"member": name, "problem": problem} for name, problem in reports.problems],
    }
