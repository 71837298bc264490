"""``snapshot save``, ``alarm``, ``defrag`` and ``downgrade``.

Source of behaviour: etcdctl ``command/{snapshot,alarm,defrag,downgrade}_command.go``, ``client/v3/snapshot``.
"""

import hashlib
import os
import secrets
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from kvorum.base.duration import Duration
from kvorum.base.golang import human_bytes
from kvorum.config.flags import BOOL, Flag
from kvorum.errors import INVALID_ARGUMENT, PERMISSION_DENIED, UNAUTHENTICATED
from kvorum.proto import rpc_pb2 as pb
from kvorum.runtime.system.file_sync import sync_file, sync_name
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_ERROR, EXIT_INTERRUPTED, CtlError
from kvorum.tools.cli.terminal import ProgressLine
from kvorum.tools.ctl.as_etcdctl import Idiom, allows
from kvorum.tools.ctl.client import tls_of
from kvorum.tools.ctl.commands.endpoints import cluster_endpoints
from kvorum.tools.ctl.commands.keys import Params, Words
from kvorum.tools.ctl.errors import CallError
from kvorum.tools.ctl.pipes import is_pipe, names_stdout, open_pipe
from kvorum.tools.ctl.session import Session
lazy from kvorum.diagnosis import member_http
lazy from kvorum.tools.ctl.commands.copying.mirror import count_v2_keys

_SECTOR_BYTES: Final = 512
_DIGEST_BYTES: Final = 32
_V2_BUCKET: Final = b"v2_node"
"""See ``storage/snapshot/v2_buckets.py``."""
_PART: Final = ".kvorumctl.part"

SNAPSHOT_SAVE_FLAGS: Final = [
    Flag("stdout", BOOL, "false", "write the snapshot to a pipe instead of a file"),
    Flag("allow-stale", BOOL, "false", "also save a member that may lack writes, as without a quorum"),
    Flag("without-v2", BOOL, "false", "also save a member of etcd, whose snapshot lacks its v2 keys"),
]


def run_snapshot_save(session: Session, words: Words, params: Params) -> None:
    """Save a member's database in a file, or write it to stdout."""
    if params["stdout"] and words:
        raise CtlError(EXIT_BAD_ARGUMENTS, "snapshot save takes either --stdout or a filename")
    if not params["stdout"] and len(words) != 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "snapshot save expects one argument <filename>")
    endpoints = session.settings.endpoints
    if len(endpoints) != 1:
        problem = f"snapshot must be requested to one selected node, not multiple [{' '.join(endpoints)}]"
        advice = f"; add --endpoints={endpoints[0]}" if "endpoints" in session.from_folder else ""
        raise CtlError(EXIT_INTERRUPTED, problem + advice)
    path = "" if params["stdout"] else os.fsdecode(words[0])
    is_stdout = params["stdout"] or names_stdout(path)
    if is_stdout and sys.stdout.isatty():
        raise CtlError(EXIT_BAD_ARGUMENTS, "stdout is a terminal: send the snapshot to a pipe or a file")
    if not params["allow_stale"]:
        _wait_until_current(session)
    if is_stdout:
        _fetch(session, sys.stdout.buffer, params)
    elif is_pipe(path):
        with open_pipe(path) as pipe:
            _fetch(session, pipe, params)
    else:
        _save(session, path, params)


def _wait_until_current(session: Session) -> None:
    """Make a linearizable read, after which the member has every write that was acknowledged before it.

    The status needs no quorum. If even that fails, so would a stale snapshot, and its error is the cause.
    """
    try:
        session.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)
    except CallError as error:
        error.code = EXIT_INTERRUPTED
        raise
    try:
        session.range(pb.RangeRequest(key=b"\0", count_only=True))
    except CallError as error:
        if error.status in (PERMISSION_DENIED, UNAUTHENTICATED, INVALID_ARGUMENT):  # a matter of the login
            raise CtlError(EXIT_INTERRUPTED, error.message) from None
        if cause := session.client.unreachable():  # the member has stopped meanwhile
            raise CtlError(EXIT_INTERRUPTED, error.message + cause) from None
        problem = f"cannot confirm that the member has all acknowledged writes: {error.message}"
        if not allows(Idiom.STALE_SNAPSHOT):
            advice = "Save another member, or add --allow-stale to save the data that this one has"
            raise CtlError(EXIT_INTERRUPTED, f"{problem}. {advice}") from None
        session.streams.error(f"Warning: {problem}. Saving the data that it has.\n")


def _remove_abandoned(folder: Path) -> None:
    """Delete the unfinished files of runs that were killed, which would fill the disk of a regular job."""
    with suppress(OSError):
        for part in folder.glob(f"*{_PART}"):
            with suppress(OSError), part.open("r+b") as file:
                if part.stat().st_size:  # an empty file may be about to be locked
                    _lock(file)
                    file.close()
                    part.unlink()


def _lock(file: BinaryIO) -> None:
    """Lock a file until it is closed, or raise OSError. Windows deletes no open file anyway."""
    if sys.platform != "win32":
        import fcntl  # noqa: PLC0415 - Windows lacks it

        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


def _save(session: Session, path: str, params: Params) -> None:
    """Write the snapshot to a file of its own, which gets the name only when it is complete."""
    if os.path.exists(path) and not (os.path.isfile(path) or os.path.isdir(path)):
        raise CtlError(EXIT_BAD_ARGUMENTS, f"{path} is not a regular file or a pipe")
    part = f"{path}.{secrets.token_hex(4)}{_PART}"  # two runs may overlap
    _remove_abandoned(Path(path).parent)
    try:
        with open(part, "xb", opener=partial(os.open, mode=0o600)) as file:
            with suppress(OSError):  # some file systems have no locks
                _lock(file)
            version = _fetch(session, file, params)
            sync_file(file.fileno())
            if sys.platform == "win32":
                file.close()
            os.replace(part, path)
    except OSError as error:
        problem = (error.strerror or str(error)).lower()
        raise CtlError(EXIT_INTERRUPTED, f"could not write {path}: {problem}") from None
    finally:
        with suppress(OSError):
            os.unlink(part)
    try:
        sync_name(path)
    except OSError as error:
        raise CtlError(EXIT_INTERRUPTED, f"could not sync the directory of {path}: {error}") from None
    session.printer.line(f"Snapshot saved at {path}")
    if version:
        session.printer.line(f"Server version {version}")


def _fetch(session: Session, file: BinaryIO, params: Params) -> str:
    """Write the snapshot, and return its storage version.

    The checksum at the end is written only if it is right. So the reader of a pipe notices a failure, too.
    """
    _ = session.printer
    version, tail, digest = "", b"", hashlib.sha256()
    may_lack_v2 = not params["without_v2"]
    pieces = session.client.stream("Maintenance/Snapshot", pb.SnapshotRequest(), pb.SnapshotResponse)
    try:
        with ProgressLine("Saving the snapshot", form=human_bytes) as progress:
            for piece in pieces:
                data = tail + piece.blob
                body, tail = data[:-_DIGEST_BYTES], data[-_DIGEST_BYTES:]
                may_lack_v2 = may_lack_v2 and _V2_BUCKET not in data
                digest.update(body)
                file.write(body)
                version = piece.version or version
                progress.add(len(piece.blob))
                progress.total = progress.done + piece.remaining_bytes
    except CallError as error:
        raise CtlError(EXIT_INTERRUPTED, error.message) from None
    if progress.done % _SECTOR_BYTES != _DIGEST_BYTES:
        raise CtlError(EXIT_INTERRUPTED, f"sha256 checksum not found [bytes: {progress.done}]")
    if tail != digest.digest():
        raise CtlError(EXIT_INTERRUPTED, f"expected sha256 {tail.hex()}, got {digest.hexdigest()}")
    if may_lack_v2 and _serves_v2_keys(session):
        raise CtlError(
            EXIT_INTERRUPTED,
            "the member has v2 keys, but its release leaves them out of a snapshot: copy its data directory"
            " while it is stopped, or add --without-v2 if you need only the v3 data",
        )
    file.write(tail)
    file.flush()
    return version


def _serves_v2_keys(session: Session) -> bool:
    """Return whether the endpoint has v2 keys or v2 authentication, as etcd 3.5 and Kvorum 0.3.0 can."""
    settings, client = session.settings, session.client
    with suppress(CallError):  # a member that needs a rescue may not respond
        if count_v2_keys(client):
            return True
    tls, seconds = tls_of(settings), settings.command_timeout.seconds
    with suppress(member_http.NoResponseError):  # the port serves only gRPC
        for path, sign in (("/v2/keys", b'"nodes"'), ("/v2/auth/enable", b'"enabled":true')):
            answer = client.run(member_http.request(client.addresses[0], tls, "GET", path, seconds))
            if answer.status == 200 and sign in answer.body:
                return True
    return False


def run_alarm_list(session: Session, words: Words, params: Params) -> None:
    request = pb.AlarmRequest(action=pb.AlarmRequest.GET)
    session.printer.answer(session.call("Maintenance/Alarm", request, pb.AlarmResponse))


def run_alarm_disarm(session: Session, words: Words, params: Params) -> None:
    """Disarm all alarms, and print them."""
    raised = session.call("Maintenance/Alarm", pb.AlarmRequest(action=pb.AlarmRequest.GET), pb.AlarmResponse)
    answer = pb.AlarmResponse()
    for alarm in raised.alarms:
        request = pb.AlarmRequest(
            action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm
        )
        disarmed = session.call("Maintenance/Alarm", request, pb.AlarmResponse)
        answer.alarms.extend(disarmed.alarms)
    session.printer.answer(answer)


def run_defrag(session: Session, words: Words, params: Params) -> None:
    failed = False
    for endpoint in cluster_endpoints(session, params):
        begin = time.monotonic_ns()
        try:
            with ProgressLine(f"Defragmenting {endpoint}"):
                request = pb.DefragmentRequest()
                session.call("Maintenance/Defragment", request, pb.DefragmentResponse, endpoint)
        except CallError as error:
            failed = True
            took = Duration(time.monotonic_ns() - begin)
            session.streams.error(
                f"Failed to defragment etcd member[{endpoint}]. took {took}. ({error.message})\n"
            )
        else:
            took = Duration(time.monotonic_ns() - begin)
            session.printer.line(f"Finished defragmenting etcd member[{endpoint}]. took {took}")
    if failed:
        raise CtlError(EXIT_ERROR)


def run_downgrade_validate(session: Session, words: Words, params: Params) -> None:
    _downgrade(session, "validate", pb.DowngradeRequest.VALIDATE, _target(words))


def run_downgrade_enable(session: Session, words: Words, params: Params) -> None:
    _downgrade(session, "enable", pb.DowngradeRequest.ENABLE, _target(words))


def run_downgrade_cancel(session: Session, words: Words, params: Params) -> None:
    _downgrade(session, "cancel", pb.DowngradeRequest.CANCEL, "")


def _target(words: Words) -> str:
    if not words:
        raise CtlError(EXIT_BAD_ARGUMENTS, "TARGET_VERSION not provided")
    if not words[0]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "target version not provided")
    return os.fsdecode(words[0])


def _downgrade(
    session: Session, name: str, action: pb.DowngradeRequest.DowngradeAction, version: str
) -> None:
    request = pb.DowngradeRequest(action=action, version=version)
    response = session.call("Maintenance/Downgrade", request, pb.DowngradeResponse)
    session.show(response, [f"Downgrade {name} success, cluster version {response.version}"])
