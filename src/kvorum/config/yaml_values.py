"""Read YAML as etcd does, and keep the typed text of each value.

PyYAML's libyaml parses the file. Go's parser descends from it, so both accept the same tabs and encodings.
Go has other rules for the types of values: ``8e9`` is a number, ``y`` is true, and ``12:30`` is text. It
reads only the first document. Source of behaviour: ``go.yaml.in/yaml/v2`` and ``sigs.k8s.io/yaml``.
"""

import base64
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, final

lazy import yaml

from kvorum.base.golang import GoRangeError, GoSyntaxError, parse_int, parse_uint

_WORDS: Final = {
    spelled: value
    for value, words in ((True, "y,yes,true,on"), (False, "n,no,false,off"), (None, ",~,null"))
    for word in words.split(",")
    for spelled in (word, word.title(), word.upper())
}
_DECIMAL: Final = re.compile(r"[-+]?(\d+(\.\d*)?|\.\d+)(e[-+]?\d+)?", re.ASCII | re.IGNORECASE)
_TAGGED_TYPES: Final = {"int": (int,), "float": (int, float), "bool": (bool,), "null": (type(None),)}


@final
@dataclass(frozen=True, slots=True)
class Scalar:
    """One value: ``010`` has that text and the value 8."""

    text: str
    value: bool | int | float | str


type Node = Scalar | list[Node] | dict[str, Node] | None


def read_yaml(data: bytes) -> Node:
    """Return the first document. Raises ValueError with one line."""
    try:
        events = yaml.parse(data, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        first = next((event for event in events if isinstance(event, yaml.NodeEvent)), None)
        return None if first is None else _node(first, events, {})
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        problem = getattr(error, "problem", None) or str(error).splitlines()[0]
        if "maximum nesting depth" in problem:  # newer releases of libyaml stop before Python's limit
            raise ValueError("exceeded max depth") from None
        if mark is None:
            raise ValueError(f"{problem}; save the file as UTF-8") from None
        line = min(mark.line, data.count(b"\n")) + 1  # libyaml puts the end after the last line
        if data.split(b"\n")[line - 1].lstrip(b" ").startswith(b"\t"):
            problem += "; indent with spaces, not with tabs"
        raise ValueError(f"line {line}: {problem}") from None
    except RecursionError:
        raise ValueError("exceeded max depth") from None


def _node(event: Any, events: Iterator[Any], anchors: dict[str, Node]) -> Node:
    """Return the node that begins with ``event``."""
    node: Node
    if isinstance(event, yaml.AliasEvent):
        if event.anchor not in anchors:
            raise ValueError(f"unknown anchor '{event.anchor}' referenced")
        return anchors[event.anchor]
    if isinstance(event, yaml.ScalarEvent):
        node = _scalar(event.value, event.tag, is_plain=not event.style)
    else:
        items = []
        while not isinstance(inner := next(events), yaml.CollectionEndEvent):
            items.append(_node(inner, events, anchors))
        node = items if isinstance(event, yaml.SequenceStartEvent) else _mapping(items, event.start_mark.line)
    if event.anchor:
        anchors[event.anchor] = node
    return node


def _mapping(items: list[Node], line: int) -> dict[str, Node]:
    """Pair keys and values. The last value of a key counts, also if ``<<`` brings it."""
    mapping: dict[str, Node] = {}
    for key, value in zip(items[::2], items[1::2], strict=True):
        if not isinstance(key, Scalar):
            raise ValueError(f"line {line + 1}: invalid map key")
        if key.text != "<<":
            mapping[key.text] = value
            continue
        for merged in reversed(value) if isinstance(value, list) else [value]:
            if not isinstance(merged, dict):
                raise ValueError(f"line {line + 1}: the value of << must be a map or a list of maps")
            mapping.update(merged)
    return mapping


def _scalar(text: str, tag: str | None, *, is_plain: bool) -> Scalar | None:
    kind = (tag or "").removeprefix("tag:yaml.org,2002:")
    if kind == "binary":
        text = base64.b64decode(text).decode()
    if kind not in _TAGGED_TYPES and (kind or not is_plain):
        return Scalar(text, text)
    value = plain_value(text)
    if kind and type(value) not in _TAGGED_TYPES[kind]:
        raise ValueError(f"cannot decode a value as a !!{kind}")
    return None if value is None else Scalar(text, value)


def plain_value(text: str) -> bool | int | float | str | None:
    """Return the value of a text that has neither quotes nor a tag. JSON makes integers of whole numbers."""
    if text in _WORDS:
        return _WORDS[text]
    digits = text[0] + text[1:].replace("_", "")
    for parse in (parse_int, parse_uint):
        with suppress(GoSyntaxError, GoRangeError):
            return parse(digits)
    if not _DECIMAL.fullmatch(digits):
        return text
    number = float(digits)
    return int(number) if number.is_integer() else number
