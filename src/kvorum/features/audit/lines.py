"""The JSON of an audit line's parts. Each function returns fields with a comma before them, or an object."""

import json
import re
from base64 import b64encode
from collections.abc import Iterable
from typing import Final

from kvorum.features.audit.limits import AUDIT_KEY_BYTES, AUDIT_KEYS_BYTES
from kvorum.net.calls import Caller

PUT: Final = "put"
DELETE: Final = "delete"
READ: Final = "read"
SUCCESS: Final = ',"result":"OK"'
ABANDONED: Final = ',"result":"Canceled","error":"the client waits no longer; the call may still take effect"'
LATE: Final = ',"late":true'
"""Marks the second line of a call, which has taken effect after its client has left."""

PLAIN: Final = re.compile(rb"[ !#-\[\]-~]{0,%d}" % AUDIT_KEY_BYTES)
"""Bytes that are the same in a JSON string."""
_QUOTE: Final = 0x22
_BACKSLASH: Final = 0x5C


def text_field(name: str, text: str) -> str:
    """Return a field with the beginning of a text, or nothing for an empty text."""
    if not text:
        return ""
    valid = text[:AUDIT_KEY_BYTES].encode("utf-8", "replace").decode()
    return f',"{name}":{json.dumps(valid)}'


def caller_fields(caller: Caller) -> str:
    if not caller.audit_fields:
        names = text_field("user", caller.user) + text_field("certificate", caller.certificate)
        via = ',"via":"console"' if caller.is_console else ""
        caller.audit_fields = names + text_field("address", caller.address) + via
    return caller.audit_fields


def lease_field(lease_id: int) -> str:
    """Return the field for a lease, in hexadecimal as ``kvorumctl`` prints it."""
    return f',"lease":"{lease_id:016x}"' if lease_id else ""


def success(revision: int) -> str:
    """Return the result of a call that has succeeded, with its revision unless that is 0."""
    return f'{SUCCESS},"revision":{revision}' if revision else SUCCESS


def _plain_text(key: bytes) -> str | None:
    """Return a key as text if all of it is ``PLAIN``. Compiled, the loop is faster than the pattern."""
    if len(key) > AUDIT_KEY_BYTES:
        return None
    for at in range(len(key)):
        byte = key[at]
        if not 0x20 <= byte <= 0x7E or byte in (_QUOTE, _BACKSLASH):
            return None
    return key.decode()


def key_field(name: str, key: bytes) -> str:
    """Return a key as text if it is printable, or else in base64. A long key is cut, and has its length."""
    plain = _plain_text(key)
    if plain is not None:
        return f',"{name}":"{plain}"'
    start = key[:AUDIT_KEY_BYTES]
    length = f',"{name}_bytes":{len(key)}' if len(key) > len(start) else ""
    text = start.decode("utf-8", "surrogateescape")
    if text.isprintable():
        return f',"{name}":{json.dumps(text, ensure_ascii=False)}{length}'
    return f',"{name}_base64":"{b64encode(start).decode()}"{length}'


def key_object(operation: str, key: bytes, end: bytes = b"", deleted: int = -1) -> str:
    """Return an element of ``keys``. ``end`` is etcd's ``range_end``; ``deleted`` is -1 if it is unknown."""
    more = (key_field("end", end) if end else "") + (f',"deleted":{deleted}' if deleted >= 0 else "")
    return f'{{"op":"{operation}"{key_field("key", key)}{more}}}'


def keys_field(objects: Iterable[str], count: int) -> str:
    """Return the field ``keys`` with the first of ``count`` objects, and the number of those left out."""
    kept: list[str] = []
    size = 0
    for one in objects:
        size += len(one)
        if size > AUDIT_KEYS_BYTES:
            break
        kept.append(one)
    more = f',"more_keys":{count - len(kept)}' if count > len(kept) else ""
    return f',"keys":[{",".join(kept)}]{more}' if count else ""


def one_key(operation: str, key: bytes, end: bytes = b"", deleted: int = -1) -> str:
    plain = None if end or deleted >= 0 else _plain_text(key)
    if plain is not None:  # most lines are of this kind, so it is made in one step
        return f',"keys":[{{"op":"{operation}","key":"{plain}"}}]'
    return f',"keys":[{key_object(operation, key, end, deleted)}]'
