"""The JSON of the pages' calls, answers and errors.

Keys and values are strings with one character for each byte (Latin-1), so any bytes arrive unchanged. IDs are
hexadecimal strings, because a number of JavaScript has only 53 bits.

A stream has one line of JSON for each message. Its last line is an error, or ``null`` if it is complete.
An empty line is a sign of life.
"""

import json
import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any, Final, final

from kvorum import errors
from kvorum.base.golang import MAX_INT64
from kvorum.client import (
    AuthenticationError,
    CompactedError,
    DeadlineExceededError,
    EtcdError,
    PermissionDeniedError,
    UnavailableError,
)
from kvorum.client.member_errors import was_not_executed
from kvorum.diagnosis.inspect import NeedsKvorumError

type Answer = dict[str, Any]

_STATUSES: Final = {
    "invalid": 400,
    "access": 401,  # the access key is missing
    "login": 401,
    "origin": 403,
    "denied": 403,
    "read_only": 403,
    "conflict": 409,
    "outdated": 409,  # the same for members and leases
    "compacted": 410,
    "long_history": 413,
    "simulator": 500,
    "needs_kvorum": 501,
    "no_v2": 501,
    "refused": 502,  # any other error of a member
    "no_quorum": 503,
    "unavailable": 503,
    "uncertain": 503,  # a write may have happened
}
"""The HTTP status of each kind of error. ``static/texts/common.js`` has the advice for each kind."""
_KINDS: Final = (
    (NeedsKvorumError, "needs_kvorum"),
    (AuthenticationError, "login"),
    (PermissionDeniedError, "denied"),
    (CompactedError, "compacted"),
    (UnavailableError, "unavailable"),
    (DeadlineExceededError, "unavailable"),
)
_OPEN_CODES: Final = (
    errors.CANCELLED, errors.DEADLINE_EXCEEDED, errors.INTERNAL, errors.UNAVAILABLE, errors.UNKNOWN
)  # fmt: skip
"""The codes that leave open whether a write has happened."""
_REFUSALS: Final = (
    *(
        error.message
        for name, error in vars(errors).items()
        if name.startswith("ERR_") and error.code not in _OPEN_CODES
    ),
    errors.ERR_UNHEALTHY.message,
    "raft proposal dropped",
    "auth: ",
    "bcrypt: ",
    "membership: ",
)
"""How the texts begin that prove a refusal. etcd sends some of them with an open code."""
_REASONS: Final = {
    errors.ERR_UNHEALTHY.message: "a voter is down or has only just connected, so this could cost the quorum",
    errors.ERR_MEMBER_NOT_ENOUGH_STARTED.message: "too few voters would be running for a quorum",
    errors.ERR_LEARNER_NOT_READY.message: "the learner has not started, or has not caught up yet",
    errors.ERR_TOO_MANY_LEARNERS.message: "promote or remove a learner first",
    errors.ERR_REQUEST_TOO_MANY_REQUESTS.message: "the member is overloaded, or limits this user's rate",
    errors.ERR_NO_SPACE.message: "the database has reached its quota; see the overview",
    errors.ERR_CORRUPT.message: "the alarm CORRUPT is active; see the overview",
}
"""What the texts of etcd do not say."""


@final
class ConsoleError(Exception):
    """A call has failed. The page chooses its reaction by ``kind``, and shows the message."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(message)
        self.status: Final = _STATUSES[kind]
        self.answer: Final[Answer] = {"error": kind, "message": message}


def console_error(error: EtcdError, *, writes: bool = False) -> ConsoleError:
    """Return the error for the page. ``writes`` says whether the failed call was a write."""
    kind = next((kind for known, kind in _KINDS if isinstance(error, known)), "refused")
    message = error.message
    if writes and kind in ("refused", "unavailable"):
        if message.startswith(_REFUSALS) or was_not_executed("", message):
            kind = "refused"
        elif isinstance(error, UnavailableError) and error.unprocessed:
            kind = "unavailable"
        elif kind == "unavailable" or error.code in _OPEN_CODES:
            kind = "uncertain"
    return ConsoleError(kind, f"{message} ({_REASONS[message]})" if message in _REASONS else message)


@contextmanager
def before_write() -> Iterator[None]:
    """Enclose the reads that prepare a write. If they fail, it is certain that nothing has changed."""
    try:
        yield
    except EtcdError as error:
        answer = console_error(error).answer
        raise ConsoleError(answer["error"], f"nothing was changed: {answer['message']}") from None


def encode(answer: Answer) -> bytes:
    """Return an answer as one line of JSON."""
    text = json.dumps(answer, separators=(",", ":"), default=lambda data: data.decode("latin-1"))
    return text.encode() + b"\n"


def decode(body: bytes) -> object:
    """Return the JSON of a call, or None if it is invalid."""
    try:
        return json.loads(body)
    except ValueError, RecursionError:
        return None


class CallArguments:
    """A JSON object in a call. All methods raise ConsoleError for a missing or invalid field."""

    def __init__(self, fields: object) -> None:
        if not isinstance(fields, dict):
            raise ConsoleError("invalid", "the body is not a JSON object")
        self._fields: Final[dict[str, object]] = fields

    def __contains__(self, name: str) -> bool:
        return self._fields.get(name) is not None

    def data(self, name: str, default: bytes | None = None) -> bytes:
        if default is not None and name not in self._fields:
            return default
        return self._encoded(name, "latin-1")

    def key(self) -> bytes:
        """Return the field ``key``, which must not be empty."""
        if not (key := self.data("key")):
            raise ConsoleError("invalid", "the key is empty")
        return key

    def text(self, name: str) -> str:
        return self._encoded(name, "utf-8").decode()

    def revision(self, name: str, default: int | None = None) -> int:
        """Return a field with a revision, or with 0."""
        found = self._fields.get(name, default)
        if type(found) is not int or not 0 <= found <= MAX_INT64:
            raise ConsoleError("invalid", f"{name} is not a revision")
        return found

    def number(self, name: str, least: int, most: int) -> int:
        found = self._fields.get(name)
        if type(found) is not int or not least <= found <= most:
            raise ConsoleError("invalid", f"{name} is not a number from {least} to {most}")
        return found

    def flag(self, name: str) -> bool:
        """Return a field with true or false. A missing one is false."""
        found = self._fields.get(name, False)
        if not isinstance(found, bool):
            raise ConsoleError("invalid", f"{name} is not true or false")
        return found

    def choice[Choice: str](self, name: str, choices: Collection[Choice]) -> Choice:
        for choice in choices:
            if self._fields.get(name) == choice:
                return choice
        raise ConsoleError("invalid", f"{name} is not one of {', '.join(choices)}")

    def hex_id(self, name: str, *, signed: bool = False) -> int:
        """Return a field with the ID of a member, or with the signed ID of a lease."""
        if re.fullmatch("-?[0-9a-fA-F]{1,16}", digits := self.text(name)):
            least = -(1 << 63) if signed else 0
            if least <= (found := int(digits, 16)) < least + (1 << 64):
                return found
        raise ConsoleError("invalid", f"{name} is not a hexadecimal ID")

    def objects(self, name: str, most: int) -> list[CallArguments]:
        found = self._fields.get(name)
        if not isinstance(found, list) or len(found) > most or any(type(one) is not dict for one in found):
            raise ConsoleError("invalid", f"{name} is not a list of at most {most} objects")
        return [CallArguments(one) for one in found]

    def _encoded(self, name: str, encoding: str) -> bytes:
        found = self._fields.get(name)
        if not isinstance(found, str):
            raise ConsoleError("invalid", f"{name} is not a string")
        try:
            return found.encode(encoding)
        except UnicodeEncodeError:
            raise ConsoleError("invalid", f"{name} has a character outside {encoding}") from None
