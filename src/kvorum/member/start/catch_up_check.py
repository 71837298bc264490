"""Checks that a new member has applied the addition of every member that its cluster had at the join.

The log contains accepted and refused additions of learners alike. Each member decides again, by its own
``--max-learners``. So a new member can refuse a learner that the cluster accepted long ago, and then also its
promotion. As a leader, it would commit entries with too few voters. A leader of Kvorum sends a snapshot
instead of such entries (``Snapshots.drop_log``), but a leader of etcd does not.

A new member therefore writes the IDs of the members to a file, before it creates its log. It does not
campaign while it lacks one of them, and ends if it lacks one after it has caught up. The file stays
until then, so a restart does not skip the check.

The file has the IDs twice: in a line with a checksum, and then one in each line. The second form serves if
the first is damaged or missing.
"""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, final

from kvorum.base.presence import exists
from kvorum.base.procedures import replace_member
from kvorum.cluster.conf_changes import BadContextError, Change, MemberInfo, decode_steps
from kvorum.cluster.membership import Cluster
from kvorum.config.settings import Config
from kvorum.raft.codec import CodecError, conf_change_of
from kvorum.raft.rawnode import RawNode
from kvorum.raft.types import ENTRY_CONF_CHANGE, Entry
from kvorum.storage import small_files
from kvorum.storage.own_directory import is_replaced
from kvorum.storage.wal.disk import OsDisk
from kvorum.telemetry.logging import hex_id

_MEMBER_ID: Final = re.compile(rb"^([0-9a-f]{1,16})\n", re.MULTILINE)


class CatchUpCheckError(Exception):
    """This member has other members than its cluster. The text says what to do."""


def expect_members(config: Config, members: Sequence[MemberInfo]) -> None:
    """Record the other members of the cluster that this member joins, or none. Raises OSError."""
    if not members:
        _path(config).unlink(missing_ok=True)
        return
    ids = [hex_id(member.id) for member in members]
    content = small_files.encode(ids) + "\n".join(("", *ids, "")).encode()
    small_files.replace(OsDisk(synced=not config.unsafe_no_fsync), _path(config), lambda _unfinished: content)


def is_joining(config: Config) -> bool:
    """Return whether the member has joined a running cluster, and has not caught up with it yet."""
    return exists(_path(config))


def changes_in(entries: Iterable[Entry]) -> list[Sequence[Change]]:
    """Return the steps of each membership change that can be decoded."""
    changes: list[Sequence[Change]] = []
    for entry in entries:
        if entry.type == ENTRY_CONF_CHANGE:
            with suppress(CodecError, BadContextError):
                changes.append(decode_steps(conf_change_of(entry)))
    return changes


@final
class CatchUpCheck:
    """Compares the recorded members with the applied ones. Raises OSError if the file cannot be read."""

    def __init__(self, config: Config, cluster: Cluster, raft: RawNode) -> None:
        self._raft: Final = raft
        self._path: Final = _path(config)
        self._cluster: Final = cluster
        self._expected: Final[set[int]] = set()
        content = None if config.force_new_cluster else small_files.read_bytes(OsDisk(), self._path)
        if content is not None:
            first, end, _ = content.partition(b"\n")
            ids = small_files.decode(first + end) or _MEMBER_ID.findall(content)
            self._expected.update([cluster.local_id], (int(one, 16) for one in ids))

    def has_all_members(self) -> bool:
        """Return whether each recorded member is applied or removed, or will be by an entry in the log.

        That entry may need an election, which only this member can win.
        """
        missing = self._missing()
        if not missing:
            return True
        return missing <= self._cluster.known_after(changes_in(self._raft.unapplied_entries()))

    def finish(self) -> None:
        """End the check. The member must have caught up with its cluster. Raises CatchUpCheckError."""
        if missing := self._missing():
            raise CatchUpCheckError(
                f"the cluster has accepted the member {hex_id(min(missing))}, but this member has refused its"
                " addition in the log, probably because the cluster had another --max-learners then:"
                " replace this member after the leader has compacted its Raft log."
                f" {replace_member('this member')}"
            )
        if not is_replaced(self._path):  # otherwise the next start repeats the check
            self._path.unlink(missing_ok=True)

    def _missing(self) -> set[int]:
        return self._expected - self._cluster.applied.keys() - self._cluster.removed


def _path(config: Config) -> Path:
    return config.member_path / "expected-members"
