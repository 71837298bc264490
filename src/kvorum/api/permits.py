"""Ends the calls that stay open when their users lose the permission for them.

The calls are checked while the change of users or roles is applied, and so before any later write. The check
goes by the user's name. A token proves that name when the call begins, and may expire afterwards.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, final

from kvorum import errors
from kvorum.errors import EtcdError
from kvorum.net.grpc.stream_call import StreamCall
from kvorum.net.grpc.unary_call import UnaryCall
from kvorum.state.auth.identity import ANONYMOUS, Identity, identity_of
from kvorum.state.auth.store import AuthStore

type Refuses = Callable[[Identity], EtcdError | None]
"""Returns why a user may not continue a call, or None."""


@final
class Permits:
    """The open calls, each with the permission that it needs. Watches and long polls have their own lists."""

    def __init__(self, users: AuthStore, name_of: Callable[[UnaryCall | StreamCall], str]) -> None:
        self._users: Final = users
        self._name_of: Final = name_of
        self._calls: Final[dict[UnaryCall | StreamCall, Refuses]] = {}

    def holder(self, call: UnaryCall | StreamCall) -> Identity:
        """Return the user of an open call. A call from before authentication may have a certificate."""
        call.user = call.user or self._name_of(call)
        return identity_of(call.user, self._users.revision) if call.user else ANONYMOUS

    def add(self, call: UnaryCall | StreamCall, refuses: Refuses) -> None:
        """End a call as soon as ``refuses`` returns an error, until ``remove``."""
        self._calls[call] = refuses

    def remove(self, call: UnaryCall | StreamCall) -> None:
        self._calls.pop(call, None)

    @contextmanager
    def hold(self, call: UnaryCall | StreamCall, refuses: Refuses) -> Iterator[None]:
        self.add(call, refuses)
        try:
            yield
        finally:
            self.remove(call)

    async def serve(self, call: StreamCall, refuses: Refuses) -> None:
        """Run a stream's handler while it is permitted."""
        refused = refuses(self.holder(call)) if self._users.enabled else None  # it has waited for its turn
        if refused is not None:
            raise refused
        with self.hold(call, refuses):
            handling = call.request.plan.stream_handler(call)
            assert handling is not None, "a handler without a task calls ``add`` itself"
            await handling

    def check(self) -> None:
        """End the calls that are no longer permitted."""
        if not self._users.enabled:
            return
        for call, refuses in list(self._calls.items()):
            refused = refuses(self.holder(call))
            if refused is None:
                continue
            self.remove(call)
            if isinstance(call, StreamCall):
                call.close(refused.code, refused.message)
                continue
            cancel = call.on_cancel  # it takes the call's key out of the queue
            call.fail(errors.UNKNOWN, refused.message)  # like all errors of Lock and Campaign
            if cancel is not None:
                cancel()
