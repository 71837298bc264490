"""The errors that describe one member's own state, so that another member may serve the same request.

The clients, the tools, the console and the proxies all decide by this table. It is keyed by text, because the
codes differ between the releases of etcd, and etcd's gRPC proxy replaces them with UNKNOWN. A member that is
starting accepts no calls, and one whose disk hangs reports a timeout or that it has no leader.

``tests/client/test_member_errors.py`` fails if a member has an error that is not classified.
"""

from enum import Enum, auto
from typing import Final, final

from kvorum import errors


@final
class MemberState(Enum):
    """Why a member does not serve a request. Only REFUSING proves that a write was not executed."""

    UNAVAILABLE = auto()
    """The state passes, so reads are repeated until their deadline."""
    OVERLOADED = auto()
    """The same, but the cause may be one user's rate limit. A pool for many users stays with the member."""
    REFUSING = auto()
    """The state lasts, and the member has refused the request before executing it."""
    FAULTY = auto()
    """The state lasts, and the request has failed during or after its execution."""


_WRONG_DATA: Final = "kvorum: this member's data differs from that of the other members; use another member"
MEMBER_ERRORS: Final = {
    errors.ERR_NO_LEADER.message: MemberState.UNAVAILABLE,
    errors.ERR_LEADER_CHANGED.message: MemberState.UNAVAILABLE,
    errors.ERR_TIMEOUT.message: MemberState.UNAVAILABLE,
    errors.ERR_TIMEOUT_DUE_TO_LEADER_FAIL.message: MemberState.UNAVAILABLE,
    errors.ERR_TIMEOUT_DUE_TO_CONNECTION_LOST.message: MemberState.UNAVAILABLE,
    errors.ERR_TIMEOUT_WAIT_APPLIED_INDEX.message: MemberState.UNAVAILABLE,
    "context deadline exceeded": MemberState.UNAVAILABLE,  # the member's own timeout, as without a leader
    "not a primary lessor": MemberState.UNAVAILABLE,  # a renewal at a leader of etcd that is stalled
    "raft: stopped": MemberState.UNAVAILABLE,  # the member was removed from its cluster
    errors.ERR_STOPPED.message: MemberState.UNAVAILABLE,
    # A member or proxy of etcd that stops ends its open calls with one of the next four.
    errors.ERR_CANCELED.message: MemberState.UNAVAILABLE,
    errors.ERR_WATCH_CANCELED.message: MemberState.UNAVAILABLE,
    "etcdserver: request cancelled": MemberState.UNAVAILABLE,
    "context canceled": MemberState.UNAVAILABLE,
    errors.ERR_REQUEST_TOO_MANY_REQUESTS.message: MemberState.OVERLOADED,
    errors.ERR_NOT_SUPPORTED_FOR_LEARNER.message: MemberState.REFUSING,
    errors.ERR_NOT_CAPABLE.message: MemberState.REFUSING,
    _WRONG_DATA: MemberState.REFUSING,
    "this member has missed v2 writes and waits for the v2 tree of another member": MemberState.FAULTY,
    "auth: token signing attempted with verify-only key": MemberState.FAULTY,
    "etcdserver: the database of this member is damaged": MemberState.FAULTY,
    "etcdserver: cannot read the temporary file of a large response": MemberState.FAULTY,
    "etcdserver: no temporary space for a large response": MemberState.FAULTY,
}
"""The state for each text. Details may follow a text after its second colon."""
_SEVERAL_STEPS: Final = ("/v3lockpb.", "/v3electionpb.", "/v2/auth", "/v3/", "/v3beta/", "/v3alpha/")
"""The paths of requests that may have written already when their member is outvoted, such as a waiting
``Lock``. The JSON gateway leads to these, too."""


def state_of(message: str) -> MemberState | None:
    """Return the state that an error describes, or None if it is about the request or the whole cluster."""
    return MEMBER_ERRORS.get(":".join(message.split(":", 2)[:2]))


def is_lasting(message: str) -> bool:
    """Return whether another member may cure an error, whereas waiting for the same one does not."""
    return state_of(message) in (MemberState.REFUSING, MemberState.FAULTY)


def was_not_executed(path: str, message: str) -> bool:
    """Return whether a member's error proves that the request to this path has changed nothing."""
    if message == _WRONG_DATA and path.startswith(_SEVERAL_STEPS):
        return False
    return state_of(message) is MemberState.REFUSING
