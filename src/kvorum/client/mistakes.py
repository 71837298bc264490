"""Warnings about calls that are valid, but probably do not do what the program's author meant.

They are warnings and not errors, because released programs may depend on these calls. A warning names the
line of the program. So ``scripts/blocking_client.py`` copies each statement that calls a ``warn`` function
into the blocking method, where it runs in the caller's thread.
"""

import sys
import threading
import warnings
from types import FrameType
from typing import Final, final

from kvorum.client.keys import EVERYTHING, Keys


@final
class _Zero(int):
    """A zero whose identity differs from the 0 with which a program asks for no lease."""


NOT_GRANTED: Final[int] = _Zero()
"""The ID of a lease that is not granted yet."""
UNSPECIFIED: Final[int] = _Zero()
"""The default of a ``lease`` argument, where it matters whether the program has chosen 0."""


def warn(text: str) -> None:
    """Issue a RuntimeWarning for the line that has called the client, unless that line is Kvorum's own."""
    if threading.current_thread().name == "kvorum-client":
        return  # the blocking method has warned already
    frame: FrameType | None = sys._getframe()
    level = 1
    while frame is not None and _module(frame).startswith(("kvorum.client.", "kvorum.etcd3.")):
        frame, level = frame.f_back, level + 1
    if frame is None or not _module(frame).startswith("kvorum."):
        warnings.warn(text, RuntimeWarning, stacklevel=level)


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def warn_of_single_key(keys: Keys) -> None:
    """Warn if a call for ranges has got one key that looks like a prefix or a pattern."""
    if isinstance(keys, str) and keys.endswith(("/", "*")):
        warn(
            f"a str that ends with {keys[-1]!r} names one key, not the keys that begin with it. Use"
            " prefix(...) for those, or bytes for this one key"
        )


def warn_of_all_keys(keys: Keys, action: str) -> None:
    """Warn if a range has all keys without saying so, as the prefix from an empty variable has."""
    if keys is not EVERYTHING and isinstance(keys, tuple) and keys == EVERYTHING:
        warn(f"an empty prefix {action} all keys of the cluster. Use EVERYTHING if that is intended")


def warn_of_negative(argument: str) -> None:
    """Warn of a negative number, which members treat as 0, whereas Python counts from the end with it."""
    warn(f"a negative {argument} is ignored; it does not count from the end")


def warn_not_granted() -> None:
    """Warn of a put with the ID ``NOT_GRANTED``."""
    warn("the lease is not granted yet, so its ID is 0 and the key will not expire. Use `with` or `grant`")
