"""The files of keys that ``kvorumctl`` and the console export and import.

A file is a sequence of JSON documents of these kinds:

    {"text": {"a": "1", "b": "2"}}      keys and values as people write them
    {"key": ..., "value": ...}          a record, also in a list
    {"header": ..., "kvs": [...]}       a response from ``get -w json``, which has records

Many words are also valid Base64, so the content of a record never decides how it is read. It is in Base64 if
it has a ``mod_revision``, as in etcd, and text if it has ``"encoding": "text"``. Otherwise the user must say.
In a text record, bytes that are not UTF-8 are in ``key_base64`` or ``value_base64``.

Each exported record has the ``count`` of all, which reveals a file that was cut off between two lines. One
with Base64 also has a ``crc32``, which reveals a word that was typed in its place. The user must confirm
Base64 that looks typed and has no such proof.
"""

import codecs
import json
import re
import zlib
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, final

from kvorum.base.golang import quote
from kvorum.client import KeyValue
from kvorum.diagnosis import limits
from kvorum.proto import kv_pb2 as mvccpb

EMPTY_EXPORT: Final = '{"count":0}'
"""An export without keys. An empty file is what a failed export leaves."""
_CONTENT: Final = re.compile(r"[^\s\ufeff]")
"""Files that were joined have byte order marks in the middle."""
_LONG_PART: Final = re.compile(r'\[|\{\s*"text"\s*:\s*\{|\{(?:[^][{}]|\{[^{}]*\}){0,1000}?"kvs"\s*:\s*\[')
"""A document up to its first record or key."""
_SPACE: Final = re.compile(r"\s*")
_COLON: Final = re.compile(r"\s*:\s*")
_COMMA: Final = re.compile(r"\s*,")
_WORD: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+|[0-9]+|[0-9a-z]{4}")
_TOKEN: Final = re.compile(r"[A-Za-z0-9+/]{1,128}|[0-9A-Fa-f]+")
"""What people type or paste, and is also Base64 if its length is a multiple of 4."""
_PLAIN: Final = re.compile(rb"[\w ./:-]+")
_KUBERNETES: Final = (b"k8s\0", b"k8s:enc:")
"""The beginnings of its objects in protobuf, and of encrypted ones."""
_RESPONSE_FIELDS: Final = frozenset(("header", "kvs", "more", "count"))
_RECORD_FIELDS: Final = frozenset(
    (
        "key", "value", "key_base64", "value_base64", "create_revision", "mod_revision", "version", "lease",
        "encoding", "count", "crc32",
    )
)  # fmt: skip


def exported_line(pair: mvccpb.KeyValue | KeyValue, count: int, *, is_text: bool) -> str:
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
    if not fields.keys() >= {"key", "value", "encoding"}:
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
    """A file cannot be imported. ``choice`` is the field of ``ImportChoices`` that would help, if any.

    It is ``base64`` if only that ``encoding`` would.
    """

    def __init__(self, problem: str, choice: str = "") -> None:
        super().__init__(problem)
        self.choice: Final = choice


@final
@dataclass
class FilePosition:
    """All that one piece of a file leaves for the next one. It has only types of JSON."""

    codec: str = ""
    undecoded: str = ""
    """The bytes of an incomplete character, in hexadecimal."""
    byte_order: int = 0
    rest: str = ""
    """An incomplete document, without the records that were taken from it."""
    line: int = 1
    """The line in which that document begins."""
    taken: int = 0
    taken_lines: int = 0
    has_values: bool = False
    """Whether a record of the current response has a value. Then it is not from ``--keys-only``."""
    without_value: str = ""
    """The place of the first one that has none."""
    has_documents: bool = False
    counts: dict[str, int] = field(default_factory=dict)
    """How many records have each ``count``. Several exports may have been joined."""


@final
class KeyFile:
    """The ``values`` of a file by key. Raises KeyFileError with the place of the first mistake.

    ``data`` may be a piece of the file, with the ``position`` of the piece before it. The memory then does
    not grow with the file, but the caller must look for keys that several pieces have.
    """

    def __init__(
        self,
        data: bytes,
        choices: ImportChoices,
        position: FilePosition | None = None,
        *,
        is_last: bool = True,
    ) -> None:
        self._choices: Final = choices
        self._decode: Final = json.JSONDecoder(object_pairs_hook=_object).raw_decode
        self.position: Final = position or FilePosition()
        self.values: Final[dict[bytes, bytes]] = {}
        self.skipped = 0
        """The number of leased keys that the user has chosen to leave out."""
        for place, document in self._documents(self._text(data, is_last), is_last):
            self.position.has_documents = True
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
        if is_last and not self.position.has_documents:
            self._note_partial("the input is empty, as after an export that has failed")
        for count, found in self.position.counts.items():
            if is_last and found % int(count):
                self._note_partial(f"the input was cut off or edited: it has {found} of {count} keys")

    def _text(self, data: bytes, is_last: bool) -> str:
        at = self.position
        decoder = codecs.getincrementaldecoder(at.codec or json.detect_encoding(data))()
        if at.codec:
            decoder.setstate((bytes.fromhex(at.undecoded), at.byte_order))
        try:
            text = at.rest + decoder.decode(data, is_last)
        except UnicodeDecodeError as error:
            line = at.line + at.taken_lines + at.rest.count("\n") + error.object.count(b"\n", 0, error.start)
            raise KeyFileError(f"line {line} is not valid UTF-8 or UTF-16") from None
        undecoded, at.byte_order = decoder.getstate()
        at.codec, at.undecoded, at.rest = at.codec or json.detect_encoding(data), undecoded.hex(), ""
        return text

    def _documents(self, text: str, is_last: bool) -> Iterator[tuple[str, Any]]:
        """Yield each complete JSON value with its first line."""
        at, start, end = self.position, 0, 0
        while found := _CONTENT.search(text, end):
            at.line += text.count("\n", start, found.start())
            start, place = found.start(), f"line {at.line}"
            try:
                document, end = self._decode(text, start)
            except (ValueError, RecursionError) as error:
                problem = str(error)
                if isinstance(error, json.JSONDecodeError):
                    line = at.line + at.taken_lines + text.count("\n", start, error.pos)
                    problem = f"{error.msg.removesuffix(' at')} in line {line}"
                    if not is_last:  # the next piece may complete it
                        at.rest = self._take_records(text[start:], place)
                        if len(at.rest) <= limits.RECORD_CHARACTERS:
                            return
                raise KeyFileError(f"{place} does not begin complete and valid JSON: {problem}") from None
            yield place, document
            at.line += at.taken_lines
            at.taken, at.taken_lines, at.has_values, at.without_value = 0, 0, False, ""
        at.line += text.count("\n", start)

    def _take_records(self, text: str, place: str) -> str:
        """Add the complete records of an incomplete document. Returns the document without them."""
        if not (head := _LONG_PART.match(text)):
            return text
        has_names, end = head[0].endswith("{"), head.end()
        with suppress(ValueError, RecursionError):
            while True:
                name, after = "", _after(_SPACE, text, end)
                if has_names:
                    name, after = self._decode(text, after)
                    after = _after(_COLON, text, after)
                item, after = self._decode(text, after)
                end = _after(_COMMA, text, after)
                if has_names:
                    self._add_text(name, item, place)
                else:
                    self._add_records([item], place, is_response=head[0] != "[")
        self.position.taken_lines += text.count("\n", head.end(), end)
        return head[0] + text[end:]

    def _note_partial(self, problem: str) -> None:
        if not self._choices.partial:
            raise KeyFileError(problem, "partial")

    def _add_texts(self, document: dict[str, Any], place: str) -> None:
        _check_fields(document, {"text"}, place)
        if not isinstance(document["text"], dict):
            raise KeyFileError(f'{place} has no object with keys and values in "text"')
        for name, text in document["text"].items():
            self._add_text(name, text, place)

    def _add_text(self, name: object, text: object, place: str) -> None:
        key = _bytes(name, "text", f"a key in {place}")
        self._put(key, _bytes(text, "text", f"the value of {quote(key)}"), place)

    def _add_response(self, response: dict[str, Any], place: str) -> None:
        _check_fields(response, _RESPONSE_FIELDS, place)
        records, count = response.get("kvs", []), _number(response, "count", place)
        if not isinstance(records, list) or not all(isinstance(record, dict) for record in records):
            raise KeyFileError(f'{place} has no list of keys in "kvs"')
        at = self.position
        if count and not records and not at.taken:
            raise KeyFileError(f"{place} counts {count} keys but has none, as after --count-only")
        if response.get("more") or count > at.taken + len(records):
            self._note_partial(f"{place} has only a part of the keys, as after --limit")
        self._add_records(records, place, is_response=True)
        if at.without_value and not at.has_values:
            self._note_no_value(at.without_value)

    def _add_records(self, records: list[Any], place: str, *, is_response: bool = False) -> None:
        at = self.position
        for record in records:
            at.taken += 1
            item = f"item {at.taken} of the list in {place}"
            if is_response and isinstance(record, dict):
                at.has_values |= "value" in record
                if "mod_revision" in record and not record.keys() & {"value", "value_base64"}:
                    record["value"], at.without_value = "", at.without_value or item
            self._add_record(record, item)

    def _note_no_value(self, place: str) -> None:
        if not self._choices.empty_values:
            raise KeyFileError(f"{place} has no value, as after --keys-only", "empty_values")

    def _add_record(self, record: Any, place: str) -> None:
        if not isinstance(record, dict):
            raise KeyFileError(f"{place} is not a JSON object")
        _check_fields(record, _RECORD_FIELDS, place)
        encoding = self._encoding(record, place)
        if not record.keys() & {"value", "value_base64"}:
            self._note_no_value(place)
            record["value"] = ""
        key, value = _field(record, "key", encoding, place), _field(record, "value", encoding, place)
        if self._choices.encoding != "base64":
            _refuse_typed_text(record, encoding, key, value, place)
        if count := _number(record, "count", place):
            self.position.counts[str(count)] = self.position.counts.get(str(count), 0) + 1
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
        if (chosen, stated) == ("text", "base64"):  # the opposite confirms the Base64 in text records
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


def _refuse_typed_text(record: dict[str, Any], encoding: str, key: bytes, value: bytes, place: str) -> None:
    """Raise KeyFileError if a record may have text where its export had Base64."""
    if "crc32" in record and _number(record, "crc32", place) == zlib.crc32(key + value):
        return
    for name, data in (("key", key), ("value", value)):
        binary = f"{name}_base64"
        # A record without a count is hand-written, or from 0.3.0, whose text leaves no choice of base64.
        text = record.get(binary) if "count" in record else None
        if encoding == "base64":
            text = record.get(name, text)
        if text and _looks_typed(text, data):
            what = f"the {name} {text!r:.140} in {place} may be typed text or Base64"
            raise KeyFileError(f"{what}{_how_to_type(text)}", "base64")
    if "crc32" in record and (encoding == "base64" or record.keys() & {"key_base64", "value_base64"}):
        raise KeyFileError(f"{place} was changed after its export, and may not be Base64", "base64")


def _looks_typed(text: str, data: bytes) -> bool:
    """Return whether a person may have meant ``text`` itself, and not the ``data`` that it is in Base64."""
    if _WORD.fullmatch(text):  # some decode to printable nonsense: "file" to "~)^"
        # "5pel" is one Japanese character.
        is_cjk = text[0].isdigit() and not text.isdigit() and data.decode(errors="replace").isalpha()
        return not (_PLAIN.fullmatch(data) or is_cjk)
    if not _TOKEN.fullmatch(text):
        return b64encode(data).decode() != text  # no program pads like "key="
    with suppress(UnicodeDecodeError):
        if "".join(data.decode().split()).isprintable():
            return False
    return not data.startswith(_KUBERNETES)


def _how_to_type(text: str) -> str:
    encoded = b64encode(text.encode(errors="replace")).decode()
    return f' (to store it as text, write "{encoded}" there)' if len(encoded) < 200 else ""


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
        expected = "valid Unicode" if encoding == "text" else f"Base64{_how_to_type(text)}"
        raise KeyFileError(f"{what} is not {expected}") from None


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


def _after(expected: re.Pattern[str], text: str, start: int) -> int:
    if not (found := expected.match(text, start)):
        raise ValueError
    return found.end()
