"""What the runner needs to know about a program, and what a program tells the runner."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Store:
    """The members that a program uses: all listen on 127.0.0.1, without TLS and authentication."""

    addresses: Sequence[str]  # "127.0.0.1:2379", one of each member; API v2 is enabled
    control: str = ""  # a URL for requests to stop members (``control.py``)

    @property
    def urls(self) -> list[str]:
        return [f"http://{address}" for address in self.addresses]


@dataclass(frozen=True)
class Outcome:
    """The results of a program's own tests, or of the steps that it was led through.

    Tests are left out that can't run here or fail against etcd too, each as "name: reason".
    """

    passed: int
    failed: Sequence[str] = ()  # the names of the failed tests
    left_out: Sequence[str] = ()


@dataclass(frozen=True)
class Program:
    """A program of others. Its files are below ``tests/system/ecosystem/<directory>``.

    ``install`` and ``run`` are called in a process of their own. The program's log has what this process and
    those below it print. All of them end with it.
    """

    name: str  # as in the table: "Patroni (v3 gateway)"
    needs: Sequence[str]  # executables; the program is left out if one of them is missing
    install: Callable[[Path], None]  # installs it into this directory, which is kept; called before each run
    run: Callable[[Path, Store, Path], Outcome]  # (installed, the members, an empty directory for its data)
    version: str = ""  # for the table
    flags: Sequence[str] = ()  # flags of its members
    starts_members: bool = False  # by itself: then it runs once, with a store that has no addresses
    limit_seconds: float = 600.0  # for the installation, and for each run

    @property
    def slug(self) -> str:
        """The name as that of a directory."""
        return "-".join("".join(char if char.isalnum() else " " for char in self.name.lower()).split())
