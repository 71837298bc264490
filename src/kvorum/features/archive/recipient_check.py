"""Keeps a member with the wrong ``--archive-recipient`` from uploading to an encrypted archive.

Each member that encrypts names its public keys in the archive, in empty files ``recipients/MEMBER-KEY``. They
lie beside the timelines, so they also bind a restored cluster, and a listing is enough to read them.
"""

import re
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from typing import Final, final

from kvorum.features.archive import listings, names
from kvorum.features.archive.encryption import Recipients
from kvorum.features.archive.errors import ArchiveError, StoreUnavailableError
from kvorum.features.archive.files import TimelineFiles
from kvorum.features.archive.stores import ArchiveStore

_FOLDER: Final = "recipients"
_NAME: Final = re.compile(r"([0-9a-f]{1,16})-(age1[0-9a-z]+)")


@final
class RecipientCheck:
    """Compares one member's keys with those that the archive names."""

    def __init__(self, store: ArchiveStore, recipients: Recipients | None, member_id: int) -> None:
        self._store: Final = store
        self._files: Final = TimelineFiles(store, _FOLDER, recipients=recipients)
        self._keys: Final = set(recipients.public_keys if recipients else ())
        self._member_id: Final = member_id
        self._last_upload: tuple[str, tuple[str, ...]] = "", ()

    def refusal(self, members: Collection[int], may_create: bool) -> str:
        """Name the member's keys, and return why it must not upload, if so. It blocks; raises ArchiveError.

        A member needs one of the keys that a majority has. So a rolling restart can change the keys, but a
        single member cannot write files that the operator is unable to decrypt.
        """
        found = filter(None, map(_NAME.fullmatch, self._files.names()))
        named = {(int(each[1], 16), each[2]) for each in found}
        if not self._keys:
            keys = sorted({key for _, key in named} or self._keys_of_last_upload())
            lack = "but this member has no --archive-recipient"
            return f"{self._store.url} is encrypted for {' or '.join(keys)}, {lack}" if keys else ""
        own = {key for member, key in named if member == self._member_id}
        if may_create and not named:
            self._store.create()
        for key in self._keys - own:
            self._files.write(f"{self._member_id:x}-{key}", [])
        if former := own - self._keys:
            with suppress(ArchiveError):  # a member may lack the permission to delete
                self._files.delete([f"{self._member_id:x}-{key}" for key in former])
        counts = Counter(key for member, key in named if member in members and member != self._member_id)
        counts.update(self._keys)
        usual = sorted(key for key, count in counts.items() if 2 * count > len(members))
        if usual and self._keys.isdisjoint(usual):
            return (
                f"most members encrypt for {' or '.join(usual)}, but this one has another --archive-recipient"
            )
        return ""

    def _keys_of_last_upload(self) -> tuple[str, ...]:
        """Return the keys of the newest timeline's last changes. Release 0.3.0 named them only there."""
        timeline = max((name for name in self._store.folders() if names.cluster_of(name)), default="")
        if timeline and timeline != self._last_upload[0]:
            files, keys = TimelineFiles(self._store, timeline), tuple[str, ...]()
            if tip := listings.list_from(files, None).tip:
                try:
                    keys = files.recipients_of(tip.name)
                except StoreUnavailableError:
                    raise
                except ArchiveError:
                    pass  # the file is damaged, or the member has only the permissions to list and write
            self._last_upload = timeline, keys
        return self._last_upload[1] if timeline else ()
