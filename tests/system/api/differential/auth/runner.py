"""Run a program on both servers and describe the first difference."""

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, final

from tests.system.api.differential.auth.programs import LOG_IN
from tests.system.api.differential.auth.servers import ENDED, NOBODY, Server, ServerPair, Step


@final
class Runner:
    """Runs one program after another on cleaned servers. After a difference, it starts new servers."""

    def __init__(self, folder: Path) -> None:
        self._folder: Final = folder
        self._pairs = 1
        self._servers = ServerPair(folder / "1")
        self.compared = 0
        self.decisions: Final[Counter[tuple[str, bool]]] = Counter()
        """How often etcd has denied (True) or not denied (False) each method to users other than root."""

    def run(self, program: Sequence[Step]) -> str | None:
        """Run a program. Returns a description of the first difference, or None."""
        for server in self._servers:
            server.clean()
        for number, step in enumerate(program):
            difference = self._step(step)
            if difference is not None:
                self._servers.close()
                self._pairs += 1
                self._servers = ServerPair(self._folder / str(self._pairs))
                done = "\n".join(f"  {at}: {each}" for at, each in enumerate(program[: number + 1]))
                return f"step {number} differs:\n{done}\n{difference}"
        return None

    def close(self) -> None:
        """Stop the servers."""
        self._servers.close()

    def _step(self, step: Step) -> str | None:
        self.compared += 1
        perform = _log_in if step.method == LOG_IN else Server.call
        one, other = (perform(server, step) for server in self._servers)
        if step.actor not in ("root", NOBODY):
            self.decisions[step.method, one == ENDED or "permission denied" in str(one)] += 1
        return None if one == other else f"  etcd: {one}\n  kvorum: {other}"


def _log_in(server: Server, step: Step) -> object:
    request: Any = step.request
    return server.log_in(request.name, request.password)
