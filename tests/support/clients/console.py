"""A running console, and the calls that its pages make."""

import http.client
import json
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from itertools import takewhile
from typing import Any, Final, final
from urllib.parse import urlsplit

import psutil

from tests.support import process

_RESPONSE_SECONDS: Final = 60.0


class RefusedCallError(AssertionError):
    """The console has answered with an error. The text is ``<status> <kind>: <message>``."""


class ServedConsole:
    """A console at an address.

    Keys and values in answers are strings with one character for each byte. Calls also take ``bytes``.
    """

    def __init__(self, address: str) -> None:
        self.address: Final = address
        parts = urlsplit(address)
        self.authority: Final = parts.netloc
        self.headers: Final = {"Authorization": f"Bearer {parts.fragment.removeprefix('access=')}"}

    def address_of(self, route: str) -> str:
        """Return the address that opens a page, with the access key if there is one."""
        return f"{self.address}{'' if '#' in self.address else '#'}/{route}"

    @contextmanager
    def request(
        self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> Iterator[http.client.HTTPResponse]:
        """Send a request with only these headers, on a connection of its own."""
        with closing(http.client.HTTPConnection(self.authority, timeout=_RESPONSE_SECONDS)) as connection:
            connection.request(method, path, body, dict(headers or {}))
            with connection.getresponse() as response:
                yield response

    def call(self, name: str, *, login: str = "", **fields: object) -> Any:
        """Return the answer to a call. Raises RefusedCallError."""
        with self.stream(name, login=login, **fields) as answers:
            return next(answers)

    @contextmanager
    def stream(self, name: str, *, login: str = "", **fields: object) -> Iterator[Iterator[Any]]:
        """Open a stream of messages. Raises RefusedCallError."""
        body = json.dumps(fields, default=lambda data: data.decode("latin-1")).encode()
        headers = self.headers | ({"Console-Login": login} if login else {})
        with self.request("POST", f"/console/api/{name}", body, headers) as response:
            if response.status != 200:
                refusal = json.load(response)
                raise RefusedCallError(f"{response.status} {refusal['error']}: {refusal['message']}")
            yield takewhile(
                lambda message: message is not None, map(json.loads, filter(bytes.strip, response))
            )

    def log_in(self, user: str, password: str) -> str:
        """Return the ID of a new login."""
        return str(self.call("login", user=user, password=password)["login"])


def console_of(member: process.Member) -> ServedConsole:
    """Return the console that a member serves."""
    return ServedConsole(f"{member.url}/console/")


@final
class Console(ServedConsole):
    """``kvorum console`` on a free port. As a context manager, it ends and must have logged no fault."""

    def __init__(
        self,
        *flags: str,
        env: Mapping[str, str] | None = None,
        command: Sequence[str] = process.kvorum().command,
    ) -> None:
        self.process: Final = subprocess.Popen(
            [*command, "console", "--listen-addr=:0", *flags],
            env=process.clean_environment(env or {}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert self.process.stdout is not None
        address = self.process.stdout.readline().strip()
        assert address, self.process.communicate()[1]
        super().__init__(address)

    def __enter__(self) -> Console:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process.returncode is None:
            logged = self.stop(signal.SIGTERM)
            assert logged.count("\n") == 1, logged

    def stop(self, number: signal.Signals) -> str:
        """End the process with a signal, and return its stderr."""
        self.process.send_signal(number)
        return self.process.communicate(timeout=_RESPONSE_SECONDS)[1]


def has_ended(child: psutil.Process) -> bool:
    try:
        return child.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True
