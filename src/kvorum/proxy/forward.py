"""Forwards one request through the v2 proxy to a member, or to the next member if that fails.

A write is retried at the next member only if the previous one certainly did not execute it. Otherwise the
write could be executed twice, so the client gets an error. (etcd's proxy retries it.)

If a member fails during a wait (``?wait=true``), the proxy repeats the wait at another member. It continues
from the index in the first response, so no event is lost. For a stream it continues after the last complete
event, so no event is repeated. If that member refuses the wait, the response ends without an event, as it
always does with etcd's proxy. Source of other behaviour: etcd ``server/proxy/httpproxy/reverse.go``.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final, final
from urllib.parse import urlencode

from kvorum.api.http.access_control import BROWSER_MARKS
from kvorum.client.member_errors import MemberState, state_of, was_not_executed
from kvorum.net.http1.client import SAFE_METHODS, HttpClient, Response, renewal
from kvorum.net.http1.client_connection import NotSentError
from kvorum.net.http1.router import path_of_absolute
from kvorum.net.http1.types import APPLICATION_JSON, HttpRequest, HttpResponse
from kvorum.proxy.director import Director
from kvorum.proxy.limits import GATEWAY_PIECE_BYTES, PROXY_RETRY_SECONDS, PROXY_WHOLE_BODY_BYTES
from kvorum.proxy.metrics import HttpProxyMetrics
from kvorum.telemetry.logging import Logger

_HOP_BY_HOP: Final = frozenset(
    (
        "connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "te", "trailers",
        "transfer-encoding", "upgrade",
    )
)  # fmt: skip
_OURS: Final = _HOP_BY_HOP | {"host", "content-length", "expect", *(name.decode() for name in BROWSER_MARKS)}
"""The proxy has admitted a browser by its own ``--cors``, so the member must not judge it again."""
_THEIRS: Final = _HOP_BY_HOP | {"content-length", "date"}
_TRUE: Final = frozenset(("1", "t", "T", "true", "TRUE", "True"))
_MOST_UNAVAILABLE: Final = 2
"""How many members may time out for one read. Without a quorum, each of them would take seconds to do so."""


class _FailedError(Exception):
    """No member answered. Text and status are for the client."""

    def __init__(self, status: int, message: str, why: str) -> None:
        super().__init__(message)
        self.status: Final = status
        self.why: Final = why


@final
class Forwarder:
    """Forwards requests of clients to members.

    ``seconds`` has the longest wait for bytes of a response (``--proxy-read-timeout``, None for no limit),
    and the longest time in which a member reads nothing of a request (``--proxy-write-timeout``).
    """

    def __init__(
        self,
        client: HttpClient,
        director: Director,
        metrics: HttpProxyMetrics,
        seconds: tuple[float | None, float],
        log: Logger,
    ) -> None:
        self._client: Final = client
        self._director: Final = director
        self._metrics: Final = metrics
        self._read_seconds, self._write_seconds = seconds
        self._clock: Final = asyncio.get_running_loop().time
        self._log: Final = log

    async def handle(self, request: HttpRequest) -> HttpResponse:
        metrics, started = self._metrics, self._clock()
        metrics.incoming[(request.method,)] += 1
        target = _raw_path(request) + ("?" + request.query_string if request.query_string else "")
        try:
            answer = await self._ask(request, target)
        except _FailedError as failure:
            metrics.dropped[request.method, failure.why] += 1
            self._log.info(str(failure))
            body = json.dumps({"message": f"httpproxy: {failure}"}, separators=(",", ":")).encode()
            return HttpResponse(failure.status, body, (APPLICATION_JSON,))
        metrics.handled(request.method, answer.status, self._clock() - started)
        if isinstance(answer, HttpResponse):
            return answer
        headers = _shown(answer)
        if request.method == "HEAD":
            answer.close()
            return HttpResponse(answer.status, b"", headers)
        if (size := _small_size(answer)) is not None:
            return HttpResponse(answer.status, await self._whole(answer, size), headers)
        if answer.status == 200 and request.method == "GET" and _is_wait(request):
            return HttpResponse(200, self._events(request, answer), headers)
        return HttpResponse(answer.status, self._pieces(answer), headers)

    # --- within -------------------------------------------------------------------------------------------

    async def _ask(self, request: HttpRequest, target: str) -> Response | HttpResponse:
        """Return the response of the first member that can serve. A server error is returned with its body.

        Raises:
            _FailedError: No member answered, or a member may have executed a write without answering.
        """
        endpoints = self._director.available(self._clock())
        if not endpoints:
            raise _FailedError(503, "zero endpoints currently available", "zero_endpoints")
        headers = _passed_on(request)
        is_long = len(request.body) > GATEWAY_PIECE_BYTES
        asked = unavailable = 0
        refusal = None
        for endpoint in endpoints:
            asked += 1
            try:
                answer = await self._client.open(
                    request.method,
                    endpoint.url,
                    target,
                    headers=headers,
                    body=_in_pieces(request.body) if is_long else request.body,
                    size=len(request.body) if is_long else None,
                    stall_seconds=self._write_seconds,
                    answer_seconds=self._read_seconds,
                )
                if answer.status < 500 or request.method == "HEAD" or (size := _small_size(answer)) is None:
                    return answer
                body = await self._whole(answer, size)
            except (OSError, TimeoutError) as error:
                self._metrics.dropped[request.method, "failed_sending_request"] += 1
                self._log.info("failed to direct request", url=str(endpoint.url) + request.path, error=error)
                if self._director.failed(endpoint, self._clock()):
                    self._log.info("marked endpoint unavailable", endpoint=str(endpoint.url))
                if request.method not in SAFE_METHODS and not isinstance(error, NotSentError):
                    refusal = None  # an earlier member's refusal would claim that nothing was written
                    break
                continue
            refusal, cause = HttpResponse(answer.status, body, _shown(answer)), _cause(body)
            if (state := state_of(cause)) is None:
                break
            self._director.try_last(endpoint)
            unavailable += state is MemberState.UNAVAILABLE
            may_repeat = request.method in SAFE_METHODS or was_not_executed(request.path, cause)
            if not may_repeat or unavailable == _MOST_UNAVAILABLE:
                break
        if refusal is not None:
            return refusal
        message = f"unable to get response from {asked} endpoint(s)"
        raise _FailedError(502, message, "failed_getting_response")

    async def _whole(self, answer: Response, size: int) -> bytes:
        async with answer, asyncio.timeout(self._read_seconds) as deadline:
            return await answer.read_all(size, renewal(deadline, self._read_seconds))

    async def _read(self, answer: Response) -> bytes:
        async with asyncio.timeout(self._read_seconds):
            return await answer.read()

    async def _pieces(self, answer: Response) -> AsyncIterator[bytes]:
        async with answer:
            while piece := await self._read(answer):
                yield piece

    async def _events(self, request: HttpRequest, answer: Response) -> AsyncIterator[bytes]:
        """Yield the events of a wait, each one complete line, whichever member sends them."""
        is_stream = request.query().get("stream", [""])[0] in _TRUE
        index = _next_index(request, answer)
        while True:
            rest, has_event = b"", False
            async with answer:
                try:
                    while piece := await self._read(answer):
                        *lines, rest = (rest + piece).split(b"\n")
                        for line in lines:
                            index, has_event = _index_after(line, index), True
                            yield line + b"\n"
                    if rest:
                        yield rest
                    if has_event or not is_stream:
                        return
                except OSError as error:
                    if has_event and not is_stream:
                        return
                    self._log.info("watch resumed on another member", index=index, error=error)
            answer = await self._retry(request, _from_index(request, index))
            # The client already has status 200, and would take an error for an event.
            if answer.status != 200:
                answer.close()
                return

    async def _retry(self, request: HttpRequest, target: str) -> Response:
        """Repeat the request until a member answers or the client disconnects."""
        while True:
            with suppress(_FailedError):
                answer = await self._ask(request, target)
                if isinstance(answer, Response):
                    if answer.status < 500:  # otherwise the member has just started, or has no leader
                        return answer
                    answer.close()
            await asyncio.sleep(PROXY_RETRY_SECONDS)


async def _in_pieces(body: bytes) -> AsyncIterator[bytes]:
    """Yield a large body in pieces, so that a member that stops reading is noticed after each piece."""
    for at in range(0, len(body), GATEWAY_PIECE_BYTES):
        yield body[at : at + GATEWAY_PIECE_BYTES]


def _passed_on(request: HttpRequest) -> list[tuple[str, str]]:
    """Return the client's headers for the member, without hop-by-hop headers, with ``X-Forwarded-For``."""
    pairs = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in request.headers]
    kept = [(name, value) for name, value in pairs if name.lower() not in _OURS]
    address, _, port = request.peer.rpartition(":")
    if not port:
        return kept
    before = [value for name, value in kept if name.lower() == "x-forwarded-for"]
    chain = ", ".join([*before, address.strip("[]")])
    kept = [(name, value) for name, value in kept if name.lower() != "x-forwarded-for"]
    return [*kept, ("X-Forwarded-For", chain)]


def _shown(answer: Response) -> list[tuple[str, str]]:
    """Return the member's headers with Go's capitalization, without those that the proxy sets itself."""
    return [
        ("-".join(part.capitalize() for part in name.split("-")), value)
        for name, value in answer.head.headers
        if not name.startswith("access-control-") and name.lower() not in _THEIRS
    ]


def _small_size(answer: Response) -> int | None:
    """Return the size of a body that may be read into memory, or None."""
    size = answer.header("content-length")
    return int(size) if size.isdecimal() and len(size) < 20 and int(size) <= PROXY_WHOLE_BODY_BYTES else None


def _cause(body: bytes) -> str:
    """Return the text of a member's error. Errors about keys have it in ``cause``."""
    try:
        error = json.loads(body)
        return str(error.get("cause") or error.get("message"))
    except ValueError, AttributeError, RecursionError:
        return ""


def _is_wait(request: HttpRequest) -> bool:
    return request.path.startswith("/v2/keys") and request.query().get("wait", [""])[0] in _TRUE


def _next_index(request: HttpRequest, answer: Response) -> int:
    """Return the first index for whose event the client waits."""
    given = request.query().get("waitIndex", [""])[0]
    if given.isdecimal() and int(given):
        return int(given)
    known = answer.header("x-etcd-index")
    return int(known) + 1 if known.isdecimal() else 0


def _index_after(line: bytes, index: int) -> int:
    try:
        return int(json.loads(line)["node"]["modifiedIndex"]) + 1
    except ValueError, KeyError, TypeError:
        return index


def _from_index(request: HttpRequest, index: int) -> str:
    query = request.query() | {"waitIndex": [str(index)] if index else []}
    return f"{_raw_path(request)}?{urlencode(query, doseq=True, errors='surrogateescape')}"


def _raw_path(request: HttpRequest) -> str:
    """Return the path with its escapes. Clients of a forward proxy send a scheme and a host before it."""
    path = request.target.decode("latin-1").partition("?")[0]
    return path if path.startswith("/") else path_of_absolute(path)
