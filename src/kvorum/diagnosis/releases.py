"""Which release of Kvorum a member runs. Its status has only the version of etcd that it implements."""

from typing import NamedTuple, final


@final
class MemberRelease(NamedTuple):
    """A version of Kvorum and its commit. Each is empty if it is unknown, and both are empty for etcd."""

    version: str = ""
    commit: str = ""

    def __str__(self) -> str:
        return f"{self.version} ({self.commit})" if self.commit else self.version
