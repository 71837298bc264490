"""Compares this member's data with that of the others, and decides whether this member is the wrong one.

Each member hashes its keys up to this member's revision. That alone misses a lost last write, because the
others then have the same keys up to that revision. So the revisions are compared, too: a member that answers
from a log index between two of this member's must have a revision between those two.

Members of etcd have no digests, and only send the hash of their keys.
"""

import json
from collections.abc import Sequence
from contextlib import closing
from typing import Final, NamedTuple, final

from kvorum.base import limits
from kvorum.cluster.conf_changes import MemberInfo, read_response
from kvorum.errors import EtcdError
from kvorum.features.scrub.digests import NO_KEYS, PATH, Digest, Digests, NoDigestError, parse_digest
from kvorum.features.scrub.hashes import HashRequests, Vote, without_wrong_hashes
from kvorum.runtime.timers import pause
from kvorum.server.checks.state_hash import USERS, V2_KEYS
from kvorum.server.maintenance.peer_hashes import NoHash, PeerHash, PeerHashes, PeerRequests
from kvorum.server.maintenance.precedence import ATTEMPTS
from kvorum.server.node import Node
from kvorum.telemetry.logging import Logger, hex_id

_RETRY_SECONDS: Final = 0.25
_LEAST_WAIT_SECONDS: Final = 60.0
_SLOWER_FACTOR: Final = 100
"""How much longer than this member another one may hash. It may be busy, or read from its disk."""
_REQUEST_SECONDS: Final = 24 * 3600.0
_EMPTY_HASH: Final = 0x40A4756D
"""The hash of a store without records, which is the CRC-32C of the table's name."""

type _Answer = Digest | PeerHash | NoHash
type _Difference = tuple[tuple[str, object], ...]
"""The parts in which a member differs from this one, each with what that member has. Equal ones agree."""


class Agreement(NamedTuple):
    """The result of a comparison. If all texts are empty, a majority has this member's data."""

    equal_members: int = 0
    is_confirmed: bool = False
    """Whether a majority of the voters has this member's data."""
    outvoted: str = ""
    """How this member differs from a majority with equal data."""
    difference: str = ""
    """How other members differ, if they are not such a majority."""
    failure: str = ""
    """Why too few members could be compared."""
    parts: tuple[str, ...] = ()
    """The parts in which an outvoted member differs. USERS is among them if its users are wrong."""


@final
class PeerComparison:
    def __init__(self, node: Node, digests: Digests, client: PeerRequests, log: Logger) -> None:
        self._node: Final = node
        self._digests: Final = digests
        self._client: Final = client
        self._log: Final = log
        self._suspects: set[int] = set()
        """The members that have differed at the last attempt."""
        self._has_other_v2_keys = False

    async def run(self) -> Agreement:
        """Compare until a majority is equal, or until two attempts have found a difference.

        An attempt fails if a hash gives way, or if a compaction falls between the beginnings of the hashes.

        Raises:
            DamageError: a record of this member is damaged.
        """
        suspicion: Agreement | None = None
        self._suspects = set()
        for number in range(ATTEMPTS):
            if number and suspicion is None:
                await self._node.background_jobs.precedence.wait_for_space()
            try:
                agreement = await self._attempt()
            except EtcdError as error:
                return Agreement(failure=f"cannot compare with the other members: {error.message}")
            except NoDigestError as error:
                agreement = Agreement(failure=f"cannot hash this member's data, because {error}")
            if agreement.outvoted or agreement.difference:
                if suspicion is not None and bool(suspicion.outvoted) == bool(agreement.outvoted):
                    return agreement
                suspicion = agreement
                if self._has_other_v2_keys and self._node.v2.agreement is not None:
                    await self._node.v2.agreement.repair()  # a verdict would close the v3 API as well
            elif not agreement.failure:
                return agreement
            await pause(self._node.timers, _RETRY_SECONDS)
        if suspicion is None:
            return agreement
        found = suspicion.outvoted or suspicion.difference
        return Agreement(failure=f"a difference could not be confirmed: {found}")

    async def _attempt(self) -> Agreement:
        node, others = self._node, self._node.cluster.others()
        if not others:
            return Agreement(is_confirmed=True)
        await self._catch_up()
        own, answers = await self._hash_everywhere(others)
        await self._catch_up()
        # This member has now applied everything that the others had applied when they answered.
        latest = node.store.revision, node.auth.store.revision
        found: dict[int, _Difference | str] = {}
        other_users: set[int] = set()
        for member, answer in zip(others, answers, strict=True):
            if isinstance(answer, Digest):
                found[member.id] = _compare(own, answer, *latest)
                if _has_other_users(own, answer, latest[1]):
                    other_users.add(member.id)
            elif isinstance(answer, PeerHash):
                found[member.id] = await self._compare_keys(own, answer, latest[0])
            else:
                found[member.id] = answer.reason
        differences = {member: dict(one) for member, one in found.items() if one and isinstance(one, tuple)}
        self._suspects = set(differences)
        self._has_other_v2_keys = any(V2_KEYS in parts for parts in differences.values())
        return self._judge(found, other_users)

    async def _catch_up(self) -> None:
        """Return between two log entries, once this member has applied all that are committed now."""
        await self._node.reader.catch_up()
        while self._node.store.must_wait():
            await pause(self._node.timers, limits.HASH_POLL_SECONDS)

    async def _hash_everywhere(self, others: Sequence[MemberInfo]) -> tuple[Digest, list[_Answer]]:
        """Begin all hashes at once, so that they mostly cover the same compactions."""
        store, now = self._node.store, self._node.timers.time
        assert not store.must_wait(), "a comparison begins between two entries"
        revision, index, began = store.revision, store.applied.index, now()
        with closing(HashRequests[_Answer]()) as requests:
            requests.send(others, lambda member: self._ask(member, revision, index))
            own = await self._digests.of(revision, index)
            return own, await requests.responses(_LEAST_WAIT_SECONDS + _SLOWER_FACTOR * (now() - began))

    async def _ask(self, member: MemberInfo, revision: int, index: int) -> _Answer:
        node, client, seconds = self._node, self._client, _REQUEST_SECONDS
        headers = (("X-Etcd-Cluster-ID", hex_id(node.cluster.id)),)
        asked = {"revision": revision, "applied_index": index, "is_suspected": member.id in self._suspects}
        body = json.dumps(asked).encode()
        reason = "no peer URL"
        for url in member.peer_urls:
            try:
                answer = await client.request(
                    "GET", url, PATH, headers=headers, body=body, timeout_seconds=seconds
                )
                if answer.status == 404:
                    return await self._ask_for_keys(member, revision)
                if answer.status != 200:
                    raise ValueError(answer.body[:200].decode("utf-8", "replace").strip())
                digest = parse_digest(read_response(answer.body))
                if digest.member == hex_id(member.id):
                    return digest
                reason = f"another member responds at {url}"
            except (OSError, ValueError) as error:
                reason = str(error) or "no response"
        return NoHash(member, reason)

    async def _ask_for_keys(self, member: MemberInfo, revision: int) -> PeerHash | NoHash:
        """Ask a member that has no digests.

        For the revision of a compaction, etcd sends the hash from before it, which this member may not have.
        For revision 0, it hashes its present keys. Without keys, that also covers what it has yet to remove.
        """
        node = self._node
        hashes = PeerHashes(self._client, node.cluster.id, self._log, timeout_seconds=_REQUEST_SECONDS)
        if revision == node.store.compact_revision:
            (present,) = await hashes.ask([member], 0)
            if (
                isinstance(present, PeerHash)
                and present.revision == present.compact_revision == revision
                and (len(node.store.index) or present.hash == _EMPTY_HASH)
            ):
                return present
        return await hashes.ask_when_applied(member, revision, node.timers)

    async def _compare_keys(self, own: Digest, peer: PeerHash, latest_revision: int) -> _Difference | str:
        """Compare with a member that only has the hash of its keys."""
        if peer.revision > latest_revision:
            return (("revision", "higher"),)
        keys = own.keys if peer.compact_revision == own.compact_revision else None
        if keys == NO_KEYS and own.revision == own.compact_revision and peer.hash == _EMPTY_HASH:
            return ()
        stored = self._node.store.compactions.hashes.get(own.revision)
        if stored is not None and stored.is_comparable and stored.compact_revision == peer.compact_revision:
            keys = stored.hash  # for the revision of a compaction, members send the hash from before it
        if keys is None or keys == NO_KEYS:
            return "its hash covers other compactions"
        if not await without_wrong_hashes(keys, [peer], self._client, self._log):
            return "its release may report a wrong hash"
        return () if peer.hash == keys else (("keys", peer.hash),)

    def _judge(self, found: dict[int, _Difference | str], other_users: set[int]) -> Agreement:
        """Count only voters. A learner has a copy of one voter's data, so it confirms nothing."""
        cluster = self._node.cluster
        assert cluster.local_id not in found, "a member counts once toward a majority"
        voters = {voter.id for voter in cluster.voters()}
        missing = [f"{self._names([one])}: {why}" for one, why in found.items() if isinstance(why, str)]
        compared = {one: result for one, result in found.items() if not isinstance(result, str)}
        vote = Vote[_Difference]({cluster.local_id: (), **compared}, voters)
        equal = vote.groups.pop(())
        texts = []
        for difference, members in vote.groups.items():
            parts, names = tuple(part for part, _ in difference), self._names(members)
            if members == vote.majority and len(voters) > 1:  # a lone voter may be the wrong one itself
                if USERS not in parts and other_users.intersection(members):
                    parts += (USERS,)
                wrong = f"its data differs from that of {names}, which agree, in the {' and '.join(parts)}"
                return Agreement(len(equal) - 1, outvoted=wrong, parts=parts)
            texts.append(f"the data of {names} differs from this member's in the {' and '.join(parts)}")
        is_confirmed = equal == vote.majority
        failure = "" if is_confirmed or not missing else f"cannot compare with {'; '.join(missing)}"
        return Agreement(len(equal) - 1, is_confirmed, difference="; ".join(texts), failure=failure)

    def _names(self, member_ids: list[int]) -> str:
        members = ((one, self._node.cluster.member(one)) for one in member_ids)
        return " and ".join((member and member.name) or hex_id(one) for one, member in members)


def _compare(own: Digest, peer: Digest, latest_revision: int, latest_auth_revision: int) -> _Difference | str:
    """Return how another member's digest differs, or why it cannot be compared."""
    if peer.applied_index < own.applied_index:
        return "it has responded for an earlier log entry"
    for part, least, value, most in (
        ("revision", own.revision, peer.revision, latest_revision),
        ("revision of the users", own.auth_revision, peer.auth_revision, latest_auth_revision),
    ):
        if not least <= value <= most:
            return ((part, "lower" if value < least else "higher"),)
    if own.keys is None or peer.keys is None or peer.compact_revision != own.compact_revision:
        return "its hash covers other compactions"
    if peer.keys != own.keys:
        return (("keys", peer.keys),)
    return _other_tables(own, peer)


def _has_other_users(own: Digest, peer: Digest, latest_auth_revision: int) -> bool:
    """Compare only the users, because ``_compare`` ends at the first difference."""
    is_possible = own.auth_revision <= peer.auth_revision <= latest_auth_revision
    return not is_possible or USERS in dict(_other_tables(own, peer))


def _other_tables(own: Digest, peer: Digest) -> _Difference:
    return tuple(
        (part, theirs[1])
        for part, (version, value) in own.tables.items()
        if (theirs := peer.tables.get(part)) is not None
        and (theirs[0] == version or peer.applied_index == own.applied_index)
        and theirs[1] != value
    )
