"""Checks and indents YAML for the editor.

No values are built, so aliases do not expand and tags have no effect. Indenting changes only spaces.
So comments, numbers and quotation marks stay as they were typed.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import yaml

from kvorum.console import limits
from kvorum.console.calls import Answer

_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_STEP: Final = 2
_BOM: Final = "\ufeff"


class _TooLargeError(Exception):
    """The text exceeds one of the limits for YAML."""


def check(text: str, *, indents: bool) -> Answer:
    """Return a ``problem``, the reason why the text is ``unchecked``, or the ``indented`` text.

    The last one is None if it was not asked for, or if it would mean something else than the text.
    """
    body = text.removeprefix(_BOM)
    try:
        _check_names(_events(body))
    except _TooLargeError:
        return {"unchecked": "large"}
    except yaml.MarkedYAMLError as error:
        if "nesting depth" in str(error.problem):  # LibYAML reads ahead, so it can reach its own limit first
            return {"unchecked": "large"}
        at = error.problem_mark.index if error.problem_mark else 0
        return _problem(body, at, " ".join(filter(None, (error.problem, error.context))))
    except yaml.reader.ReaderError as error:
        return _problem(body, body.find(chr(error.character)), error.reason)
    except ValueError as error:  # an escape that is not a character
        return _problem(body, 0, str(error))
    if not indents or not _mean_the_same(body, indented := "".join(_indented(body))):
        return {"indented": None}
    return {"indented": text.removesuffix(body) + indented}


def _problem(text: str, at: int, message: str) -> Answer:
    line, column = text.count("\n", 0, at) + 1, at - text.rfind("\n", 0, at)
    return {"problem": {"line": line, "column": column, "message": message}}


def _events(text: str) -> Iterator[Any]:
    # A directive can make each tag long, and the parser compares each directive with all others.
    if (
        len(text) > limits.YAML_CHARACTERS
        or len("".join(re.findall("%TAG.*", text))) > limits.YAML_DIRECTIVES
    ):
        raise _TooLargeError
    depth = 0
    for count, event in enumerate(yaml.parse(text, _LOADER)):
        depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
        if depth > limits.YAML_DEPTH or count > limits.YAML_EVENTS:
            raise _TooLargeError
        yield event


@dataclass(slots=True)
class _Collection:
    is_mapping: bool
    nodes: int = 0
    names: set[str] = field(default_factory=set)


def _check_names(events: Iterator[Any]) -> None:
    """Raise an error for a repeated key, and for an alias without an anchor. The parser accepts both."""
    anchors: set[str | None] = set()
    parents = [_Collection(is_mapping=False)]
    for event in events:
        place = event.start_mark
        if isinstance(event, yaml.DocumentEndEvent):
            anchors.clear()
        elif isinstance(event, yaml.CollectionEndEvent):
            parents.pop()
        elif isinstance(event, yaml.AliasEvent) and event.anchor not in anchors:
            raise yaml.MarkedYAMLError(problem="found an alias without an anchor", problem_mark=place)
        elif isinstance(event, yaml.NodeEvent):
            anchors.add(event.anchor)
            parent = parents[-1]
            parent.nodes += 1
            if isinstance(event, yaml.CollectionStartEvent):
                parents.append(_Collection(isinstance(event, yaml.MappingStartEvent)))
            elif isinstance(event, yaml.ScalarEvent) and parent.is_mapping and parent.nodes % 2:
                # The odd nodes of a mapping are its keys. "<<" merges other mappings, so it may repeat.
                if event.value in parent.names and event.value != "<<":
                    raise yaml.MarkedYAMLError(problem="found a duplicate key", problem_mark=place)
                parent.names.add(event.value)


def _mean_the_same(first: str, second: str) -> bool:
    def meaning(text: str) -> list[object]:
        parts = ("__class__", "anchor", "tag", "implicit", "value")
        return [[getattr(event, part, None) for part in parts] for event in _events(text)]

    try:
        return meaning(first) == meaning(second)
    except yaml.YAMLError, _TooLargeError:
        return False


def _indented(text: str) -> Iterator[str]:
    """Yield the tokens of valid YAML, and new gaps between them."""
    blocks: list[int] = []  # the former column of each open block
    flows = end = 0
    token: Any  # the scanner sets both marks, which the type stubs declare as optional
    for token in yaml.scan(text, _LOADER):
        start, column = token.start_mark.index, token.start_mark.column
        if isinstance(token, yaml.BlockMappingStartToken | yaml.BlockSequenceStartToken):
            blocks.append(column)
        elif isinstance(token, yaml.BlockEndToken):
            blocks.pop()
        elif source := text[start : token.end_mark.index]:
            flows -= isinstance(token, yaml.FlowMappingEndToken | yaml.FlowSequenceEndToken)
            is_entry = bool(blocks) and (flows > 0 or column == blocks[-1])
            indent = _STEP * (len(blocks) - is_entry + flows)
            yield _gap(text[end:start], indent, begins_line=end == 0 or text[end - 1] == "\n")
            yield _moved(source, blocks) if blocks else source
            flows += isinstance(token, yaml.FlowMappingStartToken | yaml.FlowSequenceStartToken)
            end = token.end_mark.index
    yield text[end:]


def _gap(gap: str, indent: int, *, begins_line: bool) -> str:
    """Return the spaces and comments before a token. Lines of comments get the token's indentation."""
    first, *lines = ("\n" + gap if begins_line else gap).split("\n")
    if not lines:
        return gap if gap.strip(" \t") else gap[:1]
    comments = (line.strip() and " " * indent + line.lstrip(" \t") for line in lines[:-1])
    last = " " * indent + lines[-1].lstrip(" \t")
    return "\n".join([*([] if begins_line else [first.rstrip(" \t")]), *comments, last])


def _moved(scalar: str, blocks: list[int]) -> str:
    """Return a token whose further lines have moved with its block."""
    first, *lines = scalar.split("\n")
    if re.match(r"[|>][-+]?\d", first):  # the digit is the distance from the block
        former, wanted = blocks[-1], _STEP * (len(blocks) - 1)
    else:
        former = min((len(line) - len(line.lstrip(" ")) for line in lines if line.strip(" ")), default=0)
        wanted = _STEP * len(blocks)
    return "\n".join([first, *(line[former:] and " " * wanted + line[former:] for line in lines)])
