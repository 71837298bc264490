"""Passwords and tokens whose ``repr`` does not show them.

Error trackers and ``pytest --showlocals`` record the ``repr`` of each local variable of a traceback, and of
the items of containers. So the client converts a secret where it enters, and assigns the result to the same
variable. The converted values are ordinary text and bytes in all other respects. What is computed from them,
such as a sum, is not hidden, and must be converted again before a variable holds it. A slice stays hidden,
because Rich shortens a long value before it takes the ``repr``.
"""

from collections.abc import Callable
from functools import wraps
from types import FunctionType
from typing import Any, Final, cast, final

_MASK: Final = "<hidden>"
_SECRET_FIELDS: Final = ("password", "hashedPassword", "token")


@final
class HiddenText(str):
    __slots__ = ()

    def __repr__(self) -> str:
        return _MASK

    def __getitem__(self, index: Any) -> Any:
        return hidden(super().__getitem__(index))


@final
class HiddenBytes(bytes):
    """A serialized request or header fields that may contain a secret."""

    __slots__ = ()

    def __repr__(self) -> str:
        return _MASK

    def __getitem__(self, index: Any) -> Any:
        return hidden(super().__getitem__(index))


def hidden[T](secret: T) -> T:
    """Return a password or token in its hidden form, and an empty one or None as it is."""
    if isinstance(secret, str) and secret:
        return cast("T", HiddenText(str.__str__(secret)))  # ``str`` would return the name of an Enum's member
    return cast("T", HiddenBytes(secret)) if isinstance(secret, bytes) and secret else secret


def hidden_user[T](user: T) -> T:
    """Hide the name of a user if it may be etcdctl's ``name:password``."""
    return hidden(user) if isinstance(user, str | bytes) and ":" in repr(user) else user


def hidden_urls[T](urls: T) -> T:
    """Hide a URL, or each URL of a collection, if it may have a password before its host or in its query."""
    if isinstance(urls, list | tuple | set | frozenset):
        return cast("T", [hidden_urls(url) for url in urls])
    return hidden(urls) if isinstance(urls, str | bytes) and not set("@?#").isdisjoint(repr(urls)) else urls


def hide_secret_fields(*classes: Any) -> None:
    """Make the ``repr`` of these classes of messages hide their secrets. ``str`` still shows all fields."""
    for kind in classes:
        kind.__repr__ = _message_repr


def _message_repr(message: Any) -> str:
    return "".join(
        f"{field.name}: {_MASK if field.name in _SECRET_FIELDS else repr(hidden_user(value))}\n"
        for field, value in message.ListFields()
    )


def show_incomplete(*things: Any) -> None:
    """Make the ``repr`` of these classes work if a constructor has failed, as in its own traceback."""
    for kind in things:
        if isinstance(kind, type) and not issubclass(kind, tuple) and isinstance(kind.__repr__, FunctionType):
            cast("Any", kind).__repr__ = safe_repr(kind.__repr__)


def safe_repr(method: Callable[[Any], str]) -> Callable[[Any], str]:
    """Return a ``__repr__`` that also works if the constructor has failed."""

    @wraps(method)
    def tolerant(self: object) -> str:
        try:
            return method(self)
        except AttributeError:
            return f"<{type(self).__name__}, incomplete>"

    return tolerant
