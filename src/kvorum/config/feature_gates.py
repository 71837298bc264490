"""Feature gates: the value of ``--feature-gates``, such as ``InitialCorruptCheck=true,AllBeta=false``.

The names, stages and defaults are those of etcd 3.7. ``AllAlpha`` and ``AllBeta`` set all features of a
stage, except those that are set by name. Up to 3.6, etcd has an ``--experimental-*`` flag for some features;
such a flag sets the gate (`FLAGS_OF_GATES`). ``flag_support.py`` lists the gates without effect. Source of
behaviour: etcd ``server/features/etcd_features.go``, ``pkg/featuregate``.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple, final

from kvorum.base.golang import GoSyntaxError, parse_bool, quote

ALPHA: Final = "ALPHA"
BETA: Final = "BETA"


class Feature(NamedTuple):
    stage: str
    default: bool


GATES: Final[Mapping[str, Feature]] = {
    "AllAlpha": Feature(ALPHA, default=False),
    "AllBeta": Feature(BETA, default=False),
    "CompactHashCheck": Feature(ALPHA, default=False),
    "FastLeaseKeepAlive": Feature(BETA, default=True),
    "InitialCorruptCheck": Feature(ALPHA, default=False),
    "LeaseCheckpoint": Feature(ALPHA, default=False),
    "LeaseCheckpointPersist": Feature(ALPHA, default=False),
    "PriorityRequest": Feature(ALPHA, default=False),
    "SetMemberLocalAddr": Feature(ALPHA, default=False),
    "StopGRPCServiceOnDefrag": Feature(ALPHA, default=False),
    "TxnModeWriteWithSharedBuffer": Feature(BETA, default=True),
}
_STAGES: Final = {"AllAlpha": ALPHA, "AllBeta": BETA}

FLAGS_OF_GATES: Final[Mapping[str, str]] = {
    "experimental-initial-corrupt-check": "InitialCorruptCheck",
    "experimental-compact-hash-check-enabled": "CompactHashCheck",
    "experimental-enable-lease-checkpoint": "LeaseCheckpoint",
    "experimental-enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "experimental-txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
    "experimental-stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
}
"""Older flags and the gates that replaced them."""


def parse_gates(text: str) -> tuple[str, ...]:
    """Return the settings in ``text``, each as ``Name=true`` or ``Name=false``.

    Raises:
        ValueError: a value is not a boolean, or a name is unknown. The text is etcd's.
    """
    values: dict[str, bool] = {}
    for part in filter(None, text.split(",")):
        name, equals, value = (word.strip() for word in part.partition("="))
        if not equals:
            raise ValueError(f"missing bool value for {name}")
        try:
            values[name] = parse_bool(value)
        except GoSyntaxError:
            problem = f"strconv.ParseBool: parsing {quote(value)}: invalid syntax"
            raise ValueError(f"invalid value of {name}={value}, err: {problem}") from None
    for name in values:
        if name not in GATES:
            raise ValueError(f"unrecognized feature gate: {name}")
    return tuple(setting(name, is_on=is_on) for name, is_on in values.items())


def setting(name: str, *, is_on: bool) -> str:
    """Return a gate and its value as the flag spells them."""
    return f"{name}={'true' if is_on else 'false'}"


@final
class FeatureGates:
    """The values of all gates. ``str`` returns those that were set, as etcd logs them."""

    def __init__(self, settings: Iterable[str] = ()) -> None:
        """Take settings as `parse_gates` returns them."""
        pairs = (text.partition("=") for text in settings)
        self.given: Final = {name: value == "true" for name, _, value in pairs}
        """The gates that were set by name."""
        self._set: Final = dict(self.given)
        for group, stage in _STAGES.items():
            if group in self.given:
                for name, gate in GATES.items():
                    if gate.stage == stage:
                        self._set.setdefault(name, self.given[group])

    def is_enabled(self, name: str) -> bool:
        return self._set.get(name, GATES[name].default)

    def changed(self) -> list[str]:
        """Return the gates whose value is not the default."""
        return [name for name, gate in GATES.items() if self.is_enabled(name) != gate.default]

    def __str__(self) -> str:
        return ",".join(sorted(setting(name, is_on=is_on) for name, is_on in self._set.items()))
