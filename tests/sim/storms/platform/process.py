"""A process whose memory can run out, and whose turns can take time."""

import asyncio
import contextvars
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, final

from kvorum.runtime.out_of_memory import has_ended_callback
from kvorum.sim.platform.loop import SimulatedLoop
from kvorum.sim.platform.process import Process
from tests.sim.storms.faults.memory import is_injected

if TYPE_CHECKING:
    from tests.sim.storms.member import StormMember


@final
class StormProcess(Process):
    """One run of a member's program in a storm."""

    def __init__(
        self,
        loop: SimulatedLoop,
        rate: float,
        after: Callable[[], None],
        member: StormMember,
        turn_seconds: float,
    ) -> None:
        """One turn of the loop takes ``turn_seconds``, and so does a callback without a delay."""
        super().__init__(loop, rate, after, member)
        self._member: Final = member
        self._turn_seconds: Final = turn_seconds
        self.busy_seconds = 0.0
        """How much longer each turn takes at the moment, as if the member had other work."""

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        """Call ``callback`` after ``delay`` seconds, or after one turn if there is no delay."""
        delay = delay or self._turn_seconds + self.busy_seconds
        return super().call_later(delay, callback, *args, context=context)

    def _step(self, handle: asyncio.Handle) -> None:
        self._member.memory.run(handle._run)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """End the run at an error, unless that is an injected lack of memory."""
        if not is_injected(context.get("exception")):
            super().call_exception_handler(context)
        elif self.alive and has_ended_callback(context):  # as ``member/process/lifecycle.py``
            self._member.fail(context["exception"])
