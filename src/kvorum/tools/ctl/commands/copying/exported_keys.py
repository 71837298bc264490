"""The JSON that ``export`` writes and ``import`` reads.

A record has ``key`` and ``value`` in Base64, or in the text form as text. There, bytes that are not UTF-8 are
in ``key_base64`` or ``value_base64``. The input is a sequence of records, lists of records, and responses
from ``get -w json``.
"""

import base64
import json
import re
from collections.abc import Iterator
from typing import Any, Final, final

from kvorum.base.golang import json_text, quote
from kvorum.proto import kv_pb2 as mvccpb
from kvorum.tools.cli.errors import EXIT_INVALID_INPUT, CtlError
from kvorum.tools.ctl.response_format import to_plain

_CONTENT: Final = re.compile(r"[^\s\ufeff]")
"""Files that were joined have byte order marks in the middle."""


def exported_line(pair: mvccpb.KeyValue, *, is_text: bool) -> str:
    """Return the record of a key. It always has a value, so that ``import`` can notice a missing one."""
    if not is_text:
        fields = to_plain(pair)
        fields.setdefault("value", "")
        return json_text(fields)
    texts = {}
    for name, data in (("key", pair.key), ("value", pair.value)):
        try:
            texts[name] = data.decode()
        except UnicodeDecodeError:
            texts[f"{name}_base64"] = base64.b64encode(data).decode()
    return json.dumps(texts, ensure_ascii=False, separators=(",", ":"))


@final
class ExportedKeys:
    """The whole input of ``import``, checked. Raises CtlError with the line of the first mistake."""

    def __init__(self, data: bytes, *, is_text: bool) -> None:
        self._is_text: Final = is_text
        self.values: Final[dict[bytes, bytes]] = {}
        self.warnings: Final[dict[str, str]] = {}
        """Each warning, and the first place that caused it."""
        for line, document in _documents(_decoded(data)):
            place = f"line {line}"
            is_response = isinstance(document, dict) and ("kvs" in document or "header" in document)
            records = self._records_of_response(document, place) if is_response else document
            if isinstance(records, list):
                for number, record in enumerate(records, 1):
                    self._add(record, f"item {number} of the list in {place}")
            else:
                self._add(records, place)

    def _records_of_response(self, response: dict[str, Any], place: str) -> list[Any]:
        records = response.get("kvs", [])
        if self._is_text:
            raise _invalid(f"{place} is from get -w json, which prints Base64: leave out --text")
        if not isinstance(records, list) or not all(isinstance(record, dict) for record in records):
            raise _invalid(f"{place} has no list of keys in kvs")
        # A response leaves out empty values. Importing that of --keys-only would empty each key.
        if (records or response.get("count")) and not any("value" in record for record in records):
            raise _invalid(f"{place} has no values, as after --keys-only; export can copy empty values")
        if response.get("more"):
            self.warnings.setdefault("has only a part of the keys, because get had a --limit", place)
        return [{"value": "", **record} for record in records]

    def _add(self, record: Any, place: str) -> None:
        if not isinstance(record, dict):
            raise _invalid(f"{place} is not an exported key: it is not a JSON object")
        key, value = self._field(record, "key", place), self._field(record, "value", place)
        if not key:
            raise _invalid(f"{place} has an empty key")
        if self.values.get(key, value) != value:
            self.warnings.setdefault("is repeated; the last value counts", f"key {quote(key)} in {place}")
        self.values[key] = value
        if "mod_revision" in record:  # a program wrote it
            if self._is_text:
                self.warnings.setdefault("looks like an export in Base64, but is stored as it is", place)
        elif not self._is_text and (_is_word(record.get("key"), key) or _is_word(record.get("value"), value)):
            self.warnings.setdefault("looks like text, but is decoded as Base64; for text, add --text", place)

    def _field(self, record: dict[str, Any], name: str, place: str) -> bytes:
        text = record.get(name, record.get(f"{name}_base64"))
        if text is None:
            raise _invalid(f"{place} has no {name}")
        problem = f"{place} is not an exported key: the {name} is not"
        if not isinstance(text, str):
            raise _invalid(f"{problem} a string in quotes")
        is_text = self._is_text and name in record
        try:
            return text.encode() if is_text else base64.b64decode(text, validate=True)
        except ValueError:
            advice = "" if self._is_text else " (for text, add --text)"
            raise _invalid(f"{problem} {'valid Unicode' if is_text else 'Base64'}{advice}") from None


def _is_word(typed: str | None, decoded: bytes) -> bool:
    """Return whether a field is probably Base64 only by chance: it has no padding, and gives no text."""
    if not typed or typed.endswith("="):
        return False
    try:
        return not "".join(decoded.decode().split()).isprintable()
    except UnicodeDecodeError:
        return True


def _decoded(data: bytes) -> str:
    encoding = json.detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data[: error.start].decode(encoding, "replace").count("\n") + 1
        raise _invalid(f"line {line} is not valid UTF-8 or UTF-16") from None


def _documents(text: str) -> Iterator[tuple[int, Any]]:
    """Yield each JSON value with the number of its first line."""
    decoder = json.JSONDecoder()
    line, start, end = 1, 0, 0
    while found := _CONTENT.search(text, end):
        line += text.count("\n", start, found.start())
        start = found.start()
        try:
            document, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError) as error:
            raise _invalid(f"line {line} is not an exported key: {error}") from None
        yield line, document


def _invalid(problem: str) -> CtlError:
    return CtlError(EXIT_INVALID_INPUT, f"{problem}; no keys were written")
