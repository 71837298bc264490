"""A base for tests that answer requests to other members in memory."""

from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass
class Answer:
    """A member's response."""

    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    def header(self, name: str) -> str:
        return self.headers.get(name, "")


class UnexpectedRequests:
    """Fails at each request. A test overrides the methods that its subject may call."""

    async def get(
        self, url: str, path: str, *, headers: Sequence[tuple[str, str]] = (), timeout_seconds: float = 5.0
    ) -> Answer:
        raise AssertionError(f"unexpected GET {url}{path}")

    async def post(
        self,
        url: str,
        path: str,
        body: bytes = b"",
        *,
        headers: Sequence[tuple[str, str]] = (),
        timeout_seconds: float = 5.0,
        repeatable: bool = False,
    ) -> Answer:
        raise AssertionError(f"unexpected POST {url}{path}")
