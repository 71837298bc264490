"""Errors of calls. Source of behaviour: the error mapping of etcd's ``client/v3``."""

from typing import Final

from kvorum import errors as catalogue
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError

_KNOWN: Final = frozenset(error.message for name, error in vars(catalogue).items() if name.startswith("ERR_"))


class CallError(CtlError):
    """A call failed. The message is that of etcd's client."""

    def __init__(self, status: int, details: str) -> None:
        super().__init__(EXIT_ERROR, _described(status, details))
        self.status: Final = status
        """The gRPC status code."""
        self.details: Final = details
        """The text of that status."""


def _described(status: int, details: str) -> str:
    if details in _KNOWN:
        return details
    if status == catalogue.DEADLINE_EXCEEDED:
        return "context deadline exceeded"
    return catalogue.EtcdError(status, details).go_text()
