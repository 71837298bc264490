"""The steps of a program: each sends something to one server and returns what must be equal on both.

Steps use revisions and leases as the program counts them. The ``Side`` that runs them converts these to the
server's. A step whose result would depend on chance is left out on both sides, for example a wait whose start
cannot be observed. Both sides decide alike, because they decide from equal responses.
"""

from dataclasses import dataclass
from typing import Protocol

from google.protobuf.message import Message

from tests.system.api.differential.side import Side


class Step(Protocol):
    """One action of a client."""

    def perform(self, side: Side) -> object:
        """Run the step. Returns what must be equal on both servers. Raises StuckError."""
        ...


def text_of(request: Message) -> str:
    """Return a request as one line."""
    return " ".join(str(request).split())


@dataclass(frozen=True)
class Call:
    """A unary call: ``package.Service/Method`` and its request."""

    method: str
    request: Message

    def perform(self, side: Side) -> object:
        return side.call(self.method, self.request)

    def __str__(self) -> str:
        return f"{self.method.rpartition('/')[2]}({text_of(self.request)})"


@dataclass(frozen=True)
class RawCall:
    """A unary call whose body may be undecodable."""

    method: str
    body: bytes

    def perform(self, side: Side) -> object:
        return side.call_raw(self.method, self.body)

    def __str__(self) -> str:
        return f"{self.method.rpartition('/')[2]}(bytes {self.body.hex()})"
