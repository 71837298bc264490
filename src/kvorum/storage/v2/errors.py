"""The errors of the v2 API: code, text, cause and index.

Clients compare codes, texts and HTTP statuses, so a test checks them against ``tests/facts/v2_errors.csv``.
Source: etcd 3.4.23 ``etcdserver/api/v2error``.
"""

from collections.abc import Iterator
from typing import Final, final

from kvorum.base.go_json import json_pieces, json_string

KEY_NOT_FOUND: Final = 100
TEST_FAILED: Final = 101
NOT_FILE: Final = 102
NOT_DIR: Final = 104
NODE_EXIST: Final = 105
KEY_IS_PRESERVED: Final = 106
ROOT_READ_ONLY: Final = 107
DIR_NOT_EMPTY: Final = 108
UNAUTHORIZED: Final = 110
PREV_VALUE_REQUIRED: Final = 201
TTL_NAN: Final = 202
INDEX_NAN: Final = 203
INVALID_FIELD: Final = 209
INVALID_FORM: Final = 210
REFRESH_VALUE: Final = 211
REFRESH_TTL_REQUIRED: Final = 212
RAFT_INTERNAL: Final = 300
EVENT_INDEX_CLEARED: Final = 401

MESSAGES: Final = {
    KEY_NOT_FOUND: "Key not found",
    TEST_FAILED: "Compare failed",
    NOT_FILE: "Not a file",
    NOT_DIR: "Not a directory",
    NODE_EXIST: "Key already exists",
    KEY_IS_PRESERVED: "The prefix of given key is a keyword in etcd",
    ROOT_READ_ONLY: "Root is read only",
    DIR_NOT_EMPTY: "Directory not empty",
    UNAUTHORIZED: "The request requires user authentication",
    PREV_VALUE_REQUIRED: "PrevValue is Required in POST form",
    TTL_NAN: "The given TTL in POST form is not a number",
    INDEX_NAN: "The given index in POST form is not a number",
    INVALID_FIELD: "Invalid field",
    INVALID_FORM: "Invalid POST form",
    REFRESH_VALUE: "Value provided on refresh",
    REFRESH_TTL_REQUIRED: "A TTL must be provided on refresh",
    RAFT_INTERNAL: "Raft Internal Error",
    EVENT_INDEX_CLEARED: "The event in requested index is outdated and cleared",
}

STATUSES: Final = {
    KEY_NOT_FOUND: 404,
    NOT_FILE: 403,
    DIR_NOT_EMPTY: 403,
    UNAUTHORIZED: 401,
    TEST_FAILED: 412,
    NODE_EXIST: 412,
    RAFT_INTERNAL: 500,
}
"""HTTP statuses. All other errors have 400."""


@final
class V2Error(Exception):
    """An error of the v2 API: its code, its cause, and the store's index (0 if unknown)."""

    def __init__(self, code: int, cause: str = "", index: int = 0) -> None:
        super().__init__(code, cause, index)
        self.code: Final = code
        self.cause: Final = cause
        self.index: Final = index

    @property
    def message(self) -> str:
        return MESSAGES[self.code]

    @property
    def status(self) -> int:
        return STATUSES.get(self.code, 400)

    def __str__(self) -> str:
        return f"{self.message} ({self.cause})"

    @property
    def value_size(self) -> int:
        """The number of the cause's characters. It may contain two values."""
        return len(self.cause)

    def to_json(self, trim: str = "", end: str = "") -> bytes:
        """Return the response's body, followed by ``end``. ``trim`` is removed from the cause's beginning."""
        return ("".join(self.in_pieces(trim)) + end).encode()

    def in_pieces(self, trim: str = "") -> Iterator[str]:
        yield f'{{"errorCode":{self.code},"message":{json_string(self.message)}'
        cause = self.cause.removeprefix(trim)
        if cause:
            yield ',"cause":'
            yield from json_pieces(cause)
        yield f',"index":{self.index}}}'
