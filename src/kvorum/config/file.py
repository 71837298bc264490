"""``--config-file``: the settings in a YAML file. ``keys.py`` has the keys.

etcd converts the file to JSON and decodes that into Go's types. This module gives the same meaning to all
that etcd accepts, and accepts more: a setting of text takes any value as it is typed, a duration may have
Go's format (``100ms``) besides nanoseconds, and a number or a boolean may be in quotes. A duration whose
unit was evidently forgotten is not taken as nanoseconds. The calling code reads the file. Source of
behaviour: etcd ``embed.ConfigFromFile``.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from kvorum.base.duration import MILLISECOND, Duration, parse_duration
from kvorum.base.golang import MAX_INT64, MAX_UINT32, MAX_UINT64, MIN_INT64, quote
from kvorum.config.flag_table import REMOVED, SETTINGS
from kvorum.config.flags import (
    BOOL,
    CHOICES,
    DURATION,
    GATES,
    INT,
    LIST,
    NAMES,
    ORIGINS,
    STRING,
    UINT,
    UINT32,
    URLS,
    Flag,
    Value,
)
from kvorum.config.ignored import Ignored
from kvorum.config.keys import (
    ETCDS_KEYS,
    KEYS,
    KEYS_WITHOUT_EFFECT,
    OTHER_SPELLINGS,
    SECTIONS,
    known_key,
    nearest_key,
)
from kvorum.config.typos import invisible_character
from kvorum.config.yaml_values import Node, Scalar, plain_value, read_yaml
from kvorum.telemetry.logging import Logger

_RANGES: Final = {UINT: (0, MAX_UINT64), UINT32: (0, MAX_UINT32), INT: (MIN_INT64, MAX_INT64)}
_LISTS: Final = frozenset(("log-outputs", "log-output", "cipher-suites", "discovery-endpoints"))
_UNCHECKED: Final = REMOVED | {"discovery-fallback", "v2-deprecation"}
"""etcd 3.7 starts with any value of these in a file."""


class ConfigFileError(Exception):
    """The file is not a valid configuration."""


class _ForgottenUnitError(ConfigFileError):
    """One of etcd's durations is absurdly short. etcd starts with it, so the member uses the default."""


def parse_config_file(
    data: bytes, log: Logger, ignored: list[Ignored] | None = None
) -> dict[str, tuple[str, Value]]:
    """Return the key and the value of each setting in a file.

    Keys without effect get a warning, and the unknown ones are added to ``ignored``.

    Raises:
        ConfigFileError: With one line that names the key.
    """
    try:
        document = read_yaml(data)
    except ValueError as error:
        raise ConfigFileError(f"the configuration file is not valid YAML: {error}") from None
    if document is None:
        return {}
    if not isinstance(document, dict):
        raise ConfigFileError(
            f"the configuration file has {'a list' if isinstance(document, list) else 'text'} instead of"
            " settings; write each setting as 'key: value', with a plain space"
        )
    settings: dict[str, tuple[str, Value]] = {}
    items = _known_items(document, "", log, [] if ignored is None else ignored)
    for key, item in sorted(items, key=lambda pair: pair[0] in OTHER_SPELLINGS):
        name = KEYS.get(key) or OTHER_SPELLINGS[key]
        try:
            value = _value(SETTINGS[name], key, item)
        except ConfigFileError as error:
            if name not in _UNCHECKED and not isinstance(error, _ForgottenUnitError):
                raise
            log.warn("key in the configuration file has no effect", key=key, reason=error)
            continue
        if value is None or (key in OTHER_SPELLINGS and name in settings and settings[name][1]):
            continue
        if (key in ETCDS_KEYS or key in OTHER_SPELLINGS) and name in ETCDS_KEYS:
            log.warn("Kvorum reads this key, but etcd ignores it", key=key, key_of_etcd=ETCDS_KEYS[name])
        settings[name] = key, value
    _check_data_dir({known_key(key): item for key, item in document.items()})
    return settings


def _check_data_dir(document: dict[str, Node]) -> None:
    """Refuse to start empty beside the member's data. Releases with format 2 read ``name: 010`` as 8."""
    given = document.get("data-dir")
    item, suffix = (
        (given, "") if isinstance(given, Scalar) and given.text else (document.get("name"), ".etcd")
    )
    if isinstance(item, Scalar) and not isinstance(item.value, str):
        typed, converted = item.text + suffix, str(item.value).lower() + suffix
        if os.path.isdir(converted) and not os.path.exists(typed):
            raise ConfigFileError(
                f'data directory {typed} is missing, but {converted} exists: write data-dir: "{converted}"'
                f' to use it, or data-dir: "{typed}" for an empty member'
            )


def _known_items(
    section: dict[str, Node], prefix: str, log: Logger, ignored: list[Ignored]
) -> Iterator[tuple[str, Node]]:
    for typed, item in section.items():
        key = "" if "." in typed else known_key(prefix + typed)
        if not key:
            invisible = invisible_character(typed)
            log.warn(
                "unknown key in the configuration file has no effect",
                {"reason": f"it contains {invisible}"} if invisible else {},
                key=prefix + typed.partition(":")[0],  # without a space, a password is a part of its key
                nearest_key=nearest_key(prefix + typed),
            )
            ignored += _leaves(prefix + typed, item)
        elif item is None:  # JSON's null leaves the default
            continue
        elif key in KEYS_WITHOUT_EFFECT:
            log.warn("key in the configuration file has no effect", key=key, reason=KEYS_WITHOUT_EFFECT[key])
        elif key not in SECTIONS:
            yield key, item
        elif isinstance(item, dict):
            yield from _known_items(item, f"{key}.", log, ignored)
        else:
            raise _mismatch(item, key, "a section with indented 'key: value' lines")


def _leaves(key: str, item: Node) -> Iterator[Ignored]:
    """Yield an unknown key, or each key of an unknown section."""
    if isinstance(item, dict):
        for inner, value in item.items():
            yield from _leaves(f"{key}.{inner}", value)
    else:
        name, _, joined = key.partition(":")  # without a space, the value is a part of its key
        yield Ignored(f"key {name}", name, joined or (item.value if isinstance(item, Scalar) else item))


def _value(flag: Flag, key: str, item: Node) -> Value | None:
    """Return the value of a setting, or None if the item leaves the default."""
    kind = flag.kind
    if kind in (BOOL, DURATION, *_RANGES):
        return _number(flag, key, item)
    if isinstance(item, list) and (kind == LIST or flag.name in _LISTS):
        texts = tuple("" if part is None else _text(part, f"each item of {key}", "text") for part in item)
        return (tuple(sorted(set(texts))) if kind == NAMES else texts) or None
    if flag.name in _LISTS:
        raise _mismatch(item, key, "a list, such as [first, second]")
    is_joined = kind in (CHOICES, GATES, NAMES, ORIGINS, URLS)
    text = _text(item, key, "text, with commas between several values" if is_joined else "text")
    if not text and kind != STRING:
        return None
    if kind == LIST:  # ``AllowedCN`` is one name, which may contain a comma
        return (text,)
    try:
        return flag.parse(text)
    except ValueError as error:
        if flag.name == "initial-cluster-state":
            return text  # etcd checks it later, with another error text
        if flag.choices:
            raise ConfigFileError(f"{key} must be one of {', '.join(flag.choices)}: {error}") from None
        wanted = "Name=true or Name=false" if kind == GATES else "URLs such as http://host:port"
        raise ConfigFileError(f"{key} must be {wanted}, separated by commas: {error}") from None


def _number(flag: Flag, key: str, item: Node) -> bool | int:
    kind, value = flag.kind, item.value if isinstance(item, Scalar) else None
    if isinstance(value, str):  # templates often add quotes
        value = plain_value(value.strip(" \t\r\n"))
    if flag.name in _UNCHECKED and isinstance(item, Scalar) and value != item.value:
        raise ConfigFileError("its value is in quotes, which only releases of etcd without this key accept")
    if kind == BOOL:
        if isinstance(value, bool):
            return value
        raise _mismatch(item, key, "true or false", show_value=True)
    low, high = _RANGES.get(kind, _RANGES[INT])
    needs_unit = kind == DURATION and "Kvorum only" in flag.group + flag.help  # as in a flag or a variable
    if type(value) is int and low <= value <= high and not needs_unit:
        if kind == DURATION and 0 < abs(value) < MILLISECOND:
            raise _ForgottenUnitError(f"{key} would be {value} nanoseconds; write a unit, as in {value}s")
        return Duration(value) if kind == DURATION else value
    if kind == DURATION:
        with suppress(ValueError):
            return parse_duration(str(value))
        raise _mismatch(item, key, "a duration such as 100ms or 5s", show_value=True)
    wanted = f"a whole number from {low} to {high}" if type(value) is int else "a whole number"
    raise _mismatch(item, key, wanted, show_value=True)


def _text(item: Node, key: str, wanted: str) -> str:
    if isinstance(item, Scalar):
        return item.text
    raise _mismatch(item, key, wanted)


def _mismatch(item: Node, key: str, wanted: str, *, show_value: bool = False) -> ConfigFileError:
    """Return the error for a value of the wrong type. Show the value only where it cannot be a password."""
    if not isinstance(item, Scalar):
        found = "a list" if isinstance(item, list) else "a section"
    elif show_value and ":" not in item.text:  # a wrongly indented line continues the value above it
        found = quote(item.text)
    else:
        found = "other text"
    return ConfigFileError(f"{key} must be {wanted}, but the configuration file has {found}")
