"""The recent slow requests of all members (``diagnosis/slow.py``)."""

from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages.members import locate
from kvorum.diagnosis.slow import grouped, slow_requests


async def list_slow(call: PageCall) -> Answer:
    """Return the slow ``requests``, newest first, and the ``members`` that were asked. Only root may call.

    A request has ``member``, ``time_ms``, ``method``, ``key``, ``range_end``, ``user``, ``certificate``,
    ``address``, ``result``, ``response_bytes`` and ``seconds``. ``steps`` has the seconds in ``queue``,
    ``consensus``, ``disk``, ``apply`` and ``sending``, and ``cause`` names the longest. A member has its
    ``name``, the ``total`` of its slow requests, its ``threshold_seconds``, and a ``problem`` or "".
    ``groups`` has the fields of ``diagnosis.slow.SlowGroup`` for each caller and method.
    """
    found = await slow_requests(call.client, await locate(call))
    return {
        "requests": [one._asdict() for one in found.requests],
        "groups": [one._asdict() for one in grouped(found.requests)],
        "members": [one._asdict() for one in found.members],
    }
