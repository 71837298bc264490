"""Explains typing mistakes: misspelt flags, and characters that a web page or a word processor has added.

Each hint is empty or begins with a semicolon, so that it can follow the error text of etcd.
"""

import unicodedata
from collections.abc import Iterable
from typing import Final
lazy import json
lazy from difflib import get_close_matches

_DASHES: Final = "\u2010\u2011\u2012\u2013\u2014\u2212"
_LEAST_SIMILARITY: Final = 0.7
"""Two swapped letters of four have 0.75. A less similar flag would only mislead."""


def invisible_character(text: str) -> str:
    """Describe the first character that looks like a space or like nothing. Return "" if there is none."""
    for char in text:
        if char not in " \t\r\n" and unicodedata.category(char) in ("Zs", "Zl", "Zp", "Cf", "Cc"):
            name = unicodedata.name(char, "control character").lower()
            return f"the invisible character U+{ord(char):04X} ({name})"
    return ""


def character_hint(word: str) -> str:
    """Return a hint if a word of the command line is not what it looks like."""
    if found := invisible_character(word):
        return f"; it contains {found}"
    if any(dash in word for dash in _DASHES):
        return "; it contains a typographic dash instead of - or --"
    return ""


def flag_hint(typed: str, names: Iterable[str]) -> str:
    """Return a hint for an unknown flag. Neither it nor the known ``names`` have leading dashes."""
    known, folded = sorted(names, key=len), typed.lower().replace("_", "-")
    longer = [name for name in known if len(folded) > 2 and name.startswith(folded)]
    nearest = longer or get_close_matches(folded, known, n=1, cutoff=_LEAST_SIMILARITY)
    return character_hint(typed) + (f"; did you mean --{nearest[0]}?" if nearest else "")


def yaml_hint(data: bytes) -> str:
    """Return a hint if a YAML file has an invisible character outside its comments."""
    for number, line in enumerate(data.decode(json.detect_encoding(data), "replace").split("\n"), 1):
        if found := invisible_character(f" {line}".partition(" #")[0]):
            return f"; line {number} contains {found}"
    return ""


def member_name_problem(name: str) -> str:
    """Return why ``--initial-cluster`` cannot list a member with this name, or "" if it can."""
    for separator, what in ((",", "a comma"), ("=", "an equals sign")):
        if separator in name:
            return f"a member's name cannot contain {what}, which is a separator in --initial-cluster"
    return ""
