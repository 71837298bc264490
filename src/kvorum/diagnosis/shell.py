"""Writes commands that reach the caller's cluster when they are pasted into a POSIX shell."""

import os
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, final

from kvorum.client import Tls

_TIMEOUT: Final = "command-timeout"
_TLS_FLAGS: Final = ("cacert", "cert", "key", "insecure-skip-tls-verify")


@final
@dataclass(frozen=True)
class Shell:
    """The global flags of ``kvorumctl`` that select a cluster and a user. They never include a password."""

    flags: Mapping[str, str] = field(default_factory=dict)
    """The values by name, such as ``endpoints``. Empty ones are left out."""
    variables: frozenset[str] = frozenset()
    """The flags whose ``ETCDCTL_*`` variable is set. ``kvorumctl`` refuses such a flag, so a command sets the
    variable instead."""
    public: Mapping[str, str] = field(default_factory=dict)
    """The replacements for endpoints that only this process can use."""

    def ctl(self, *words: str, endpoint: str = "", program: str = "kvorumctl", timeout: str = "") -> str:
        """Return a command. ``endpoint`` replaces the caller's endpoints, and may list several."""
        before, after = [], []
        for name, value in self.flags_for(endpoint).items():
            if name in self.variables:
                before.append(f"{_variable_of(name)}={shlex.quote(value)}")
            else:
                after.append(f"--{name}={value}")
        if timeout and _TIMEOUT in self.variables:
            before.append(f"{_variable_of(_TIMEOUT)}={timeout}")
        elif timeout:
            words = (*words, f"--{_TIMEOUT}={timeout}")
        return " ".join([*before, shlex.join([program, *after, *words])])

    def only(self, endpoints: Sequence[str]) -> Shell:
        return replace(self, flags={**self.flags, "endpoints": ",".join(endpoints)})

    def flags_for(self, endpoint: str = "") -> dict[str, str]:
        endpoints = (endpoint or self.flags.get("endpoints", "")).split(",")
        flags = {"endpoints": "", **self.flags}
        flags["endpoints"] = ",".join(self.public.get(one, one) for one in endpoints)
        is_plain = all(one.startswith("http://") for one in flags["endpoints"].split(","))
        return {
            name: value for name, value in flags.items() if value and not (is_plain and name in _TLS_FLAGS)
        }


def tls_flags(tls: Tls | None) -> dict[str, str]:
    """Return the flags for these certificates, with paths that work in any directory."""
    if tls is None:
        return {}
    files = {"cacert": tls.ca, "cert": tls.cert, "key": tls.key or tls.cert}
    flags = {name: os.path.abspath(path) for name, path in files.items() if path}
    return flags if tls.verify else flags | {"insecure-skip-tls-verify": "true"}


def with_variable(flags: Iterable[str]) -> frozenset[str]:
    """Return those flags whose variable is set in this process. A command may also add the timeout."""
    return frozenset(name for name in (*flags, _TIMEOUT) if os.environ.get(_variable_of(name)))


def _variable_of(flag: str) -> str:
    return f"ETCDCTL_{flag.upper().replace('-', '_')}"
