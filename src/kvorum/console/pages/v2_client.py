"""Requests for one key of the v2 API. That API has its own users, so each call names its ``user``."""

import asyncio
import json
from base64 import b64encode
from contextlib import suppress
from http import HTTPStatus
from typing import Final, NamedTuple, final
from urllib.parse import quote, urlencode

from kvorum.client.address import Address
from kvorum.console import limits
from kvorum.console.calls import Answer, ConsoleError
from kvorum.console.clusters import PageCall, ShownCluster
from kvorum.diagnosis import member_http
from kvorum.diagnosis.member_http import MemberResponse, NoResponseError

_NOT_FOUND, _COMPARE_FAILED, _NOT_A_FILE, _NOT_A_DIRECTORY, _EXISTS = 100, 101, 102, 104, 105
"""Error codes of the API."""
_NO_USER: Final = ("Authorization", "Basic Og==")
"""An empty name. Kvorum ignores it while users are off. Otherwise it gives the request no role."""


@final
class FoundNode(NamedTuple):
    """A node in the JSON of the API, or None. ``is_cut`` says that a directory lacks its last entries."""

    node: Answer | None
    store_index: int
    response_bytes: int
    is_cut: bool


@final
class V2Key:
    """The key of a call, at one member. All methods raise ConsoleError."""

    def __init__(self, call: PageCall, key: bytes = b"") -> None:
        self._call: Final = call
        self._cluster: Final = call.cluster
        self._path: Final = path_of(key or call.key())
        self._headers: Final = _authorization(call)
        self._address: Address | None = None

    def at(self, key: bytes) -> V2Key:
        """Return another key, for the same user and member."""
        other = V2Key(self._call, key)
        other._address = self._address
        return other

    async def read(self, *, quorum: bool = False) -> FoundNode:
        """Return the key, or the directory with its entries. In etcd, a quorum read is a log entry."""
        response = await self._request("GET", {"sorted": "true", "quorum": str(quorum).lower()})
        answer, index = _parse(response), response.head.header("x-etcd-index")
        is_missing = answer.get("errorCode") in (_NOT_FOUND, _NOT_A_DIRECTORY)
        if not index.isdecimal() or not (is_missing or "node" in answer):
            raise _refusal(response, answer)
        return FoundNode(answer.get("node"), int(index), len(response.body), not response.is_complete)

    async def wait(self, store_index: int) -> None:
        """Return when the node may have changed after an index, or after QUIET_SECONDS.

        The API reports no new TTL, and refuses the wait if the user may not read all keys below.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.QUIET_SECONDS):
                fields = {"wait": "true", "recursive": "true", "waitIndex": store_index + 1}
                if (await self._request("GET", fields)).status == HTTPStatus.UNAUTHORIZED:
                    await asyncio.sleep(limits.QUIET_SECONDS)

    async def write(self, method: str, fields: Answer) -> None:
        """Send a PUT or a DELETE, once."""
        response = await self._request(method, fields | {"noValueOnSuccess": "true"})
        if response.status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            raise _refusal(response, _parse(response), writes=True)

    async def _request(self, method: str, fields: Answer) -> MemberResponse:
        self._address = self._address or await _choose_member(self._cluster)
        encoded = urlencode(fields)
        target, form = (self._path, encoded) if method == "PUT" else (f"{self._path}?{encoded}", "")
        try:
            return await member_http.request(
                self._address,
                self._cluster.tls,
                method,
                target,
                limits.V2_SECONDS,
                headers=self._headers,
                form=form,
            )
        except NoResponseError as error:
            raise ConsoleError("uncertain" if error.is_uncertain else "unavailable", str(error)) from None


def path_of(key: bytes) -> str:
    """Return the path of a key's URL. Raises ConsoleError for a key that a member would change to another.

    A final slash stays, because a permission for ``/app/*`` covers ``/app/``, and not ``/app``.
    """
    if len(key) > limits.V2_KEY_BYTES:
        raise ConsoleError("invalid", f"the key is longer than {limits.V2_KEY_BYTES} bytes")
    first, *names = key.removesuffix(b"/").split(b"/")
    if first or any(name in (b"", b".", b"..") for name in names):
        raise ConsoleError("invalid", 'a v2 key begins with "/", and no part of it is empty, "." or ".."')
    return "/v2/keys" + quote(key)


def _authorization(call: PageCall) -> list[tuple[str, str]]:
    if "user" not in call:
        return [] if call.cluster.v2_guest else [_NO_USER]
    user, password = call.text("user"), call.text("password")
    # etcd panics at an empty name, and takes one with a slash as the path of an ordinary key.
    if not user or "/" in user or ":" in user or len(user + password) > limits.V2_KEY_BYTES:
        raise ConsoleError("denied", "the v2 API cannot have this user")
    return [("Authorization", f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}")]


async def _choose_member(cluster: ShownCluster) -> Address:
    """Return the endpoint that serves the v2 API soonest. Without one, prefer an endpoint that answers."""
    chosen, *others = cluster.endpoints
    if not others:
        return chosen

    async def probe(address: Address) -> tuple[Address, int]:
        with suppress(NoResponseError):
            response = await member_http.request(
                address, cluster.tls, "GET", "/v2/members", limits.V2_SECONDS
            )
            return address, response.status
        return address, 0

    probes = [asyncio.create_task(probe(address)) for address in cluster.endpoints]
    try:
        for finished in asyncio.as_completed(probes):
            address, status = await finished
            if status == HTTPStatus.OK:
                return address
            if status:
                chosen = address
        return chosen
    finally:
        for task in probes:
            task.cancel()


def _parse(response: MemberResponse) -> Answer:
    """Return the JSON object of a response, or an empty one. A long listing ends with a whole entry."""
    body = response.body
    if not response.is_complete:
        body = body.rpartition(b',{"key":"')[0] + b"]}}"  # within strings, quotes are escaped
    with suppress(ValueError, RecursionError):
        if isinstance(answer := json.loads(body.decode(errors="replace")), dict):
            return answer
    return {}


def _refusal(response: MemberResponse, answer: Answer, *, writes: bool = False) -> ConsoleError:
    if not response.is_complete:
        return ConsoleError("refused", f"the response is longer than {limits.HTTP_BYTES} bytes")
    code = answer.get("errorCode")
    if response.status == HTTPStatus.NOT_FOUND and code is None:
        return ConsoleError("no_v2", "/v2/keys was not found")
    message = str(answer.get("message", f"HTTP status {response.status}"))
    if "cause" in answer:
        message += f" ({str(answer['cause'])[: limits.PREVIEW_BYTES]})"
    if response.status == HTTPStatus.UNAUTHORIZED:
        return ConsoleError("denied", message)
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        if str(answer.get("cause")).endswith(": Not a file ()"):
            return ConsoleError("refused", "this release of etcd cannot change the TTL of a directory")
        return ConsoleError("uncertain" if writes else "unavailable", message)
    is_conflict = code in (_NOT_FOUND, _COMPARE_FAILED, _NOT_A_FILE, _EXISTS)
    return ConsoleError("conflict" if is_conflict else "refused", message)
