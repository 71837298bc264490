"""Which release of Kvorum a member runs. Its status has only the version of etcd that it implements."""

from typing import Final, NamedTuple, final

from kvorum.diagnosis.metric_lines import MetricLines
from kvorum.proto.checkup_pb2 import VitalsResponse

_UNREPORTED: Final = "0.1.0"
"""The only version whose members do not report it."""


@final
class MemberRelease(NamedTuple):
    """A version of Kvorum and its commit. Each is empty if it is unknown, and both are empty for etcd."""

    version: str = ""
    commit: str = ""

    def __str__(self) -> str:
        return f"{self.version} ({self.commit})" if self.commit else self.version


def release_in_vitals(vitals: VitalsResponse) -> MemberRelease:
    """Return the release of the member that has sent the vitals."""
    return MemberRelease(vitals.release or _UNREPORTED, vitals.commit)


def release_in_metrics(metrics: MetricLines) -> MemberRelease:
    """Return the release of a member that sends no vitals."""
    if not metrics.label("etcd_server_go_version", "server_go_version").startswith("python"):
        return MemberRelease()
    version, commit = (metrics.label("kvorum_build_info", name) for name in ("version", "commit"))
    return MemberRelease(version or _UNREPORTED, commit)
