"""The contents of membership changes, and whether a change is still valid when its entry is applied.

An entry has two parts: the change of voters, for Raft, and the member's names and addresses, as JSON in the
entry's context. Other changes may be applied between proposal and apply. So every member checks the change
again against its own backend, and all members reach the same result: a change that is no longer valid is
applied as an empty change. All functions are pure. Source: etcd ``api/membership/cluster.go``
(ValidateConfigurationChange, ConfigChangeContext), ``member.go``.
"""

import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, final

from kvorum import errors
from kvorum.base.go_json import json_text
from kvorum.base.urls import parse_urls
from kvorum.errors import known_error
from kvorum.raft.types import (
    CONF_CHANGE_ADD_LEARNER_NODE,
    CONF_CHANGE_ADD_NODE,
    CONF_CHANGE_REMOVE_NODE,
    CONF_CHANGE_UPDATE_NODE,
    ConfChange,
    ConfChangeV2,
)

KIND_NAMES: Final = (
    "ConfChangeAddNode",
    "ConfChangeRemoveNode",
    "ConfChangeUpdateNode",
    "ConfChangeAddLearnerNode",
)
"""etcd's names for the kinds of change, indexed by their number."""

_MAX_BRACKETS: Final = 500
"""A change of a hundred members has about four hundred brackets."""
_MAX_RESPONSE_BYTES: Final = 256 * 1024
"""A list of members has a few KiB. Parsing JSON of this size can take 30 ms."""
_STRING: Final = re.compile(r'"[^"]*"?')
"""A string of JSON without escaped quotes. Its brackets do not count, because clients choose the URLs."""

_MAY_RETURN: Final = re.compile(rb'{"kvorumMayReturn":true(?:,"fork":\[([0-9]{1,19}),([0-9]{1,19})\])?}')
"""The context of an automatic removal. etcd never reads the context of a removal."""

ERR_ID_REMOVED: Final = known_error(errors.NOT_FOUND, errors.ERR_MEMBER_NOT_FOUND.message)
"""To gRPC clients, a removed member looks like an unknown one. Over HTTP the two errors differ."""


class BadContextError(Exception):
    """The context of a committed change is not one that members write."""


def read_json(text: bytes | str) -> Any:
    """Parse JSON that describes members.

    Raises:
        ValueError: it is not JSON, or it has more brackets than any description of members. Python's parser
            is recursive, and its maximum depth depends on the call stack. All members must agree on what is
            valid.
    """
    if isinstance(text, bytes):
        text = text.decode("utf-8", "surrogatepass")
    if text.count("[") + text.count("{") > _MAX_BRACKETS:  # removing the strings costs more than parsing
        plain = text.replace(r"\\", "").replace(r"\"", "")
        if (brackets := sum(map(_STRING.sub("", plain).count, "[{"))) > _MAX_BRACKETS:
            raise ValueError(f"{brackets} brackets")
    return json.loads(text)


def read_response(body: bytes) -> Any:
    """Parse another member's response, as ``read_json`` does. Raises ValueError, also if it is too long."""
    if len(body) > _MAX_RESPONSE_BYTES:
        raise ValueError(f"a response of {len(body)} bytes")
    return read_json(body)


def _text(value: object) -> str:
    """Return text that can be encoded: a lone surrogate becomes U+FFFD, as in Go."""
    return str(value).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


@final
@dataclass(frozen=True)
class MemberInfo:
    """A member: its ID and peer URLs, and, once it has started, its name and client URLs."""

    id: int
    peer_urls: tuple[str, ...]
    name: str = ""
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False

    @property
    def is_started(self) -> bool:
        """Whether the member has ever published its name."""
        return bool(self.name)

    def fields(self) -> dict[str, Any]:
        """Return the fields of etcd's JSON, in Go's order and without the fields that Go omits."""
        fields: dict[str, Any] = {"id": self.id, "peerURLs": list(self.peer_urls) or None}
        if self.is_learner:
            fields["isLearner"] = True
        return fields | self.attributes()

    def attributes(self) -> dict[str, Any]:
        """Return the fields that a member publishes about itself (etcd: Attributes)."""
        fields: dict[str, Any] = {}
        if self.name:
            fields["name"] = self.name
        if self.client_urls:
            fields["clientURLs"] = list(self.client_urls)
        return fields

    def to_json(self) -> bytes:
        return json_text(self.fields()).encode()

    @staticmethod
    def from_fields(fields: Mapping[str, Any]) -> MemberInfo:
        """Create a member from the parsed fields of etcd's JSON.

        Raises:
            ValueError: the fields do not describe a member.
        """
        try:
            return MemberInfo(
                id=int(fields.get("id", 0)),
                peer_urls=tuple(map(_text, fields.get("peerURLs") or ())),
                name=_text(fields.get("name", "")),
                client_urls=tuple(map(_text, fields.get("clientURLs") or ())),
                is_learner=bool(fields.get("isLearner", False)),
            )
        except (TypeError, AttributeError, OverflowError) as error:  # the last one: an infinite ID
            raise ValueError(f"not a member: {error}") from None

    @staticmethod
    def from_json(data: bytes | str) -> MemberInfo:
        """Create a member from etcd's JSON.

        Raises:
            ValueError: the text does not describe a member.
        """
        return MemberInfo.from_fields(read_json(data))


@final
@dataclass(frozen=True)
class Change:
    """One step of a membership change: Raft's part and the member's description.

    ``member`` is None only for a removal. ``is_promotion`` distinguishes a promoted learner from an added
    member, because Raft uses the same kind for both.
    """

    kind: int
    member_id: int
    member: MemberInfo | None = None
    is_promotion: bool = False
    may_return: bool = False
    """Whether a removed member may join anew by itself, under another ID, unless there is a ``fork``."""
    fork: tuple[int, int] | None = None
    """For ``--force-new-cluster``, the term and index of the last entry that the survivor had."""

    @property
    def is_addition(self) -> bool:
        return self.kind in (CONF_CHANGE_ADD_NODE, CONF_CHANGE_ADD_LEARNER_NODE) and not self.is_promotion

    @property
    def context(self) -> bytes:
        """The JSON in the entry's context (etcd ``ConfigChangeContext``)."""
        if self.member is None:
            fork = b"" if self.fork is None else b',"fork":[%d,%d]' % self.fork
            return b'{"kvorumMayReturn":true%b}' % fork if self.may_return else b""
        fields = self.member.fields()
        if self.is_promotion:
            fields["isPromote"] = True
        return json_text(fields).encode()

    def encoded(self, request_id: int) -> ConfChange:
        return ConfChange(self.kind, self.member_id, self.context, request_id)


def adding(member: MemberInfo) -> Change:
    """Return the change that adds a member, as a learner if ``is_learner`` is set."""
    kind = CONF_CHANGE_ADD_LEARNER_NODE if member.is_learner else CONF_CHANGE_ADD_NODE
    return Change(kind, member.id, member)


def removing(member_id: int, *, may_return: bool = False, fork: tuple[int, int] | None = None) -> Change:
    return Change(CONF_CHANGE_REMOVE_NODE, member_id, may_return=may_return, fork=fork)


def updating(member: MemberInfo) -> Change:
    """Return the change that replaces a member's peer URLs."""
    return Change(CONF_CHANGE_UPDATE_NODE, member.id, member)


def promoting(member_id: int) -> Change:
    return Change(CONF_CHANGE_ADD_NODE, member_id, MemberInfo(member_id, ()), is_promotion=True)


def decode_steps(change: ConfChange | ConfChangeV2) -> list[Change]:
    """Return the steps of a committed change; empty if it only leaves a joint configuration.

    etcd's members write changes of one step in the older format. In the newer format, the context is a JSON
    array with one member for each step, or a single member.

    Raises:
        BadContextError: the context does not match the steps.
    """
    if isinstance(change, ConfChange):
        return [_decode_step(change.type, change.node_id, change.context)]
    steps = change.changes
    try:
        contexts = read_json(change.context) if change.context else [None] * len(steps)
        contexts = [contexts] if isinstance(contexts, dict) else contexts
        if len(contexts) != len(steps):
            raise ValueError(f"{len(contexts)} contexts for {len(steps)} steps")
    except (ValueError, TypeError) as error:
        raise BadContextError(f"the context of a membership change is not a list: {error}") from None
    return [
        _decode_step(step.type, step.node_id, json.dumps(context).encode())
        for step, context in zip(steps, contexts, strict=True)
        if step.node_id  # Raft ignores ID 0
    ]


def _decode_step(kind: int, member_id: int, context: bytes) -> Change:
    if not member_id:  # Raft ignores ID 0
        raise BadContextError("a membership change without a member ID")
    if kind == CONF_CHANGE_REMOVE_NODE:
        found = _MAY_RETURN.fullmatch(context)
        fork = (int(found[1]), int(found[2])) if found and found[1] else None
        return removing(member_id, may_return=found is not None, fork=fork)
    try:
        fields = read_json(context)
        member = MemberInfo.from_fields(fields)
        parse_urls(member.peer_urls)
    except (ValueError, AttributeError) as error:
        raise BadContextError(f"the context of a membership change is not a member: {error}") from None
    if member.id != member_id:
        raise BadContextError(f"a membership change of {member_id:x} with the context of {member.id:x}")
    is_promotion = kind == CONF_CHANGE_ADD_NODE and bool(fields.get("isPromote", False))
    if not member.peer_urls and not is_promotion:
        raise BadContextError(f"a membership change of {member_id:x} without peer URLs")
    change = Change(kind, member_id, member, is_promotion)
    if change.is_addition and member.is_learner != (kind == CONF_CHANGE_ADD_LEARNER_NODE):
        raise BadContextError(f"an addition of {member_id:x} whose context has the other role")
    return change


def check(
    members: Mapping[int, MemberInfo], removed: Collection[int], change: Change, max_learners: int
) -> None:
    """Check whether a change is valid for these members.

    Raises:
        EtcdError: ERR_ID_REMOVED, ERR_MEMBER_NOT_FOUND, ERR_MEMBER_EXIST, ERR_PEER_URL_EXIST,
            ERR_MEMBER_NOT_LEARNER, ERR_TOO_MANY_LEARNERS.
    """
    known = members.get(change.member_id)
    if change.member_id in removed:
        raise ERR_ID_REMOVED
    if not change.is_addition:
        if known is None:
            raise errors.ERR_MEMBER_NOT_FOUND
        if change.is_promotion and not known.is_learner:
            raise errors.ERR_MEMBER_NOT_LEARNER
    elif known is not None:
        raise errors.ERR_MEMBER_EXIST
    if change.member is None or change.is_promotion:
        return
    taken = {url for member in members.values() if member is not known for url in member.peer_urls}
    if not taken.isdisjoint(change.member.peer_urls):
        raise errors.ERR_PEER_URL_EXIST
    if change.is_addition and change.member.is_learner:
        learners = sum(member.is_learner for member in members.values())
        if learners + 1 > max_learners:
            raise errors.ERR_TOO_MANY_LEARNERS


def members_after(members: Mapping[int, MemberInfo], change: Change) -> dict[int, MemberInfo]:
    after = dict(members)
    if change.kind == CONF_CHANGE_REMOVE_NODE:
        del after[change.member_id]
    elif change.is_promotion:
        after[change.member_id] = replace(after[change.member_id], is_learner=False)
    elif change.kind == CONF_CHANGE_UPDATE_NODE:
        assert change.member is not None, "an update has a member"
        # An update does not change who votes. Members of etcd write no role into it.
        after[change.member_id] = replace(after[change.member_id], peer_urls=change.member.peer_urls)
    else:
        assert change.member is not None, "an addition has a member"
        after[change.member_id] = change.member
    return after
