"""``archive list``, ``verify`` and ``restore``, and the old keys for ``kvorumctl revert``."""

import hashlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple, final

from kvorum.base.limits import INITIAL_MAP_BYTES
from kvorum.base.steps import finish
from kvorum.base.utc import time_text
from kvorum.features.archive.catalogue import ArchivedTimeline, Target, choose, read_timelines
from kvorum.features.archive.encryption import Identities
from kvorum.features.archive.errors import ArchiveError
from kvorum.features.archive.names import Position, cluster_of, has_begun
from kvorum.features.archive.restore import moments, replay
from kvorum.features.archive.restore.drill import Comparison, Drill, drill
from kvorum.features.archive.restore.verify import Verified, verify
from kvorum.member.migrate import old_members
from kvorum.proto.kv_pb2 import KeyValue
from kvorum.runtime.system.file_sync import sync_file, sync_path
from kvorum.server.checks.state_hash import V2_KEYS, hash_state
from kvorum.storage.lock_files import lock_path
from kvorum.storage.mvcc.errors import BackendError
from kvorum.storage.mvcc.keyvalue import key_of
from kvorum.storage.mvcc.lmdb.files import CommittedReader
from kvorum.storage.mvcc.revision import after_main
from kvorum.storage.mvcc.store import Store
from kvorum.storage.snapshot.export_bbolt import export
from kvorum.tools.cli.terminal import ProgressLine, coloured
from kvorum.tools.utl.backup import warn


def open_timelines(
    url: str, identity_files: Sequence[str] = (), cluster_id: int = 0
) -> list[ArchivedTimeline]:
    """Return the timelines as a tool reads them: with its secret keys, and with retries."""
    return read_timelines(url, cluster_id, identities=Identities(identity_files), warn=warn)


def print_list(url: str, *, as_json: bool) -> None:
    """Print what each timeline can restore. Raises ArchiveError."""
    timelines = open_timelines(url)
    if as_json:
        print(json.dumps({"histories": [timeline_json(each, each.missing) for each in timelines]}))
        return
    for timeline in timelines:
        _print(timeline, timeline.missing)


def print_check(
    url: str, identity_files: Sequence[str] = (), *, as_json: bool, restores: bool = False
) -> bool:
    """Read all files, print what is damaged and what can be restored. Returns whether all is well.

    With ``restores``, also restore each timeline, and compare the result with the cluster's hash.
    """
    timelines = open_timelines(url, identity_files)
    checked = [verify(timeline, ProgressLine) for timeline in timelines]
    for timeline, each in zip(timelines, checked, strict=True):
        if not each.problems and not each.intact.is_complete:
            each.problems.append(
                f"no full snapshot leads to the last change, {timeline.end}; one may be on its way"
            )
        if identity_files and each.undecrypted:
            each.problems.append(
                f"--archive-identity lacks the secret key for {each.undecrypted} intact files"
            )
    drills = {each.intact: run_drill(each.intact) for each in checked if restores}
    for each in checked:
        each.problems.extend(drills[each.intact].problems if restores else ())
    is_well = not any(each.problems for each in checked)
    if as_json:
        found = [timeline_json(each.intact, each.problems) | _encryption_json(each) for each in checked]
        for fields, report in zip(found, drills.values(), strict=False):
            fields["restore"] = report.as_json
        print(json.dumps({"histories": found}))
        return is_well
    for each in checked:
        _print(each.intact, each.problems, drills[each.intact].lines if restores else ())
        if any(any(one.recipients) for one in checked):
            for keys, count in each.recipients.items():
                print(
                    f"  {count} files are {'encrypted for ' + ' or '.join(keys) if keys else 'not encrypted'}"
                )
    files = sum(len(each.listed) for each in timelines)
    undecrypted = sum(each.undecrypted for each in checked)
    if is_well and undecrypted:
        print(
            f"all checksums are correct: {files} files. Add --archive-identity to check that {undecrypted} "
            "of them can be decrypted"
        )
    elif is_well:
        print(f"all is well: {files} files")
    return is_well


def _encryption_json(checked: Verified) -> dict[str, object]:
    groups = [{"recipients": keys, "files": count} for keys, count in checked.recipients.items()]
    return {"encryption": groups, "undecrypted_files": checked.undecrypted}


def _print(timeline: ArchivedTimeline, problems: list[str], notes: Sequence[str] = ()) -> None:
    print(timeline.files.url)
    for number, span in enumerate(timeline.spans):
        if number:
            print("  gap")
        print(f"  {span.start}  to  {span.end}  (full snapshots: {len(span.snapshots)})")
    if timeline.end and not timeline.is_complete:
        print(f"  gap, up to {timeline.end}")
    for note in notes:
        print(f"  {note}")
    for problem in problems:
        print(f"  {coloured(problem, 'red', sys.stdout)}")


def timeline_json(timeline: ArchivedTimeline, problems: list[str]) -> dict[str, object]:
    def moment(position: Position) -> dict[str, object]:
        return {"revision": position.revision, "time": time_text(position.time_ms)}

    spans = [
        {"from": moment(span.start), "to": moment(span.end), "snapshots": len(span.snapshots)}
        for span in timeline.spans
    ]
    return {"url": timeline.files.url, "spans": spans, "complete": timeline.is_complete, "problems": problems}


@final
class PastMoment:
    """A moment that an archive has. Its methods raise ArchiveError, and the errors of the disk."""

    def __init__(self, timeline: ArchivedTimeline, moment: moments.Moment) -> None:
        self._timeline = timeline
        self._span, self._target, self._choice, self._ends_revision = moment
        self.description = ""
        """What was restored."""
        self.for_other_hosts = ""
        """How to restore the same state elsewhere, where a time may mean another one."""
        self.same_state: list[str] = []
        """The same as the arguments of a command."""

    def show_choice(self) -> None:
        if self._choice:
            print(self._choice, file=sys.stderr)

    def rebuild(self, path: Path) -> replay.Restored:
        """Create the database as the old members had it."""
        files = self._timeline.files
        done = replay.restore(files, self._span, self._target, path, ProgressLine, warn)
        self.description = f"revision {done.revision} at {time_text(done.time_ms)} of {files.url}"
        self.for_other_hosts = f"on the other hosts, give --to-revision {done.revision} for the same state"
        self.same_state = [files.url, f"--to-revision={done.revision}"]
        if not self._ends_revision:
            self.same_state = [files.url, f"--to-time={self._target}"]
            self.for_other_hosts = (
                f"on the other hosts, give --to-time {self._target} for the same state. --to-revision"
                f" {done.revision} may add later changes of users, leases or v2 keys, or a compaction"
            )
        return done

    def make_database(self, path: Path) -> str:
        """Create the database, as a ``MakeDatabase`` does.

        Its text depends only on the old cluster's ID and on the state, so any copy of the archive will do.
        """
        with self._for_new_cluster(path) as store, ProgressLine("Hashing the restored data"):
            v2_index = old_members.remove_traces(store, warn)
            return (
                f" {cluster_of(self._timeline.files.name)} {v2_index} {json.dumps(finish(hash_state(store)))}"
            )

    @contextmanager
    def _for_new_cluster(self, path: Path) -> Iterator[Store]:
        """Create the database without the old members' alarms and checkpoints, and open it."""
        done, end = self.rebuild(path), self._timeline.end
        if self._target.revision and not done.is_superseded and end and done.entry < end.mark.entry:
            warn(
                f"the archive has a gap or a damaged file before the end of revision {done.revision}. The v3"
                " keys are complete, but changes of users, authentication, leases and v2 keys after"
                f" {time_text(done.time_ms)} may be missing"
            )
        with closing(Store.open(str(path), clock=time.monotonic)) as store:
            old_members.remove_conditions(store, warn)
            old_members.restart_leases(store)
            yield store
        os.unlink(lock_path(str(path)))

    def write_backup(self, path: Path) -> None:
        """Write a file as ``snapshot save`` does. It appears only when it is complete."""
        if os.path.lexists(path):
            raise ArchiveError(f"{path} exists")
        with tempfile.TemporaryDirectory(prefix=f"{path.name}.", dir=path.parent) as folder:
            database, backup = Path(folder, "db"), Path(folder, "backup")
            with self._for_new_cluster(database) as store:
                old_members.remove_members(store)
            backup.touch(0o600)
            with CommittedReader(str(database), INITIAL_MAP_BYTES, None) as view, backup.open("r+b") as file:
                with ProgressLine(f"Writing {path}"):
                    export(view, file, with_v2=True)
                file.seek(0)
                file.write(hashlib.file_digest(file, "sha256").digest())
                file.flush()
                sync_file(file.fileno())
            backup.rename(path)
        sync_path(path.parent)


def find_moment(
    url: str, target: Target, identity_files: Sequence[str] = (), cluster_id: int = 0
) -> PastMoment:
    """Return the moment of a target, and print what a time selects. Raises ArchiveError.

    A time means the state of the cluster with ``cluster_id``, if that existed then.
    """
    timelines = open_timelines(url, identity_files)
    own = [one for one in timelines if cluster_of(one.files.name) == cluster_id and target.time_ms]
    timeline = choose([one for one in own if has_begun(one.files.name, target.time_ms)] or timelines, target)
    moment = PastMoment(timeline, moments.find(timeline, target, warn))
    moment.show_choice()
    return moment


class PastKeys(NamedTuple):
    """The keys of a range at a past revision, in order."""

    revision: int
    keys: Iterator[KeyValue]


@contextmanager
def keys_in_archive(
    url: str, key: bytes, end: bytes, target: Target, cluster_id: int, identity_files: Sequence[str]
) -> Iterator[PastKeys]:
    """Restore a moment into ``TMPDIR``, and give the keys of a range. Raises ArchiveError.

    Two answers for a time will do if none of these keys has changed between them.
    """
    timeline, doubt = choose(open_timelines(url, identity_files, cluster_id), target), None
    try:
        moment = PastMoment(timeline, moments.find(timeline, target, warn))
    except moments.TwoAnswersError as error:
        moment, doubt = PastMoment(timeline, error.last._replace(choice=error.first.choice)), error
    with tempfile.TemporaryDirectory(prefix="kvorumctl-") as folder:
        try:
            moment.rebuild(path := Path(folder, "db"))
            store = Store.open(str(path), clock=time.monotonic, synced=False)
        except (BackendError, OSError) as error:
            raise ArchiveError(f"cannot restore into {folder}, which TMPDIR chooses: {error}") from None
        with closing(store):
            if doubt is not None:
                if _may_have_changed(store, key, end, doubt.first_revision):
                    raise doubt
                warn("the time has two answers, but no key with this prefix has changed between them")
            moment.show_choice()
            yield PastKeys(doubt.first_revision if doubt else store.revision, _keys(store, key, end))


def _may_have_changed(store: Store, key: bytes, end: bytes, since: int) -> bool:
    changed = (key_of(kv) for _, kv in store.records(after_main(since)))
    return store.compact_revision > since or any(
        key <= one and (end == b"\0" or one < end) for one in changed
    )


def _keys(store: Store, key: bytes, end: bytes) -> Iterator[KeyValue]:
    with store.read().scan(key, end) as scan:
        while not scan.done:
            yield from map(KeyValue.FromString, scan.read())


class DrillReport(NamedTuple):
    """What is printed about a drill. It has passed if there are no problems."""

    lines: list[str]
    problems: list[str]
    as_json: dict[str, object] | None


def run_drill(timeline: ArchivedTimeline) -> DrillReport:
    """Restore a timeline and check the result. A restore that no hash confirms does not pass."""
    if not timeline.spans:
        return DrillReport([], ["the restore failed: there is no full snapshot"], None)
    try:
        done = drill(timeline, ProgressLine, warn)
    except ArchiveError as error:
        return DrillReport([], [f"the restore failed: {error}"], None)
    start, compared = done.snapshot.position, done.comparison
    lines = [
        f"restored revision {done.restored.revision} in {done.seconds:.1f} s, from the snapshot of revision"
        f" {start.revision} and {done.restored.entry - start.mark.entry} later log entries"
    ]
    if compared is None:
        unchecked = (
            "the result was not checked: the cluster has recorded no hash of these revisions. Members of"
            " earlier releases record none"
        )
        return DrillReport(lines, [unchecked], _as_json(done))
    recorded = f"the hash that member {compared.member} recorded for {compared.position}"
    if compared.different:
        difference = f"the restored {_listed(compared.different)} differ from {recorded}"
        return DrillReport(lines, [difference], _as_json(done))
    lines += [f"the {_listed(compared.equal)} match {recorded}", *_unchecked(done, compared)]
    return DrillReport(lines, [], _as_json(done))


def _unchecked(done: Drill, compared: Comparison) -> list[str]:
    lines = []
    if compared.position.mark != done.span.end.mark:
        lines.append(f"no hash covers the later changes yet, up to {done.span.end}")
    if done.snapshot != done.span.snapshots[-1]:
        lines.append(f"no hash covers the newest snapshot yet, of {done.span.snapshots[-1].position}")
    if V2_KEYS not in compared.equal:
        lines.append("the hash does not cover v2 keys, because that member had missed v2 writes")
    return lines


def _listed(parts: list[str]) -> str:
    return " and ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))


def _as_json(done: Drill) -> dict[str, object]:
    compared = done.comparison
    return {
        "revision": done.restored.revision,
        "time": time_text(done.restored.time_ms),
        "seconds": round(done.seconds, 3),
        "snapshot_revision": done.snapshot.position.revision,
        "hash": compared
        and {
            "revision": compared.position.revision,
            "time": time_text(compared.position.time_ms),
            "member": compared.member,
            "equal": compared.equal,
            "different": compared.different,
            "covers_last_change": compared.position.mark == done.span.end.mark,
        },
    }
