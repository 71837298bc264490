"""The service ``kvorumpb.Audit``, which searches the audit log."""

import asyncio
import threading
from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum import errors
from kvorum.api.gate import OWN_SERVICES
from kvorum.api.v3.service import Methods
from kvorum.features.audit import limits
from kvorum.features.audit.file import AuditFile
from kvorum.features.audit.search import AuditSearch
from kvorum.net.grpc.small_requests import parse_small
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.proto.audit_pb2 import AuditSearchRequest
from kvorum.runtime.system.own_thread import in_own_thread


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
        """Register the handler."""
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
