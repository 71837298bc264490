"""Lets logins overtake the entries that a member has not applied yet.

A client that has to log in again cannot renew its leases meanwhile, and a backlog of writes can take longer
than a lease lives. But a login depends only on its user, on that user's roles, and on whether authentication
is enabled. So it waits only for entries that change these. A faster member may have acknowledged them.

A simple token needs an entry, because every member must know it. Tokens are not stored, so each member
assigns the token as soon as that entry is committed, and again when its turn comes.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final, final

from google.protobuf.message import DecodeError

from kvorum.base import limits
from kvorum.errors import ERR_REQUEST_TOO_MANY_REQUESTS, EtcdError
from kvorum.proto.go_messages import parse_from_go
from kvorum.proto.go_strings import text, with_bytes
from kvorum.proto.raft_internal_pb2 import InternalAuthenticateRequest
from kvorum.proto.rpc_pb2 import AuthenticateResponse, AuthUserDeleteRequest
from kvorum.raft.types import ENTRY_NORMAL, Entry
from kvorum.runtime.callbacks import settle
from kvorum.server import requests
from kvorum.server.auth import Auth
from kvorum.server.proposer import Proposer
from kvorum.server.reads.reader import Reader
from kvorum.state import request_numbers as numbers
from kvorum.state.apply.applier import Result

OTHER_CHANGES_SECONDS: Final = 0.5
"""How long a login with JWT waits for changes of other users and roles, because they outdate its token for
calls with keys. It then takes that token, which can still renew leases, in time for the shortest TTL."""
_OTHER_TAGS: Final = tuple(
    bytes([number << 3 | 2]) for number in range(numbers.RANGE, numbers.LEASE_CHECKPOINT + 1)
)
"""How the entries about keys and leases begin. They are not decoded."""
_CHANGES: Final = frozenset(
    {
        numbers.AUTH_ENABLE,
        numbers.AUTH_DISABLE,
        numbers.AUTH_USER_ADD,
        numbers.AUTH_USER_DELETE,
        numbers.AUTH_USER_CHANGE_PASSWORD,
        numbers.AUTH_USER_GRANT_ROLE,
        numbers.AUTH_USER_REVOKE_ROLE,
        numbers.AUTH_ROLE_ADD,
        numbers.AUTH_ROLE_DELETE,
        numbers.AUTH_ROLE_GRANT_PERMISSION,
        numbers.AUTH_ROLE_REVOKE_PERMISSION,
    }
)
"""The first field of each names the user or role that it changes. The first two have no field."""
_EVERYONE: Final = ""


@final
class PriorityLogins:
    """Finds the changes of users and the logins among the committed entries, reading each at most once."""

    def __init__(self, auth: Auth, proposer: Proposer, reader: Reader) -> None:
        self._auth: Final = auth
        self._proposer: Final = proposer
        self._reader: Final = reader
        self._raft: Final = proposer.raft
        self._position: Final = proposer.position
        self._read_index = 0
        self._changed_at: Final[dict[str, int]] = {}
        """The last entry that changes a user or a role of this name."""

    async def catch_up(self, name: str) -> None:
        """Wait until this member is up to date about a user. Raises as ``Reader.catch_up``."""
        await self._reader.catch_up(is_health_check=True)
        self.look_ahead()
        if self._may_change(name):
            await self._reader.catch_up()
        elif not self._auth.tokens.is_logged and self._has_changes():
            with suppress(TimeoutError):
                async with asyncio.timeout(OTHER_CHANGES_SECONDS):
                    await self._reader.catch_up()

    async def issue_token(self, name: str) -> bytes:
        """Return the encoded response with a user's new token. A signed one is issued without waiting.

        Raises:
            EtcdError: as ``Proposer.propose``, or the error of the entry.
        """
        auth = self._auth
        self._proposer.check_may_acknowledge()
        if not auth.tokens.is_logged:
            token = auth.tokens.assign(name, auth.store.revision, "", 0)
            return AuthenticateResponse(token=token).SerializeToString()
        self.look_ahead()
        if len(auth.assigned_early) > limits.MAX_GAP_BETWEEN_APPLY_AND_COMMIT:
            raise ERR_REQUEST_TOO_MANY_REQUESTS
        entry = InternalAuthenticateRequest(name=name, simple_token=auth.new_token_prefix())
        applied: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._proposer.propose_with_priority(
            numbers.AUTHENTICATE, entry.SerializeToString(), partial(settle, applied)
        )
        result = await applied
        if result.error is not None:
            raise result.error
        return result.body

    def look_ahead(self) -> None:
        """Read the entries that have been committed since the last call, and assign their tokens."""
        applied, early = self._position.applied_index, self._auth.assigned_early
        while early and next(iter(early)) <= applied:
            early.popitem(last=False)
        if self._read_index <= applied:
            self._changed_at.clear()
        start, self._read_index = max(applied, self._read_index), self._raft.commit
        if self._raft.first_index > start + 1:  # a snapshot is about to be installed
            self._changed_at[_EVERYONE] = self._raft.first_index - 1
        for entry in self._raft.committed_after(start):
            if entry.type == ENTRY_NORMAL and entry.data and not entry.data.startswith(_OTHER_TAGS):
                self._note(entry)

    def _note(self, entry: Entry) -> None:
        request_id, number, body, _ = requests.decode(entry.data)
        if number in _CHANGES:
            self._changed_at[_name_in(body)] = entry.index
        elif number == numbers.AUTHENTICATE and not self._may_change(_name_in(body)):
            with suppress(EtcdError, DecodeError):  # the entry fails again in its turn
                response = self._auth.applier.log_in(body, entry.index)
                self._auth.assigned_early[entry.index] = None
                self._proposer.proposals.applied(request_id, entry.data, Result(0, response))

    def _has_changes(self) -> bool:
        return max(self._changed_at.values(), default=0) > self._position.applied_index

    def _may_change(self, name: str) -> bool:
        """Return whether entries that were read, and are not applied, concern a user."""
        if not self._changed_at:
            return False
        user = self._auth.store.user(name)
        names = _EVERYONE, name, *map(text, user.roles if user else ())
        return any(self._changed_at.get(one, 0) > self._position.applied_index for one in names)


def _name_in(body: bytes) -> str:
    try:
        return text(parse_from_go(with_bytes(AuthUserDeleteRequest), body).name)
    except DecodeError:
        return _EVERYONE
