"""The stream of points for the charts.

A member of Kvorum has recorded the last hour. Of other members, the console reads ``/metrics`` while the
stream is open. Each point has its ``age`` in ms, so the clocks of members and browsers need not agree.
"""

import asyncio
import time
from collections.abc import AsyncGenerator
from typing import Final, final

from kvorum.client import EtcdError
from kvorum.console import limits
from kvorum.console.calls import Answer
from kvorum.console.clusters import PageCall
from kvorum.console.pages import readings
from kvorum.console.pages.members import locate
from kvorum.diagnosis import inspect, metric_lines
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.members import LocatedMember
from kvorum.proto.inspect_pb2 import SamplesRequest, SamplesResponse


async def follow(call: PageCall) -> AsyncGenerator[Answer]:
    """Yield the members, each with its new ``points`` or a ``problem``."""
    sources: dict[int, _Source] = {}
    period_seconds = limits.FIRST_CHART_SECONDS
    while True:
        due = time.monotonic() + period_seconds
        located = await locate(call)
        sources = {one.member.id: sources.get(one.member.id) or _Source(call) for one in located}
        await asyncio.gather(*(sources[one.member.id].update(one) for one in located))
        yield {"members": [sources[one.member.id].describe(one) for one in located]}
        await asyncio.sleep(due - time.monotonic())
        period_seconds = limits.CHART_SECONDS


@final
class _Source:
    """Reads the metrics of one member."""

    def __init__(self, call: PageCall) -> None:
        self._call: Final = call
        self._request: Final = SamplesRequest()
        self._last: readings.Reading | None = None
        self._points: list[tuple[float, Answer]] = []
        """Those of the last update, each with the monotonic time of this process."""
        self._is_recorded = True
        self._problem = ""

    async def update(self, found: LocatedMember) -> None:
        self._points, self._problem = [], found.problem
        if found.problem:
            return
        try:
            self._is_recorded = await self._read_samples(found.endpoint)
            if not self._is_recorded:
                response = await metric_lines.fetch(found.endpoint, self._call.cluster.tls)
                now = time.monotonic()
                self._add(now, readings.from_metrics(response.body.decode("latin-1"), now))
        except EtcdError as error:
            self._problem = error.message
        except NoResponseError as error:
            self._problem = str(error)

    def describe(self, found: LocatedMember) -> Answer:
        now = time.monotonic()
        return {
            "id": f"{found.member.id:x}",
            "name": found.member.name[: limits.PREVIEW_BYTES].encode(),
            "problem": self._problem,
            "is_recorded": self._is_recorded,
            "has_latency": self._last is None or "read_latency" in self._last.timings,
            "points": [point | {"age": round(1000 * (now - taken))} for taken, point in self._points],
        }

    async def _read_samples(self, endpoint: str) -> bool:
        """Add the samples that are new. Return False if the member records no samples."""
        client = self._call.client.with_timeout(limits.STATUS_SECONDS)
        try:
            found = await inspect.ask(client, endpoint, "Inspect/Samples", self._request, SamplesResponse)
        except inspect.NeedsKvorumError:
            return False
        began = time.monotonic() - found.uptime_ms / 1000
        for sample in found.samples:
            self._add(began + sample.uptime_ms / 1000, readings.from_sample(sample, found.run))
            self._request.run, self._request.after_ms = found.run, sample.uptime_ms
        return True

    def _add(self, taken: float, reading: readings.Reading) -> None:
        self._points.append((taken, readings.point(self._last, reading)))
        self._last = reading
