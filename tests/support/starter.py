"""Fast starts of Kvorum, by forks of processes that have imported the server (``fork_server.py``)."""

import itertools
import os
import subprocess
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Final, final

from kvorum.member.process.fork_client import Starter

STARTERS: Final = 3
"""Each starter has a different hash seed, so that the members of a cluster iterate over sets differently."""

_RUN_SECONDS: Final = 60.0
_turns: Final = itertools.count()


def can_start(env: Mapping[str, str]) -> bool:
    """Return whether a fork can use these variables. Others may be read before or during the imports."""
    return all(name.startswith(("ETCD_", "KVORUM_")) for name in env)


@final
class Copy:
    """A member started by a starter, with the methods of ``subprocess.Popen`` that the tests use."""

    def __init__(
        self,
        arguments: Sequence[str],
        env: Mapping[str, str],
        cwd: Path,
        outputs: tuple[int, int] | None = None,
    ) -> None:
        """Start a member with ``arguments``. Without ``outputs``, its output can be read from ``stdout``."""
        output, member_output = os.pipe()
        nothing = os.open(os.devnull, os.O_RDONLY)
        standard = (nothing, *(outputs or (member_output, member_output)))
        starter = _starter(next(_turns) % STARTERS, os.environ.get("PYTHONMALLOC"))
        process = starter.start(arguments, env, str(cwd), standard)
        os.close(member_output)
        os.close(nothing)
        self.stdout: Final[IO[bytes]] = os.fdopen(output, "rb")
        self.pid: Final = process.pid
        self.poll: Final = process.poll
        self.wait: Final = process.wait
        self.send_signal: Final = process.send_signal


def run(arguments: Sequence[str], env: Mapping[str, str], cwd: Path) -> subprocess.CompletedProcess[str]:
    """Run a ``kvorum`` command that ends by itself, like ``subprocess.run``."""
    with TemporaryFile("w+") as output, TemporaryFile("w+") as errors:
        copy = Copy(["kvorum", *arguments], env, cwd, (output.fileno(), errors.fileno()))
        copy.stdout.close()
        status = copy.wait(_RUN_SECONDS)
        output.seek(0)
        errors.seek(0)
        return subprocess.CompletedProcess(list(arguments), status, output.read(), errors.read())


@cache
def _starter(_number: int, _allocator: str | None) -> Starter:
    """Return a starter, which ends with this process. Its forks keep the allocator with which it began."""
    return Starter()
