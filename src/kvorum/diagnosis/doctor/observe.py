"""Finds out over HTTP, which needs no login, what is at an address that does not serve gRPC."""

import asyncio
import json
import re
from contextlib import suppress
from enum import Enum
from typing import Final, NamedTuple, final

from kvorum.advice.remedies import Remedy, RemedyKind
from kvorum.client import Tls
from kvorum.client.address import Address
from kvorum.diagnosis import limits, member_http
from kvorum.diagnosis.member_http import NoResponseError
from kvorum.diagnosis.metric_lines import MetricLines

RENEW: Final = Remedy(RemedyKind.RENEW)
START: Final = (
    "Check on the host whether it runs. If not, start it; otherwise check the address and network. If it"
    " exits, its log (`journalctl -u kvorum`) says why, and `kvorumutl verify DATA_DIR` checks its files."
)
_CHECK_TLS: Final = "Check --cacert, --cert and --key, the names in the certificates, and the clocks."
_CHECK_PROCESS: Final = "The process runs, so check its log, and whether it is paused or overloaded."


class Sign(Enum):
    """What was observed, in words with a place for the members, and the advice."""

    REFUSED = "connections to {} are refused", START
    UNKNOWN_HOST = "the host name of {} does not resolve", START
    NO_ROUTE = "connections to {} time out or have no route", START
    CLOSED = "connections to {} are closed without a response, as by a tunnel or a port with TLS", START
    OTHER = "another member responds at the address of {}", START
    SILENT = "requests to {} time out on open connections, for an unknown reason", _CHECK_PROCESS
    EMPTY = "there is no usable data on {}", "Check that its volume is mounted."
    ONLY_HTTP = "doctor's requests fail at {}, although HTTP works there", _CHECK_PROCESS
    EXPIRED = "a certificate has expired, so TLS fails at {}", RENEW
    UNTRUSTED = "the certificate of {} is not valid here", _CHECK_TLS
    REJECTED = "the client certificate is missing or refused at {}", _CHECK_TLS
    WRONG_SCHEME = "the URL of {} has the wrong scheme", "Use https for a port with TLS, and otherwise http."
    FULL = (
        "the connection limit is reached at {}, so new clients are refused",
        "Find the client that leaks connections: the member's log names the host that has the most. Or raise"
        " the hard limit of open files (LimitNOFILE, ulimit -Hn) and restart the member.",
    )

    def __init__(self, words: str, advice: str | Remedy) -> None:
        self.words = words
        self.advice = advice if isinstance(advice, str) else advice.text
        self.remedies = () if isinstance(advice, str) else (advice,)
        self.shows_process = advice != START


_SIGN_OF_ERROR: Final = {
    r"(x509|tls): .*expired": Sign.EXPIRED,
    r"x509: ": Sign.UNTRUSTED,
    r"remote error: tls": Sign.REJECTED,
    r"does not look like a TLS": Sign.WRONG_SCHEME,
    r"connection refused|no such file": Sign.REFUSED,
    r"no such host|not known|name resolution|getaddrinfo|no address": Sign.UNKNOWN_HOST,
}


@final
class AtAddress(NamedTuple):
    """``detail`` is the error, or the reason that ``/health`` gives. The metrics add the other fields."""

    sign: Sign = Sign.NO_ROUTE
    detail: str = ""
    is_healthy: bool = False
    member_id: int = 0
    has_leader: bool | None = None


async def observe(address: Address, tls: Tls | None, *, is_peer: bool = False) -> AtAddress:
    """Ask for ``/health`` and the metrics, or for ``/version`` at a peer URL."""
    first, health = await asyncio.gather(
        _page(address, tls, "/version" if is_peer else "/metrics"),
        asyncio.sleep(0, b"") if is_peer else _page(address, tls, "/health"),
    )
    if isinstance(first, AtAddress):
        return first
    if b"HTTP request to an HTTPS server" in first:
        return AtAddress(Sign.WRONG_SCHEME, "the port expects TLS")
    lines = MetricLines(first.decode("latin-1"))
    if lines.has_problem("connections"):
        return AtAddress(Sign.FULL, "its metrics report that", member_id=lines.member_id())
    found = AtAddress(Sign.ONLY_HTTP)
    if lines.member_id():
        has_leader = bool(lines.total("etcd_server_has_leader"))
        is_unknown = has_leader and lines.total("etcd_server_is_learner")  # a learner never forgets a leader
        found = found._replace(member_id=lines.member_id(), has_leader=None if is_unknown else has_leader)
    with suppress(ValueError, KeyError, TypeError):
        page = json.loads(health if isinstance(health, bytes) else b"")
        found = found._replace(is_healthy=page["health"] == "true", detail=str(page.get("reason") or ""))
    return found


async def _page(address: Address, tls: Tls | None, path: str) -> bytes | AtAddress:
    try:
        return bytes((await member_http.request(address, tls, "GET", path, limits.STATUS_SECONDS)).body)
    except NoResponseError as error:
        signs = (sign for words, sign in _SIGN_OF_ERROR.items() if re.search(words, error.reason, re.I))
        otherwise = Sign.SILENT if error.reason == member_http.TIMEOUT else Sign.CLOSED
        return AtAddress(next(signs, otherwise if error.has_connected else Sign.NO_ROUTE), error.reason)
