"""Failpoints: named places in the code where a test can kill the process, make the disk fail, or add a delay.

They are part of the shipped package, and off by default. A disabled failpoint costs one read of a module
global::

    if failpoint.enabled:
        failpoint.hit("wal_before_fsync")

``KVORUM_FAILPOINTS`` enables them, as ``name=action`` joined by ``;``::

    wal_before_fsync=kill%5;wal_after_fsync=eio*1;snap_before_rename=sleep(0.2)@3

| action | effect |
|---|---|
| ``kill`` | the process gets SIGKILL |
| ``eio``, ``enospc`` | raises OSError, as if the disk had failed |
| ``sleep(seconds)`` | the calling thread waits, as on a stalled disk |
| ``panic`` | raises :class:`FailpointPanicError` |

``%P`` fires with a probability of P percent, ``@N`` from the Nth time the place is reached, ``*C`` at most C
times. ``KVORUM_FAILPOINT_SEED`` seeds the random choices. Without it, the process draws a seed and prints it
to stderr.

Fault tests written for etcd use etcd's names for these places, and the terms of gofail::

    GOFAIL_FAILPOINTS='raftBeforeSave=sleep("100ms");beforeCommit=3*off->panic'

``GOFAIL_HTTP`` is an address at which these terms can be changed while the member runs
(``member/serving/gofail.py``). Both work without ``KVORUM_FAILPOINTS``.

Two failpoints lie between the rename of a received snapshot's database and the sync of its directory, before
Raft sees the snapshot:

- ``snapDBRenameBeforeDirSync=sleep("30s")``: The transfer pauses. Meanwhile ``member/snap/INDEX.snap.db``,
  which etcd's tests wait for, is a link to ``INDEX.snap.lmdb``. If the member is killed, its next start
  removes both, and the leader sends another snapshot.
- ``snapDBDirSyncError=return("text")``: The sync fails. The member logs
  ``failed to save incoming database snapshot`` with that text and removes the file, and the leader tries
  again.

etcd's two ``TestSnapDB`` tests make a member fall behind by dropping the data on the connections to its peer
port. That does not isolate a Kvorum follower: the leader closes a silent stream after 5 s, and the follower
then responds over connections that it opens itself. These tests then wait forever, so stop the member
instead, or cut it off with ``peerUnreachable``.
"""

import errno
import os
import random
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, final

from kvorum.base.duration import parse_duration

NAMES: Final = {
    "wal_before_write": "a batch is encoded, none of it is written",
    "wal_after_partial_write": "a prefix of the batch, cut anywhere, is written and not synced",
    "wal_before_fsync": "the batch is written and not synced",
    "wal_after_fsync": "the batch is durable, but not yet acknowledged",
    "wal_cut_before_rename": "the next segment's head is durable under its temporary name",
    "wal_cut_after_rename": "the next segment has its name, the directory is not synced",
    "wal_cut_after_dir_fsync": "the next segment is durable, nothing was written to it",
    "wal_create_before_rename": "the first segment is durable under its temporary name",
    "wal_create_after_rename": "the first segment has its name, the directory is not synced",
    "wal_repair_before_truncate": "the torn segment is copied to .broken and not yet cut",
    "wal_repair_after_truncate": "the torn segment is cut and not yet synced",
    "snap_before_write": "a .snap file is about to be written",
    "snap_before_rename": "a .snap file is durable under its temporary name",
    "snap_after_rename": "a .snap file has its name, the directory is not synced",
    "snap_before_wal_marker": "a .snap file is durable, the WAL does not name it yet",
    "purge_before_unlink": "an old segment or .snap file is about to be deleted",
    "purge_after_unlink": "an old segment or .snap file is gone, the directory is not synced",
    "ready_after_persist": "a write to the log is durable, its messages are not out",
    "apply_before": "committed entries are about to be applied",
    "apply_after": "committed entries are applied, nobody was answered",
    "backend_before_commit": "the open LMDB transaction is about to be committed",
    "backend_after_commit": "the LMDB transaction is committed, the next one is not open",
    "backend_before_sync": "a commit of the database is about to be synced",
    "backend_before_record": "the pages of a commit are synced, its record is not written",
    "backend_after_part": "a part of a large log entry is committed, the rest is not applied",
    "migration_after_table": "a table of an older format is copied to the new database, which is not synced",
    "migration_before_rename": "the migrated database is durable, under its temporary name",
    "migration_after_rename": "the migrated database has its name, the directory is not synced",
    "received_before_rename": "a snapshot's database is checked and durable, under its temporary name",
    "received_after_rename": "a snapshot's database has its name, the directory is not synced",
    "install_before_rename": "a snapshot's database is about to take the place of the member's",
    "install_between_renames": "the database has its name, its lock file has not",
    "install_after_rename": "the database is durably in its place, the member still has the old one open",
    "backend_before_compact_slice": "a slice of a compaction is about to be deleted",
    "repair_before_addition": "the leader has removed a member's old ID, and has not added the new one",
    "repair_after_admission": "the cluster has added the member anew, its old files are in their place",
    "repair_before_set_aside": "a log in --wal-dir is set aside, the member's folder is not",
    "repair_after_set_aside": "the old files are set aside, the new ones do not exist",
    "bootstrap_before_wal": "the member directory exists, the WAL does not",
    "conversion_after_step": "one step of a conversion in place, or of an upgrade of the files, is durable",
    "takeover_before_rename": "an etcd member's data is converted, under a temporary name",
    "takeover_between_renames": "the converted log has its name, and the member's folder not yet",
    "raftBeforeLeaderSend": "a leader is about to send messages",
    "raftBeforeFollowerSend": "a member that does not lead is about to send messages",
    "raftBeforeAdvance": "a write to the log is finished",
    "raftBeforeSaveSnap": "the .snap file of a received snapshot is about to be written",
    "raftAfterSaveSnap": "the .snap file of a received snapshot is durable",
    "raftBeforeApplySnap": "a received snapshot is in the log, the database is the old one",
    "raftAfterApplySnap": "a received snapshot has replaced the database",
    "raftAfterWALRelease": "the segments of the log before a received snapshot are released",
    "snapDBRenameBeforeDirSync": "as received_after_rename; a link gives the database etcd's name meanwhile",
    "snapDBDirSyncError": "a received database's directory is about to be synced; the term return fails that",
    "raftDropHeartbeat": "a message from another member has arrived; the term return drops it",
    "peerUnreachable": "data for or from another member; the term return lists the addresses to cut off",
    "beforeApplyOneEntryNormal": "one request is about to be applied",
    "beforeApplyOneConfChange": "one membership change is about to be applied",
    "afterIsMemberExist": "a member was looked up before its attributes are changed",
    "beforePublishing": "the member is about to publish its name and client URLs",
    "commitBeforePreCommitHook": "the consistent index is about to be written, before a commit",
    "commitAfterPreCommitHook": "the consistent index is written, the transaction is not committed",
    "beforeStartDBTxn": "an LMDB transaction is about to begin",
    "afterStartDBTxn": "an LMDB transaction has begun",
    "beforeWritebackBuf": "a write transaction is about to become visible",
    "afterWritebackBuf": "a write transaction is visible",
    "compactBeforeCommitScheduledCompact": "a compaction is about to be recorded",
    "compactAfterCommitScheduledCompact": "a compaction is recorded, nothing was removed",
    "compactBeforeCommitBatch": "some compacted revisions are removed, the transaction is open",
    "compactAfterCommitBatch": "the removal of some compacted revisions is committed",
    "compactBeforeSetFinishedCompact": "all compacted revisions are removed, but that is not yet recorded",
    "compactAfterSetFinishedCompact": "the end of a compaction is recorded",
    "defragOpenFileError": "the copy of a defragmentation is about to be opened; the term return fails that",
    "defragBeforeCopy": "the database is about to be copied without its free pages",
    "defragdbFail": "the database is about to be copied; the term return fails that",
    "defragBeforeRename": "the copy is complete, and about to replace the database",
    "beforeSendWatchResponse": "events are about to be sent to a watch stream",
    "beforeSyncWatchers": "unsynced watchers are about to get events from the history",
    "beforeMoveVictims": "watchers whose stream was full are about to continue",
    "beforeProgressIfSync": "a watch stream is about to get a progress notification",
    "beforeRangeStreamChunk": "a part of a range is about to be read for a stream",
    "beforeCheckpointInLeaseRenew": "the leader is about to renew a lease",
    "beforeLookupWhenLeaseTimeToLive": "the leader is about to look at a lease for its client",
    "beforeLookupWhenForwardLeaseTimeToLive": "the leader is about to look at a lease for another member",
    "beforeServeHTTPLeaseRenew": "the leader is about to renew leases for another member",
}
"""All failpoints, each with the state that it represents. Names in camel case are etcd's,
except ``peerUnreachable``."""

ETCD_NAMES: Final = {
    "walBeforeSync": "wal_before_fsync",
    "walAfterSync": "wal_after_fsync",
    "raftBeforeSave": "wal_before_write",
    "raftBeforeSaveWaitWalSync": "wal_before_write",
    "raftAfterSave": "ready_after_persist",
    "raftBeforeWALSaveSnaphot": "snap_before_wal_marker",
    "applyBeforeOpenSnapshot": "raftBeforeApplySnap",
    "applyAfterOpenSnapshot": "raftAfterApplySnap",
    "beforeCommit": "backend_before_commit",
    "afterCommit": "backend_after_commit",
    "compactAfterAcquiredBatchTxLock": "backend_before_compact_slice",
    **{name: name for name in NAMES if not name.islower()},
}


enabled: bool = False
"""Whether any failpoint is on. Check this before calling any function here."""


class FailpointPanicError(RuntimeError):
    """Raised by the action ``panic``."""


_RULE: Final = re.compile(
    r"(?P<name>[A-Za-z0-9_]+)=(?P<action>kill|eio|enospc|panic|sleep\((?P<seconds>[0-9.]+)\))"
    r"(?P<options>(?:%[0-9.]+|\*[0-9]+|@[0-9]+)*)"
)
_OPTION: Final = re.compile(r"([%*@])([0-9.]+)")
_TERM: Final = re.compile(
    r"(?P<options>(?:[0-9]+(?:\.[0-9]*)?%|[0-9]+\*)*)(?P<action>off|return|sleep|panic|break|print)"
    r"(?:\((?P<value>|-?[0-9]+|true|false|\"(?:[^\"\\]|\\.)*\")\))?"
)
_TERM_OPTION: Final = re.compile(r"([0-9.]+)([%*])")
_EXIT: Final = "exit"
"""The action of gofail's ``panic``: the process exits at once, like a Go program that panics."""
_GO_PANIC_CODE: Final = 2
_LONGEST_SLEEP_SECONDS: Final = 365 * 24 * 3600.0
"""A longer sleep is shortened to a year, because timers raise an error for very long times."""


@final
class _Term:
    """One action of a failpoint and its conditions, in the order in which they are checked."""

    def __init__(self, action: str, value: object, conditions: Sequence[tuple[str, float]]) -> None:
        self.action: Final = action
        self.value: Final = value
        self.conditions: Final = [list(condition) for condition in conditions]
        self.reached = 0

    def fires(self) -> bool:
        """Return whether all conditions hold, and count the call."""
        self.reached += 1
        for condition in self.conditions:
            sign, number = condition
            assert isinstance(number, int | float)
            if sign == "@" and self.reached < number:
                return False
            if sign == "%" and _chance.uniform(0.0, 100.0) >= number:
                return False
            if sign == "*":
                if number < 1:
                    return False
                condition[1] = number - 1
        return True


@final
class _Rule:
    """The terms of one failpoint. The first term whose conditions hold is performed."""

    def __init__(self, text: str, terms: Sequence[_Term]) -> None:
        self.text: Final = text
        self.terms: Final = terms
        self.fired = 0
        self.woken: Final = threading.Event()

    def take(self) -> _Term | None:
        for term in self.terms:
            if term.fires():
                self.fired += 1
                return term
        return None


_rules: dict[str, dict[str, _Rule]] = {}
"""Rules by failpoint and by the name used to set them. Some failpoints have two names in etcd."""
_chance = random.Random(0)
_lock = threading.Lock()
answering: Final = threading.Lock()
"""Held while the gofail endpoint answers a request, so that the process does not exit before the response is
sent."""


# --- configuration ----------------------------------------------------------------------------------------


def configure(spec: str, seed: int = 0) -> None:
    """Enable the failpoints in ``spec`` and disable all others. An empty spec disables all.

    Raises ValueError.
    """
    rules: dict[str, dict[str, _Rule]] = {}
    for text in filter(None, (part.strip() for part in spec.split(";"))):
        match = _RULE.fullmatch(text)
        if match is None:
            raise ValueError(
                f"failpoint {text!r} is not name=kill|eio|enospc|panic|sleep(seconds) with %P @N *C"
            )
        name = match["name"]
        if name not in NAMES:
            raise ValueError(f"no failpoint is named {name!r}; there are {', '.join(NAMES)}")
        options = {sign: float(number) for sign, number in _OPTION.findall(match["options"])}
        conditions = [(sign, options[sign]) for sign in "@%*" if sign in options]
        term = _Term(match["action"].split("(")[0], float(match["seconds"] or 0), conditions)
        rules[name] = {name: _Rule(text, [term])}
    with _lock:
        _rules.clear()
        _rules.update(rules)
        _chance.seed(seed)
        _look()


def set_terms(name: str, text: str) -> None:
    """Set a failpoint, by etcd's name, to gofail terms: ``panic``, ``3*off->50.0%sleep("1s")``.

    Raises KeyError or ValueError.
    """
    place = ETCD_NAMES[name]
    terms = [_read_term(part) for part in text.split("->")]
    with _lock:
        _rules.setdefault(place, {})[name] = _Rule(text, terms)
        _look()


def are_terms(text: str) -> bool:
    """Return whether ``set_terms`` and ``GOFAIL_FAILPOINTS`` accept these terms."""
    try:
        return text.isprintable() and set(text).isdisjoint(";=") and all(map(_read_term, text.split("->")))
    except ValueError:
        return False


def clear_terms(name: str) -> bool:
    """Disable a failpoint, by etcd's name. Return False if it was off. Raises KeyError."""
    place = ETCD_NAMES[name]
    with _lock:
        rules = _rules.get(place, {})
        found = rules.pop(name, None)
        if not rules:
            _rules.pop(place, None)
        _look()
    return found is not None


def woken(name: str) -> threading.Event:
    """Return the event that ends the sleeps of a failpoint's terms, by etcd's name. Raises KeyError."""
    rule = _rules.get(ETCD_NAMES[name], {}).get(name)
    return threading.Event() if rule is None else rule.woken


def status(name: str) -> tuple[str, int] | None:
    """Return a failpoint's terms and how often it fired, or None if it is off. Raises KeyError."""
    rule = _rules.get(ETCD_NAMES[name], {}).get(name)
    return None if rule is None else (rule.text, rule.fired)


def _read_term(text: str) -> _Term:
    match = _TERM.fullmatch(text)
    if match is None:
        raise ValueError(f"invalid terms: {text!r}")
    conditions = [(sign, float(number)) for number, sign in _TERM_OPTION.findall(match["options"])]
    action, written = match["action"], match["value"] or ""
    value: object = written.strip('"')
    if action == "sleep":
        seconds = parse_duration(str(value)).seconds if written[:1] == '"' else float(written or 0) / 1000
        return _Term(action, max(seconds, 0.0), conditions)  # Go does not sleep for a negative time
    return _Term(_EXIT if action == "panic" else action, value, conditions)


def _look() -> None:
    global enabled
    enabled = bool(_rules)


# --- in the code under test -------------------------------------------------------------------------------


def hit(name: str, sleep: Callable[[float], object] | None = None) -> bool:
    """Perform the action configured for the place ``name``, if any.

    The action ``sleep`` calls the function ``sleep`` with its seconds. Without one, the thread waits.

    Returns:
        Whether the term ``return`` fired. Only a few places use this.

    Raises:
        OSError: For the actions ``eio`` and ``enospc``.
        FailpointPanicError: For the action ``panic``.
    """
    return _hit(name, sleep) is not None


def hit_or_fail(name: str) -> None:
    """Do the same as :func:`hit`, but raise OSError with the text of the term ``return("text")``."""
    text = _hit(name)
    if text is not None:
        raise OSError(text)


def listed(name: str, item: str) -> bool:
    """Return whether the term ``return("item,item")`` fires and contains ``item``."""
    return item in (_hit(name) or "").split(",")


def _hit(name: str, sleep: Callable[[float], object] | None = None) -> str | None:
    """Perform the action of ``name``. Return the value of the term ``return`` if it fired, otherwise None."""
    assert name in NAMES, name
    returned = None
    for set_as, rule in list(_rules.get(name, {}).items()):
        with _lock:
            term = rule.take()
        if term is not None:
            _perform(set_as, term, sleep or rule.woken.wait)
            if term.action == "return":
                returned = str(term.value)
    return returned


def hit_partial(name: str, size: int) -> int:
    """Return how many of ``size`` bytes to write before calling :func:`act`.

    Returns -1 if the failpoint is off or does not fire this time.
    """
    assert name in NAMES, name
    rule = _rules.get(name, {}).get(name)
    with _lock:
        return -1 if rule is None or rule.take() is None else _chance.randrange(size)


def act(name: str) -> None:
    rule = _rules.get(name, {}).get(name)
    if rule is not None:
        _perform(name, rule.terms[0])


def _perform(name: str, term: _Term, sleep: Callable[[float], object] = time.sleep) -> None:
    action, value = term.action, term.value
    if action in ("off", "return"):
        return
    os.write(2, f"failpoint {name}: {action}\n".encode())
    if action == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
        time.sleep(60)  # do nothing more until the signal arrives
    elif action == _EXIT:
        with answering:
            os.write(2, f"panic: failpoint panic: {value or name}\n".encode())
            os._exit(_GO_PANIC_CODE)
    elif action == "sleep":
        assert isinstance(value, float)
        sleep(min(value, _LONGEST_SLEEP_SECONDS))
    elif action == "panic":
        raise FailpointPanicError(name)
    elif action == "break":
        subprocess.Popen(["gdb", sys.executable, str(os.getpid())], stdout=2)  # ``embed`` reads stdout
        time.sleep(3)  # until the debugger has stopped the process
    elif action != "print":
        number = errno.EIO if action == "eio" else errno.ENOSPC
        raise OSError(number, f"{os.strerror(number)} (failpoint {name})")


# --- from the environment ---------------------------------------------------------------------------------


def _configure_from_environment() -> None:
    spec = os.environ.get("KVORUM_FAILPOINTS", "")
    if spec:
        text = os.environ.get("KVORUM_FAILPOINT_SEED", "")
        seed = int(text) if text else int.from_bytes(os.urandom(4), "big")
        if not text:
            sys.stderr.write(f"KVORUM_FAILPOINT_SEED={seed}\n")
        try:
            configure(spec, seed)
        except ValueError as error:
            sys.stderr.write(f"KVORUM_FAILPOINTS: {error}\n")
            raise SystemExit(2) from None
    try:
        for name, terms in read_list(os.environ.get("GOFAIL_FAILPOINTS", "")):
            if name in ETCD_NAMES:  # gofail ignores unknown names: a program may be built without some places
                set_terms(name, terms)
    except ValueError as error:
        sys.stdout.write(f"fail to parse failpoint: {error}\n")
        raise SystemExit(1) from None


def read_list(text: str) -> list[tuple[str, str]]:
    """Parse ``name=terms;name=terms`` into pairs. Raises ValueError if the text is invalid."""
    pairs = []
    for part in filter(None, text.split(";")):
        name, separator, terms = part.partition("=")
        if not separator or "=" in terms:
            raise ValueError(f"bad failpoint {part!r}")
        pairs.append((name, terms))
    return pairs


_configure_from_environment()
