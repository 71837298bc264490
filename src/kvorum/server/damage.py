"""The damage that a running member has found in its own files."""

from typing import Final, final

from kvorum.server.integrity import Cause, Integrity
from kvorum.storage.damage import without_remedy
from kvorum.telemetry.problems import Problems


class CorruptionError(Exception):
    """This member's keys differ from those of the other members. The text is etcd's."""


@final
class Damage:
    """Reads, backups and the scrubber report damage here, and ``--auto-repair`` acts on it."""

    def __init__(self, problems: Problems, integrity: Integrity) -> None:
        self._integrity: Final = integrity
        self._problems: Final = problems
        self._by_source: Final[dict[str, tuple[str, str]]] = {}
        """Each finding with and without its remedy."""
        self._deletion = ""
        self.cause = ""
        """The first finding that still holds, or an empty text."""
        self.found_total = 0
        problems.clear("damage")  # so that the metric has the kind from the start

    @property
    def causes(self) -> list[str]:
        """One finding of each source."""
        found = (text for text, _ in self._by_source.values())
        return list(dict.fromkeys(filter(None, (self._deletion, *found))))

    @property
    def finding(self) -> str:
        """``cause`` without any remedy."""
        return dict(self._by_source.values()).get(self.cause, self.cause)

    def found(self, cause: object, *, source: str = "") -> None:
        """Record a finding, whose text names the file. Only the thread of the event loop may call it.

        A check that names a ``source`` replaces its earlier finding, and may ``clear`` it. Of all others,
        the first finding stays until the member stops, because no check is sure to see the same damage.
        """
        self.found_total += 1
        if source or source not in self._by_source:
            self._by_source[source] = str(cause), without_remedy(cause)
        self._report()

    def clear(self, source: str) -> None:
        """Record that a check has passed, for example after a damaged segment of the log was purged."""
        if self._by_source.pop(source, None) is not None:
            self._report()

    def set_deletion(self, cause: str) -> None:
        """Record that open files were deleted, or with an empty text that they are in place.

        A deletion has its own problem. It hides ``damage``, whose advice would stop the member.
        """
        if cause != self._deletion:
            self._deletion = cause
            self._report()

    def _report(self) -> None:
        self.cause = next(iter(self.causes), "")
        self._integrity.update(Cause.DAMAGED, holds=bool(self._by_source))
        self._integrity.update(Cause.DELETED_FILES, holds=bool(self._deletion))
        self._problems.update("damage", "" if self._deletion else self.cause)
