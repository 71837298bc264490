"""The service ``kvorumpb.Audit``, which finds the newest matching lines in the audit files of a member.

A search blocks, so it runs in a thread, which shares the interpreter lock with the event loop. It therefore
reads small blocks, looks for a few texts first, and parses only the lines that have one.
"""

import asyncio
import json
import threading
import time
from base64 import b64decode
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, final

from kvorum import errors
from kvorum.api.gate import OWN_SERVICES
from kvorum.api.v3.service import Methods
from kvorum.base.key_range import prefix_end
from kvorum.base.limits import AUDIT_SEARCH_LINES
from kvorum.base.time_search import EARLIEST_MS
from kvorum.base.utc import time_text
from kvorum.features.audit import limits
from kvorum.features.audit.file import AuditFile
from kvorum.features.audit.lines import DELETE, PLAIN
from kvorum.features.audit.routes import V2_LINE
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.audit_pb2 import AuditSearchRequest, AuditSearchResponse
from kvorum.runtime.system.own_thread import in_own_thread
from kvorum.telemetry.log_outputs import blocks_from_end

_BLOCK_BYTES: Final = 32 * 1024
"""Each read releases the interpreter lock. To parse all lines of a block takes about a millisecond."""
_LONGEST_LINE_BYTES: Final = 8 * limits.AUDIT_KEYS_BYTES
_LINE_START: Final = b'{"time":"'
_EARLIEST: Final = time_text(EARLIEST_MS).encode()
_TIME: Final = slice(len(_LINE_START), len(_LINE_START) + len(time_text(0)))


@final
class AuditSearch:
    """One search. ``with_v2``: the caller may see the lines of the v2 API."""

    def __init__(self, request: AuditSearchRequest, *, with_v2: bool) -> None:
        key = request.key
        self._has_keys: Final = bool(key or request.prefix or request.only_deletions)
        self._start: Final = key
        self._end: Final = prefix_end(key) if request.prefix or not key else key + b"\0"
        self._only_deletions: Final = request.only_deletions
        self._since: Final = time_text(request.since_ms).encode()
        self._limit: Final = min(request.limit or AUDIT_SEARCH_LINES, AUDIT_SEARCH_LINES)
        self._with_v2: Final = with_v2
        plain = PLAIN.match(key)
        assert plain is not None, "the pattern matches an empty text"
        self._marks: Sequence[bytes] = [b',"key":"' + plain[0], b',"end', b',"key_base64"']
        if request.only_deletions:
            self._marks = [b'"op":"delete"']
        elif not self._has_keys:
            self._marks = [_LINE_START]
        self._found: Final[list[bytes]] = []
        self._found_bytes = 0
        self._reached = b""

    def run(self, paths: Sequence[Path]) -> AuditSearchResponse:
        """Search files, of which the first is the newest. Raises OSError."""
        deadline = time.monotonic() + limits.AUDIT_SEARCH_SECONDS
        for path in paths:
            if path.suffix == ".gz" and path != paths[0]:
                return self._response(is_complete=False)
            for block in blocks_from_end(path, _BLOCK_BYTES, _LONGEST_LINE_BYTES):
                if not self._search(block):
                    return self._response(is_complete=self._found_bytes <= limits.AUDIT_SEARCH_BYTES)
                if time.monotonic() > deadline:
                    return self._response(is_complete=False)
        return self._response(is_complete=True)

    def _response(self, *, is_complete: bool) -> AuditSearchResponse:
        reached = self._reached.decode("ascii", "replace")
        return AuditSearchResponse(enabled=True, lines=self._found, complete=is_complete, reached=reached)

    def _search(self, block: bytes) -> bool:
        """Add the matching lines of a block. Returns whether older lines are needed."""
        marks = [mark for mark in self._marks if mark in block]
        all_lines = block.split(b"\n") if marks else []
        marked = {at for mark in marks for at, line in enumerate(all_lines) if mark in line}
        for at in sorted(marked, reverse=True):
            line = all_lines[at]
            if self._may_be_recent(line[_TIME]) and self._matches(line):
                self._found.append(line)
                self._found_bytes += len(line)
                if len(self._found) >= self._limit or self._found_bytes > limits.AUDIT_SEARCH_BYTES:
                    self._reached = line[_TIME]
                    return False
        if block.startswith(_LINE_START):
            self._reached = block[_TIME]
        return not self._reached or self._may_be_recent(self._reached)

    def _may_be_recent(self, when: bytes) -> bool:
        """Return whether a line may be new enough. A clock that was not set says nothing about that."""
        return when >= self._since or when < _EARLIEST

    def _matches(self, line: bytes) -> bool:
        if not line.startswith(_LINE_START) or (not self._with_v2 and V2_LINE in line):
            return False
        try:
            keys = json.loads(line).get("keys", ())
            return not self._has_keys or any(map(self._overlaps, keys))
        except ValueError, TypeError, KeyError, AttributeError, RecursionError:  # a damaged line
            return False

    def _overlaps(self, keys: dict[str, Any]) -> bool:
        """Return whether an element of ``keys`` may include a key of the search. None is an open end."""
        if self._only_deletions and (keys["op"] != DELETE or keys.get("deleted") == 0):
            return False
        start, last = _bytes_of(keys, "key"), _bytes_of(keys, "end")
        end: bytes | None
        # A key that the line has cut (``key_bytes``, ``end_bytes``) stands for all keys that begin with it.
        if last:
            end = None if last == b"\0" else prefix_end(last) if "end_bytes" in keys else last
        else:
            end = prefix_end(start) if "key_bytes" in keys else start + b"\0"
        return (end is None or max(start, self._start) < end) and (self._end is None or start < self._end)


def _bytes_of(keys: dict[str, Any], name: str) -> bytes:
    return keys[name].encode() if name in keys else b64decode(keys.get(name + "_base64", ""))


@final
class AuditService:
    """Searches this member's audit log.

    ``hides_v2`` returns true while only the v2 API has users: then nothing proves that a caller is root.
    """

    def __init__(self, file: AuditFile, hides_v2: Callable[[], bool]) -> None:
        self._file: Final = file
        self._hides_v2: Final = hides_v2
        self._running = 0

    def install(self, methods: Methods) -> None:
        methods.unary(OWN_SERVICES + "Audit/Search", self._search)

    def _search(self, call: UnaryCall, body: bytes) -> None:
        request, file = parse_small(AuditSearchRequest, body), self._file
        if self._running >= limits.AUDIT_SEARCHES:
            raise errors.ERR_REQUEST_TOO_MANY_REQUESTS
        search = AuditSearch(request, with_v2=not self._hides_v2())
        found = in_own_thread(partial(_run, search, file, file.written()), "audit-search", daemon=True)
        self._running += 1
        found.add_done_callback(partial(self._answer, call))

    def _answer(self, call: UnaryCall, found: asyncio.Future[bytes]) -> None:
        self._running -= 1
        error = found.exception()
        if error is None:
            call.when_writable(partial(call.reply, found.result()), len(found.result()))
        else:
            call.fail(errors.UNKNOWN, f"the audit log cannot be read: {error}")


def _run(search: AuditSearch, file: AuditFile, written: threading.Event) -> bytes:
    written.wait(limits.AUDIT_WAIT_SECONDS)
    response = search.run(file.output.paths())
    response.lost = file.lost_total
    return response.SerializeToString()
