"""Discovery through a directory on a v2 server: ``--discovery http://host/v2/keys/<prefix>/<token>``.

The key ``<token>/_config/size`` contains the size of the new cluster. Each member does three steps:

1. It reads the directory. If enough other members have registered, the cluster is full.
2. It puts its peer URLs into ``<token>/<its own ID>``. That key must not exist yet.
3. It waits for events below the token, and reads the directory again, until enough members have registered.

The cluster consists of the first ``size`` members by ``createdIndex``. So all members get the same list.

Two details differ from etcd. After each event the directory is read again; etcd counts the event itself as a
member, so that an expiring key counts as one. And if an answer takes too long, or the history no longer
contains the index to wait from, the member continues. Source: etcd ``v2discovery/discovery.go``,
``client/v2``.
"""

import asyncio
import json
import posixpath
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final, NoReturn, final
from urllib.parse import quote, urlencode, urlsplit

from kvorum.base.golang import MAX_UINT64
from kvorum.base.urls import check_syntax, parse_cluster
from kvorum.cluster.discovery.errors import (
    BadEndpointError,
    BadSizeError,
    DiscoveryError,
    DuplicateIdError,
    DuplicateNameError,
    FullClusterError,
    InvalidUrlError,
    SizeNotFoundError,
    UnavailableError,
    retry_pause,
)
from kvorum.cluster.discovery.http import DiscoveryClient, parse_proxy
from kvorum.net.http1.client import ClientResponse
from kvorum.telemetry.logging import Logger, hex_id

DISCOVERY_REQUEST_SECONDS: Final = 5.0
"""Longest request to a v2 discovery service (etcd ``client/v2``: ``DefaultRequestTimeout``)."""
DISCOVERY_WATCH_SECONDS: Final = 300.0
"""How long a member waits for a notification about others before it asks again, in case the connection is
dead (etcd: no bound)."""

_KEY_NOT_FOUND: Final = 100
_NODE_EXIST: Final = 105
_EVENT_INDEX_CLEARED: Final = 401
_CONFIG: Final = "_config"
_SERVER_ERROR: Final = 5
_LONGEST_NUMBER: Final = len(str(MAX_UINT64))


@final
@dataclass(frozen=True)
class Registration:
    """A member's key below the token."""

    name: str
    """The member's ID, which ends the key. For a v3 server, the whole key."""
    value: str
    """The peer URLs: ``name=peerURL,...``."""
    created_index: int


@final
@dataclass(frozen=True)
class TokenDirectory:
    members: tuple[Registration, ...]
    """In order of registration, at most ``size`` members."""
    size: int
    index: int
    """The store's index, or the revision of a v3 server. Wait for events after it."""


@final
class _RefusedError(Exception):
    def __init__(self, fields: dict[str, Any]) -> None:
        self.code: Final = fields.get("errorCode")
        cause, index = fields.get("cause", ""), fields.get("index", 0)
        super().__init__(f"{self.code}: {fields.get('message', '')} ({cause}) [{index}]")


@final
class V2Discovery:
    """Finds the cluster of one member or proxy. Call ``join`` or ``look_up`` once."""

    def __init__(
        self,
        url: str,
        member_id: int,
        client: DiscoveryClient,
        log: Logger,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        """``member_id`` is the ID to register, or 0 for a client that doesn't register."""
        try:
            check_syntax(url)
            parts = urlsplit(url)
        except ValueError as error:
            raise DiscoveryError(str(error)) from None
        self._server: Final = f"{parts.scheme}://{parts.netloc}"
        self._token: Final = posixpath.normpath(f"/{parts.path}").replace("//", "/")
        self._own_name: Final = hex_id(member_id)
        self._client: Final = client
        self._log: Final = log
        self._sleep: Final = sleep
        self._retries = 0
        self._logged: Final[set[str]] = set()

    async def join(self, peer_urls: str) -> str:
        """Register ``name=peerURL,...`` and wait for the other members. Returns the cluster in the same form.

        Raises:
            DiscoveryError: there is no valid cluster that contains this member.
        """
        await self._read_directory()  # if the cluster is full, fail before registering
        await self._register(peer_urls)
        return await self._wait_for_all(await self._read_directory())

    async def look_up(self) -> str:
        """Wait until all members have registered, without registering. Returns the cluster.

        Raises:
            DiscoveryError: as for ``join``.
        """
        try:
            return await self._wait_for_all(await self._read_directory())
        except FullClusterError as full:
            return cluster_of(full.members, len(full.members))

    async def _wait_for_all(self, found: TokenDirectory) -> str:
        self._log_members(found)
        while len(found.members) < found.size:
            self._log_info(
                "found peers from discovery server; waiting for more",
                {"found-peers": len(found.members), "needed-peers": found.size - len(found.members)},
            )
            await self._wait(found.index + 1)
            found = await self._read_directory()
            self._log_members(found)
        self._log_info("found all needed peers from discovery server", {"found-peers": len(found.members)})
        return cluster_of([member.value for member in found.members], found.size)

    # --- steps --------------------------------------------------------------------------------------------

    async def _read_directory(self) -> TokenDirectory:
        """Read the token's directory, with retries. Raises DiscoveryError."""
        while True:
            path = f"{self._token}/{_CONFIG}/size"
            try:
                size = await self._size(path)
                path = self._token
                found = self._first_members(await self._request("GET", path), size)
            except (UnavailableError, TimeoutError) as error:
                self._log_warning("failed to get from discovery server", error, path=path)
                await self._back_off("cluster status check")
            except _RefusedError as error:
                raise DiscoveryError(str(error)) from None
            else:
                self._retries = 0
                return found

    async def _register(self, value: str) -> None:
        """Register this member's key. Raises DiscoveryError.

        A lost response is an error, as in etcd, because the key may or may not exist.
        """
        path = f"{self._token}/{self._own_name}"
        try:
            answer = await self._request("PUT", path, {"prevExist": "false"}, urlencode({"value": value}))
            created = int(answer["node"]["createdIndex"])
        except _RefusedError as error:
            if error.code == _NODE_EXIST:
                raise DuplicateIdError from None
            raise DiscoveryError(str(error)) from None
        except UnavailableError as error:
            raise DiscoveryError(_unavailable(error)) from None
        except TimeoutError:
            raise DiscoveryError("context deadline exceeded") from None
        except KeyError, TypeError, ValueError, OverflowError:
            raise BadEndpointError from None
        await self._wait(created, path)  # until the queried server has applied the key, too

    async def _wait(self, index: int, path: str = "") -> None:
        """Wait for an event, or for another reason to read the directory again. Raises DiscoveryError."""
        query = {"wait": "true", "waitIndex": str(index)} | ({} if path else {"recursive": "true"})
        try:
            await self._request("GET", path or self._token, query, timeout_seconds=DISCOVERY_WATCH_SECONDS)
        except TimeoutError:
            pass  # reading the directory shows whether the server still answers
        except UnavailableError as error:
            self._log_warning("error while waiting for peers", error)
            await self._back_off("waiting for other nodes")
        except _RefusedError as error:
            if error.code != _EVENT_INDEX_CLEARED:
                raise DiscoveryError(str(error)) from None

    # --- requests -----------------------------------------------------------------------------------------

    async def _size(self, path: str) -> int:
        try:
            answer = await self._request("GET", path)
        except _RefusedError as error:
            if error.code == _KEY_NOT_FOUND:
                raise SizeNotFoundError from None
            raise
        text = _fields(answer.get("node")).get("value")
        if not isinstance(text, str) or not (text.isascii() and text.isdigit()):
            raise BadSizeError
        digits = text.lstrip("0")
        if not digits or len(digits) > _LONGEST_NUMBER or int(digits) > MAX_UINT64:
            raise BadSizeError
        return int(digits)

    def _first_members(self, answer: dict[str, Any], size: int) -> TokenDirectory:
        """Return the first ``size`` members in a listing of the token. Raises DiscoveryError."""
        try:
            members = [
                _registration(node)
                for node in _fields(answer["node"]).get("nodes") or ()
                if posixpath.basename(node["key"]) != _CONFIG
            ]
        except KeyError, TypeError, ValueError, AttributeError, OverflowError:
            raise BadEndpointError from None
        return first_members(members, size, self._own_name, answer["index"])

    async def _request(
        self,
        method: str,
        path: str,
        query: dict[str, str] | None = None,
        form: str = "",
        timeout_seconds: float = DISCOVERY_REQUEST_SECONDS,
    ) -> dict[str, Any]:
        """Send a request for a key. Returns the response's JSON with the server's ``index``.

        Raises:
            _RefusedError, UnavailableError, TimeoutError: there is no response, or an error.
            BadEndpointError: the response isn't from a v2 API.
        """
        url = f"{self._server}{quote(path)}" + (f"?{urlencode(query)}" if query else "")
        answer = await self._client.request(method, url, form=form, timeout_seconds=timeout_seconds)
        if answer.status // 100 == _SERVER_ERROR:
            self._server_failed(answer)
        if not answer.body and answer.status == HTTPStatus.OK:
            raise UnavailableError("client: response body is empty")  # the server ended the wait
        try:
            fields = json.loads(answer.body)
            index = int(answer.header("x-etcd-index") or 0)
        except ValueError, RecursionError:
            raise BadEndpointError from None
        if not isinstance(fields, dict):
            raise BadEndpointError
        if answer.status not in (HTTPStatus.OK, HTTPStatus.CREATED):
            raise _RefusedError(fields)
        return fields | {"index": index}

    def _server_failed(self, answer: ClientResponse) -> NoReturn:
        if answer.status in (HTTPStatus.INTERNAL_SERVER_ERROR, HTTPStatus.SERVICE_UNAVAILABLE):
            raise UnavailableError(f"client: etcd member {self._server} has no leader")
        try:
            phrase = HTTPStatus(answer.status).phrase
        except ValueError:
            phrase = ""
        raise UnavailableError(f"client: etcd member {self._server} returns server error [{phrase}]")

    # --- log messages -------------------------------------------------------------------------------------

    def _log_members(self, found: TokenDirectory) -> None:
        for member in found.members:
            if member.name in self._logged:
                continue
            self._logged.add(member.name)
            if member.name == self._own_name:
                self._log_info("found self from discovery server", {"self": member.name})
            else:
                self._log_info("found peer from discovery server", {"peer": member.name})

    def _log_info(self, message: str, fields: dict[str, object]) -> None:
        self._log.info(message, {"discovery-url": self._server, **fields})

    def _log_warning(self, message: str, error: Exception, **fields: object) -> None:
        failure = {"error": _unavailable(error), "err-detail": f"error #0: {_reason(error)}\n"}
        self._log.warn(message, {"discovery-url": self._server, **fields, **failure})

    async def _back_off(self, step: str) -> None:
        pause = retry_pause(self._retries)
        self._retries += 1
        self._log.info(
            "retry connecting to discovery service", url=self._server, reason=step, backoff=str(pause)
        )
        await self._sleep(pause.seconds)


def _registration(node: dict[str, Any]) -> Registration:
    """Return a member's node. JSON may hold other types, or a text that UTF-8 cannot encode; these raise."""
    value = node.get("value", "").encode().decode()
    return Registration(posixpath.basename(node["key"]), value, int(node["createdIndex"]))


def _fields(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _unavailable(error: Exception) -> str:
    return f"client: etcd cluster is unavailable or misconfigured; error #0: {_reason(error)}"


def _reason(error: Exception) -> str:
    return str(error) or "context deadline exceeded"


def first_members(members: list[Registration], size: int, own_name: str, index: int) -> TokenDirectory:
    """Return the first ``size`` members. Raises FullClusterError if they leave no place for this one."""
    first = tuple(sorted(members, key=lambda member: member.created_index)[:size])
    if len(first) == size and all(member.name != own_name for member in first):
        raise FullClusterError([member.value for member in first])
    return TokenDirectory(first, size, index)


def cluster_of(values: list[str] | tuple[str, ...], size: int, what: str = "URL") -> str:
    """Return the cluster that the registered values describe. Raises DiscoveryError."""
    text = ",".join(values)
    try:
        members = parse_cluster(text)
    except ValueError:
        raise InvalidUrlError(what) from None
    if len(members) != size:  # etcd would start them as one member with two IDs
        raise DuplicateNameError
    return text


def http_client(proxy: str, log: Logger) -> DiscoveryClient:
    """Return the client for ``--discovery-proxy``. Logs the proxy, if there is one.

    Raises:
        DiscoveryError: the proxy's address is invalid.
    """
    try:
        parsed = parse_proxy(proxy)
    except ValueError as error:
        raise DiscoveryError(str(error)) from None
    if parsed is not None:
        log.info("running proxy with discovery", {"proxy-url": parsed.geturl()})
    return DiscoveryClient(parsed)
