"""The members of a new cluster. A restore needs them too, so this module imports no part of the server."""

from collections.abc import Mapping, Sequence

from kvorum.base.urls import Url
from kvorum.cluster import request_ids
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.telemetry.logging import hex_id


class JoinError(Exception):
    """The cluster refuses this member, or isn't the configured one. The text is one line."""


def _describe(member: MemberInfo) -> str:
    raft = f"{{PeerURLs:[{' '.join(member.peer_urls)}] IsLearner:{str(member.is_learner).lower()}}}"
    attributes = f"{{Name:{member.name} ClientURLs:[{' '.join(member.client_urls)}]}}"
    return f"&{{ID:{hex_id(member.id)} RaftAttributes:{raft} Attributes:{attributes}}}"


def initial_members(initial: Mapping[str, Sequence[Url]], token: str) -> list[MemberInfo]:
    """Return the configured members, with the IDs that they have in a new cluster.

    Raises:
        JoinError: two members have the same ID.
    """
    members: dict[int, MemberInfo] = {}
    for name, urls in initial.items():
        peer_urls = tuple(sorted(str(url) for url in urls))
        member = MemberInfo(request_ids.member_id(peer_urls, token), peer_urls, name)
        if member.id in members:
            raise JoinError(f"member exists with identical ID {_describe(member)}")
        members[member.id] = member
    return list(members.values())
