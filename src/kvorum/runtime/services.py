"""The list of a member's services, which start in order and stop in reverse order."""

from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final, final

from kvorum.runtime.tasks import Tasks
from kvorum.telemetry.logging import Logger

type Step = Callable[[], Awaitable[object] | None]


@final
class Services:
    """A service may use all services before it, both in its ``start`` and in its ``stop``."""

    def __init__(self, log: Logger) -> None:
        self._log: Final = log
        self._starts: Final[deque[Step]] = deque()
        self._stops: Final[list[tuple[str, Step]]] = []

    def add(self, name: str, *, start: Step | None = None, stop: Step | None = None) -> None:
        """Append a service. Its ``stop`` must also work if its ``start`` has failed or was never called."""
        if start is not None:
            self._starts.append(start)
        if stop is not None:
            self._stops.append((name, stop))

    def add_task(self, name: str, work: Callable[[], Coroutine[Any, Any, object]]) -> None:
        tasks = Tasks(self._log)

        def start() -> None:
            tasks.spawn(work())

        self.add(name, start=start, stop=tasks.stop)

    async def start(self) -> None:
        """Start the services in order. After an error, the caller must still call ``stop``."""
        while self._starts:
            await _run(self._starts.popleft())

    async def stop(self) -> None:
        """Stop all services, also after one has failed. Each failure is logged, and the first is raised."""
        self._starts.clear()
        errors: list[Exception] = []
        while self._stops:
            name, stop = self._stops.pop()
            try:
                await _run(stop)
            except Exception as error:
                self._log.error("failed to stop a service", service=name, error=error)
                errors.append(error)
        if errors:
            raise errors[0]


async def _run(step: Step) -> None:
    if (running := step()) is not None:
        await running
