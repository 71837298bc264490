"""What the end of a stream means: whether to open another one, or to report the error.

The clients, the tools, the gRPC proxy and discovery all ask here. Load balancers end streams without a gRPC
status, in many ways, and the HTTP/2 engine reports these as UNAVAILABLE. A stream that should last and ends
with OK is resumed, too. Source of behaviour: etcd ``client/v3`` (``isHaltErr``).
"""

from typing import Final

from kvorum.client.errors import is_temporary
from kvorum.errors import DEADLINE_EXCEEDED, ERR_NOT_SUPPORTED_FOR_LEARNER, INTERNAL, RESOURCE_EXHAUSTED

_UNREADABLE: Final = "grpc: "
"""Begins the text of INTERNAL for a message that cannot be decoded. Another stream would carry it again."""


def may_resume(code: int, message: str) -> bool:
    """Return whether another stream may continue one that has ended with this status."""
    if code == RESOURCE_EXHAUSTED:
        return "too many" in message  # overload passes, whereas a message stays too large
    return is_unavailable(code, message) or (code == INTERNAL and not message.startswith(_UNREADABLE))


def is_unavailable(code: int, message: str) -> bool:
    """Return whether waiting or another member may cure an error. The call may have been executed."""
    return code == DEADLINE_EXCEEDED or is_temporary(code, message) or is_from_learner(message)


def is_from_learner(message: str) -> bool:
    """Return whether an error is a learner's refusal. Its code differs between the releases of etcd."""
    return message == ERR_NOT_SUPPORTED_FOR_LEARNER.message
