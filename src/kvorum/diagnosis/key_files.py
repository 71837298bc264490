"""The files that ``kvorumctl export`` writes, and that ``kvorumctl import`` and the console read.

A file is a sequence of JSON documents of these kinds:

    {"text": {"a": "1", "b": "2"}}      keys and values as people write them
    {"key": ..., "value": ...}          a record, also in a list
    {"header": ..., "kvs": [...]}       a response from ``get -w json``, which has records

Many words are also valid Base64, so the content of a record never decides how it is read. It is in Base64 if
it has a ``mod_revision``, as in etcd, and text if it has ``"encoding": "text"``. Otherwise the user must say.
In a text record, bytes that are not UTF-8 are in ``key_base64`` or ``value_base64``.

Each exported record has the ``count`` of all, which reveals a file that was cut off between two lines. One in
Base64 also has a ``crc32``, which reveals a word that was typed in place of its key or value.
"""

import json
import re
import zlib
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Collection, Iterator
from typing import Any, Final, NamedTuple, final

from kvorum.base.golang import quote
from kvorum.proto import kv_pb2 as mvccpb

EMPTY_EXPORT: Final = '{"count":0}'
"""An export without keys. An empty file is what a failed export leaves."""
_CONTENT: Final = re.compile(r"[^\s\ufeff]")
"""Files that were joined have byte order marks in the middle."""
_RESPONSE_FIELDS: Final = frozenset(("header", "kvs", "more", "count"))
_RECORD_FIELDS: Final = frozenset(
    (
        "key", "value", "key_base64", "value_base64", "create_revision", "mod_revision", "version", "lease",
        "encoding", "count", "crc32",
    )
)  # fmt: skip


def exported_line(pair: mvccpb.KeyValue, count: int, *, is_text: bool) -> str:
    """Return the record of one of ``count`` keys. It always has a value, so that a missing one is noticed."""
    fields: dict[str, str | int] = {}
    for name, data in (("key", pair.key), ("value", pair.value)):
        try:
            fields[name] = data.decode() if is_text else b64encode(data).decode()
        except UnicodeDecodeError:
            fields[f"{name}_base64"] = b64encode(data).decode()
    if is_text:
        fields["encoding"] = "text"
    else:
        fields |= {name: getattr(pair, name) for name in ("create_revision", "mod_revision", "version")}
        fields["crc32"] = zlib.crc32(pair.key + pair.value)
    if pair.lease:
        fields["lease"] = pair.lease
    return json.dumps(fields | {"count": count}, ensure_ascii=False, separators=(",", ":"))


@final
class ImportChoices(NamedTuple):
    """What the user says about a file."""

    encoding: str = ""
    """``text`` or ``base64``."""
    leased: str = ""
    """``skip`` or ``permanent``."""
    partial: bool = False
    empty_values: bool = False


@final
class KeyFileError(Exception):
    """A file cannot be imported. ``choice`` is the field of ``ImportChoices`` that would help, or empty."""

    def __init__(self, problem: str, choice: str = "") -> None:
        super().__init__(problem)
        self.choice: Final = choice


@final
class KeyFile:
    """The ``values`` of a whole file by key. Raises KeyFileError with the place of the first mistake."""

    def __init__(self, data: bytes, choices: ImportChoices) -> None:
        self._choices: Final = choices
        self._counts: Final[Counter[int]] = Counter()
        """How many records have each ``count``. Several exports may have been joined."""
        self.values: Final[dict[bytes, bytes]] = {}
        self.skipped = 0
        """The number of leased keys that the user has chosen to leave out."""
        place = ""
        for place, document in _documents(data):
            if isinstance(document, list):
                self._add_records(document, place)
            elif not isinstance(document, dict) or document.keys() & {"key", "key_base64"}:
                self._add_record(document, place)
            elif "text" in document:
                self._add_texts(document, place)
            elif document.keys() & {"header", "kvs"}:
                self._add_response(document, place)
            elif document != {"count": 0}:
                self._add_record(document, place)
        if not place:
            self._note_partial("the input is empty, as after an export that has failed")
        for count, found in self._counts.items():
            if found % count:
                self._note_partial(f"the input was cut off or edited: it has {found} of {count} keys")

    def _note_partial(self, problem: str) -> None:
        if not self._choices.partial:
            raise KeyFileError(problem, "partial")

    def _add_texts(self, document: dict[str, Any], place: str) -> None:
        _check_fields(document, {"text"}, place)
        if not isinstance(document["text"], dict):
            raise KeyFileError(f'{place} has no object with keys and values in "text"')
        for name, text in document["text"].items():
            key = _bytes(name, "text", f"a key in {place}")
            self._put(key, _bytes(text, "text", f"the value of {quote(key)}"), place)

    def _add_response(self, response: dict[str, Any], place: str) -> None:
        _check_fields(response, _RESPONSE_FIELDS, place)
        records, count = response.get("kvs", []), _number(response, "count", place)
        if not isinstance(records, list) or not all(isinstance(record, dict) for record in records):
            raise KeyFileError(f'{place} has no list of keys in "kvs"')
        if count and not records:
            raise KeyFileError(f"{place} counts {count} keys but has none, as after --count-only")
        if response.get("more") or count > len(records):
            self._note_partial(f"{place} has only a part of the keys, as after --limit")
        if any("value" in record for record in records):  # so it is not from --keys-only
            records = [{"value": ""} | one if "mod_revision" in one else one for one in records]
        self._add_records(records, place)

    def _add_records(self, records: list[Any], place: str) -> None:
        for number, record in enumerate(records, 1):
            self._add_record(record, f"item {number} of the list in {place}")

    def _add_record(self, record: Any, place: str) -> None:
        if not isinstance(record, dict):
            raise KeyFileError(f"{place} is not a JSON object")
        _check_fields(record, _RECORD_FIELDS, place)
        encoding = self._encoding(record, place)
        if not record.keys() & {"value", "value_base64"}:
            if not self._choices.empty_values:
                raise KeyFileError(f"{place} has no value, as after --keys-only", "empty_values")
            record["value"] = ""
        key, value = _field(record, "key", encoding, place), _field(record, "value", encoding, place)
        is_changed = "crc32" in record and _number(record, "crc32", place) != zlib.crc32(key + value)
        if is_changed and not self._choices.encoding:
            raise KeyFileError(f"{place} was changed after its export, and may not be Base64", "encoding")
        if count := _number(record, "count", place):
            self._counts[count] += 1
        if _number(record, "lease", place) and self._choices.leased != "permanent":
            if self._choices.leased != "skip":
                raise KeyFileError(
                    f"key {quote(key)} in {place} would lose its lease and never expire", "leased"
                )
            self.skipped += 1
        else:
            self._put(key, value, place)

    def _encoding(self, record: dict[str, Any], place: str) -> str:
        chosen = self._choices.encoding
        stated: str = record.get("encoding", "base64" if "mod_revision" in record else chosen)
        if not stated and record.keys() & {"key", "value"}:
            raise KeyFileError(f"{place} does not say whether it is text or Base64", "encoding")
        if stated not in ("", "text", "base64"):
            raise KeyFileError(f'{place} has an encoding other than "text" and "base64"')
        if chosen and stated != chosen:
            field = "encoding" if "encoding" in record else "mod_revision"
            raise KeyFileError(f'{place} is not {chosen}: its field "{field}" says that it is {stated}')
        return stated

    def _put(self, key: bytes, value: bytes, place: str) -> None:
        if not key:
            raise KeyFileError(f"{place} has an empty key")
        if self.values.setdefault(key, value) != value:
            raise KeyFileError(f"{place} repeats the key {quote(key)} with another value")


def _check_fields(fields: dict[str, Any], known: Collection[str], place: str) -> None:
    for name in fields:
        if name not in known:
            example = '{"text": {"KEY": "VALUE"}}'
            raise KeyFileError(f"{place} has the unknown field {name!r:.100} (write keys as {example})")


def _field(record: dict[str, Any], name: str, encoding: str, place: str) -> bytes:
    binary = f"{name}_base64"
    if (name in record) == (binary in record):
        raise KeyFileError(f'{place} needs either "{name}" or "{binary}"')
    if binary in record:
        name, encoding = binary, "base64"
    return _bytes(record[name], encoding, f"the {name} in {place}")


def _bytes(text: object, encoding: str, what: str) -> bytes:
    if not isinstance(text, str):
        raise KeyFileError(f"{what} is not a string in quotes")
    try:
        return text.encode() if encoding == "text" else b64decode(text, validate=True)
    except ValueError:
        raise KeyFileError(f"{what} is not {'valid Unicode' if encoding == 'text' else 'Base64'}") from None


def _number(fields: dict[str, Any], name: str, place: str) -> int:
    """Return an integer, or 0 for a missing one. The JSON gateway writes it in quotes."""
    try:
        return int(str(fields.get(name, 0)))
    except ValueError:
        raise KeyFileError(f"the {name} in {place} is not an integer") from None


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"{name!r:.100} is repeated")
    return fields


def _documents(data: bytes) -> Iterator[tuple[str, Any]]:
    """Yield each JSON value with its first line."""
    try:
        text = data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise KeyFileError(f"line {line} is not valid UTF-8 or UTF-16") from None
    decoder = json.JSONDecoder(object_pairs_hook=_object)
    line, start, end = 1, 0, 0
    while found := _CONTENT.search(text, end):
        line += text.count("\n", start, found.start())
        start = found.start()
        try:
            document, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError) as error:
            raise KeyFileError(f"line {line} does not begin complete and valid JSON: {error}") from None
        yield f"line {line}", document
