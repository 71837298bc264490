"""The HTTP headers that identify members to each other (etcd ``rafthttp/util.go``, ``http.go``)."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, final

from kvorum import ETCD_VERSION, __version__
from kvorum.base.urls import Url, parse_urls
from kvorum.net.http1.client import Response
from kvorum.net.http1.client_connection import Headers
from kvorum.net.http1.types import HttpRequest
from kvorum.telemetry.logging import Logger, hex_id

MIN_CLUSTER_VERSION: Final = "3.0.0"
"""The oldest version of other members that this version works with (etcd ``api/version``)."""
INCOMPATIBLE_VERSION: Final = "incompatible version"
CLUSTER_ID_MISMATCH: Final = "cluster ID mismatch"
RUN_HEADER: Final = "X-Kvorum-Run"
"""Sent only by members of Kvorum (``gate.py``)."""
PROTOBUF_CONTENT: Final = ("Content-Type", "application/protobuf")

_VERSION: Final = re.compile(r"([0-9]+)\.([0-9]+)\.([0-9]+)(?:-[0-9A-Za-z.-]+)?(?:\+[0-9A-Za-z.-]+)?")
_ID: Final = re.compile(r"[0-9a-fA-F]+")
_MAX_URLS_TEXT: Final = 4096
"""Longest accepted list of URLs, as any sender can name one."""
_FIRST_WITH_STREAMS: Final = (2, 1)
_FIRST_WITHOUT_V2: Final = (3, 6)
_FIRST_WITH_NEW_TOKENS: Final = (3, 5, 3)
KVORUM_HEADER: Final = "X-Kvorum-Version"
"""Sent only by Kvorum's members, which apply v2 requests although their etcd version is newer than 3.5."""
KVORUM_RELEASE: Final = __version__.partition(".dev")[0]
"""Its value. A simulated run depends on the length of a request, which must not change at the release."""


@final
@dataclass(frozen=True)
class MemberIdentity:
    """This member, as it introduces itself to others."""

    member_id: int
    cluster_id: int
    urls: tuple[Url, ...] = ()
    """Its advertised peer URLs."""
    run: int = 0

    @cached_property
    def headers(self) -> Headers:
        """The headers of every request to a peer."""
        headers = [
            ("X-Server-From", hex_id(self.member_id)),
            ("X-Server-Version", ETCD_VERSION),
            ("X-Min-Cluster-Version", MIN_CLUSTER_VERSION),
            (KVORUM_HEADER, KVORUM_RELEASE),
            ("X-Etcd-Cluster-ID", hex_id(self.cluster_id)),
        ]
        if self.urls:
            headers.append(("X-PeerURLs", ",".join(map(str, self.urls))))
        if self.run:
            headers.append((RUN_HEADER, hex_id(self.run)))
        return tuple(headers)

    def is_cluster(self, header: str) -> bool:
        """Return whether the cluster ID in an answer is this member's. Any web server may answer 403."""
        return header == hex_id(self.cluster_id)


def parse_version(text: str | None) -> tuple[int, int]:
    """Return major and minor version of a header. Raises ValueError if it is invalid.

    Without the header, the sender is etcd 2.0.
    """
    if not text:
        return (2, 0)
    found = _VERSION.fullmatch(text)
    if found is None:
        raise ValueError(f"{text} is not in dotted-tri format")
    return int(found[1]), int(found[2])


def parse_id(text: str) -> int | None:
    """Return the value of a hexadecimal id, or None if it is invalid (Go: ``strconv.ParseUint``, 64 bits)."""
    if not _ID.fullmatch(text) or int(text, 16) >= 1 << 64:
        return None
    return int(text, 16)


_OUR_VERSION: Final = parse_version(ETCD_VERSION)
_OUR_MIN_CLUSTER: Final = parse_version(MIN_CLUSTER_VERSION)


def supports_streams(version: str) -> bool:
    """Return whether a peer of this version has the streams that we use. Raises ValueError."""
    return parse_version(version) >= _FIRST_WITH_STREAMS


def is_kvorum(message: HttpRequest | Response) -> bool:
    return bool(message.header(KVORUM_HEADER.lower()))


def applies_v2(request: HttpRequest) -> bool:
    """Return whether the sender applies v2 requests from the log. Raises ValueError for a bad version."""
    return is_kvorum(request) or parse_version(request.header("x-server-version")) < _FIRST_WITHOUT_V2


def has_old_tokens(request: HttpRequest) -> bool:
    """Return whether the sender numbers simple tokens as etcd did up to 3.5.2 (``state/auth/tokens.py``)."""
    release = _VERSION.fullmatch(request.header("x-server-version") or "")
    return (
        release is not None
        and not is_kvorum(request)
        and (*map(int, release.groups()),) < _FIRST_WITH_NEW_TOKENS
    )


def incompatibility(identity: MemberIdentity, request: HttpRequest, log: Logger) -> str | None:
    """Return why the sender of a request is incompatible, in etcd's words, or None.

    Raises:
        ValueError: a version header is invalid.
    """
    server = request.header("x-server-version")
    minimum = request.header("x-min-cluster-version")
    name = request.header("x-server-from") or ""
    fields: dict[str, object] = {
        "local-member-id": hex_id(identity.member_id),
        "local-member-cluster-id": hex_id(identity.cluster_id),
        "local-member-server-version": ETCD_VERSION,
        "local-member-server-minimum-cluster-version": MIN_CLUSTER_VERSION,
        "remote-peer-server-name": name,
        "remote-peer-server-version": server or "2.0.0",
        "remote-peer-server-minimum-cluster-version": minimum or "2.0.0",
    }
    whose = ""
    if parse_version(server) < _OUR_MIN_CLUSTER:
        whose = "remote"
    elif parse_version(minimum) > _OUR_VERSION:
        whose = "local"
    if whose:
        fields["error"] = (
            f"{whose} version is too low: remote[{name}]={server or '2.0.0'}, local={ETCD_VERSION}"
        )
        log.warn("failed to check version compatibility", fields)
        return INCOMPATIBLE_VERSION
    cluster = request.header("x-etcd-cluster-id") or ""
    if cluster != hex_id(identity.cluster_id):
        log.warn("request cluster ID mismatch", {**fields, "remote-peer-cluster-id": cluster})
        return CLUSTER_ID_MISMATCH
    return None


def sender_urls(request: HttpRequest) -> tuple[int, Sequence[Url]] | None:
    """Return the id and peer URLs of a request's sender, or None if the headers are missing or invalid."""
    sender = parse_id(request.header("x-server-from") or "")
    texts = (request.header("x-peerurls") or "").encode("latin-1").decode("utf-8", "replace")
    if not sender or not texts or len(texts) > _MAX_URLS_TEXT:
        return None
    try:
        return sender, parse_urls(texts.split(","))
    except ValueError:
        return None
