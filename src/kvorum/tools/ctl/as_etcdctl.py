"""All that the program does differently under the name ``etcdctl``.

Scripts that call it by this name know none of Kvorum's flags. So it lifts the refusals of what they ask for
on purpose. No other module lets the name decide what a command does.
"""

from enum import Enum, auto
from typing import final

from kvorum.tools.cli.tool import program_name
from kvorum.tools.ctl.settings import NAMES


@final
class Idiom(Enum):
    """What scripts ask of etcdctl on purpose, and ``kvorumctl`` does only with a flag."""

    EMPTY_PREFIX = auto()
    """``del`` and ``role grant-permission`` with ``"" --prefix`` mean all keys, as in kubeadm's manual."""
    STALE_SNAPSHOT = auto()
    """``snapshot save`` saves a member without a quorum, which is how Kubespray recovers a cluster."""


def allows(idiom: Idiom) -> bool:
    """Return whether the program's name permits an idiom."""
    return program_name(NAMES) == "etcdctl"
