"""A member's memory, which can run out at the beginning of any function of the product.

After a MemoryError the member may stop, or one request may fail. The member must never continue with a change
that is half done. A trace function raises the error. It is set only while a failure is due, because it is
slow. Compiled functions cannot be traced, so they never fail.
"""

import os
import sys
from collections.abc import Callable
from inspect import CO_COROUTINE, CO_GENERATOR
from types import FrameType
from typing import Final, final

import kvorum
from kvorum.sim.parts import InjectedMemoryError

_PRODUCT: Final = os.path.dirname(kvorum.__file__) + os.sep
_STORMS: Final = os.path.dirname(os.path.dirname(__file__)) + os.sep
_NOT_THE_MEMBER: Final = (
    *(
        _PRODUCT + name
        for name in (
            "storage/wal/memdisk",
            "sim/platform/network",
            "sim/checkers/responses",
            "sim/checkers/raft_invariants",
        )
    ),
    *(_STORMS + name for name in ("checkers/lost_data", "clients/leases", "clients/v2", "clients/watches")),
)
"""The simulated disk and network, and the checkers. They also call the product."""


def is_injected(error: BaseException | None) -> bool:
    """Return whether an error is an ``InjectedMemoryError``, or was raised because of one."""
    while error is not None and not isinstance(error, InjectedMemoryError):
        error = error.__context__
    return error is not None


@final
class Memory:
    """The memory of one member. ``failed`` is called with the name of each function that fails."""

    def __init__(self, failed: Callable[[str], None]) -> None:
        self._failed: Final = failed
        self._calls_left = 0
        """How many calls are left up to the one that fails, or 0 if no failure is due."""
        self._package = ""

    def fail_after(self, calls: int, package: str) -> None:
        """Make a function of a package, such as "raft", fail after some more calls of such functions."""
        self._calls_left = calls + 1
        self._package = _PRODUCT + package + os.sep

    def repair(self) -> None:
        """Cancel a failure that is due."""
        self._calls_left = 0

    def run(self, work: Callable[[], None]) -> None:
        """Run a callback of the member."""
        if not self._calls_left:
            work()
            return
        outside = sys.gettrace()
        sys.settrace(self._count)
        try:
            work()
        finally:
            sys.settrace(outside)

    def _count(self, frame: FrameType, _event: str, _argument: object) -> None:
        """Count a call. Generators do not count, because garbage collections close them at any time."""
        code = frame.f_code
        if not code.co_filename.startswith(self._package) or code.co_flags & (CO_GENERATOR | CO_COROUTINE):
            return
        if self._calls_left > 1:
            self._calls_left -= 1
        elif self._calls_left and _is_call_of_member(frame):
            self._calls_left = 0
            self._failed(code.co_qualname)
            raise InjectedMemoryError(code.co_qualname)


def _is_call_of_member(frame: FrameType) -> bool:
    """Return whether the member has called a function, and not the simulated world around it."""
    caller: FrameType | None = frame
    while caller is not None and caller.f_code is not Memory.run.__code__:
        if caller.f_code.co_filename.startswith(_NOT_THE_MEMBER):
            return False
        caller = caller.f_back
    return True
