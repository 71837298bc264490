"""kvorumctl in the test's process, the real etcdctl, and members of etcd for both."""

import io
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvorum.tools.ctl.main import main
from tests.support import process
from tests.support.process import Member, serving


@dataclass(frozen=True)
class Done:
    """A command's output. ``error`` is stderr without etcdctl's log lines and repetitions."""

    status: int
    stdout: bytes
    error: list[str]


Run = Callable[..., Done]


def said(stderr: str) -> list[str]:
    """Return the lines of stderr that are not log lines, without duplicates."""
    lines = [line for line in stderr.splitlines() if line and not line.startswith("{")]
    return list(dict.fromkeys(lines))


@pytest.fixture
def kvorumctl(capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch) -> Run:
    """Return a function that runs kvorumctl with the given words."""

    def run(*words: str, stdin: bytes = b"", variables: Mapping[str, str] | None = None) -> Done:
        capfdbinary.readouterr()
        with monkeypatch.context() as patch:
            patch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin)))
            for name, value in (variables or {}).items():
                patch.setenv(name, value)
            status = main(words)
        captured = capfdbinary.readouterr()
        return Done(status, captured.out, said(captured.err.decode()))

    return run


@pytest.fixture(scope="session")
def etcds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    """Two etcd members, each a cluster of its own."""
    folder: Path = tmp_path_factory.mktemp("etcds")
    with serving([Member(process.etcd(), folder / name) for name in ("a.etcd", "b.etcd")]) as members:
        yield members
