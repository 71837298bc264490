"""``host restore``, ``force-new-cluster`` and ``rejoin``. Each keeps the old files in ``DATA_DIR/old-TIME``.

That folder is inside the data directory, which may be a mount point. Nothing ever deletes it.
"""

import fcntl
import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final

from kvorum.base.presence import exists, is_dir, matching
from kvorum.base.urls import parse_cluster
from kvorum.cluster.conf_changes import MemberInfo
from kvorum.config.settings import Config
from kvorum.member.integrity.evidence import majority_among
from kvorum.member.integrity.records import NextStart
from kvorum.runtime.system.file_sync import sync_path
from kvorum.storage import layout
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.utl.backup import Restore
from kvorum.tools.utl.datadir import DataDir
from kvorum.tools.utl.setup.host import LocalHost, required_service, systemctl

_STAGED: Final = "restoring"
_STAGED_WAL: Final = "restoring-wal"
_OWN_FILES: Final = (
    layout.UNFINISHED_COMMAND_FILE, layout.SET_ASIDE, layout.MEMBER,
    layout.MEMBER + layout.CONVERTED_SUFFIX, layout.MEMBER + layout.UNFINISHED_SUFFIX,
)  # fmt: skip


class _NotListedError(Exception):
    """This member is no voter of the restored cluster."""


def this_host() -> LocalHost:
    service = required_service()
    service.share_variables()
    return LocalHost(service, service.config())


@contextmanager
def stopped(host: LocalHost) -> Iterator[None]:
    """Keep the member and other commands away from its files. Raises CtlError if it runs."""
    _require_stopped()
    if (member := host.config.member_path).is_symlink() or os.path.ismount(member):
        raise CtlError(EXIT_ERROR, f"{member} is a mount point or a link, so it cannot be set aside")
    host.make_folder(host.root)
    with ExitStack() as stack:
        stack.callback(os.close, handle := os.open(host.root, os.O_RDONLY))
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CtlError(EXIT_ERROR, f"another kvorumutl works on {host.root}; wait for its end") from None
        if is_dir(member):
            stack.enter_context(DataDir(host.root, host.config.wal_dir).stopped())
        yield


def _require_stopped() -> None:
    if not required_service().is_stopped:  # a member that waits has no lock on its files
        raise CtlError(EXIT_ERROR, "the member is running; first run: systemctl stop kvorum")


def restoration(config: Config, params: Mapping[str, Any], bump: int | None) -> Restore:
    """Return a restoration with a member's settings, except those that flags override. It lacks a source."""
    wanted = Restore(
        Path(),
        Path(config.data_dir),
        name=config.name,
        initial_cluster=params["initial_cluster"] or config.initial_cluster,
        initial_cluster_token=params["initial_cluster_token"] or config.initial_cluster_token,
        peer_urls=",".join(map(str, config.advertise_peer_urls)),
        bump_revision=bump,
    )
    if not (config.auto_repair or config.auto_join):  # no member could join, so the operator keeps the lists
        return wanted
    return replace(
        wanted, choose_members=partial(_choose_members, wanted, is_given=bool(params["initial_cluster"]))
    )


def restore(host: LocalHost, wanted: Restore) -> str:
    """Replace a ``stopped`` member's files once the new ones are complete, and return words for the result.

    They are empty if the member will join instead.
    """
    wal = _separate_wal(host.config)
    staged_wal = host.config.wal_dir and host.root / _STAGED / os.path.relpath(host.config.wal_dir, host.root)
    wanted = replace(
        wanted, data_dir=host.root / _STAGED, wal_dir=str(wal / _STAGED_WAL if wal else staged_wal)
    )
    staged = [
        wanted.data_dir,
        *([Path(wanted.wal_dir), layout.unfinished(Path(wanted.wal_dir))] if wal else []),
    ]
    with ExitStack() as cleanup:
        for path in staged:
            shutil.rmtree(path, ignore_errors=True)  # from a command that was killed
            cleanup.callback(shutil.rmtree, path, ignore_errors=True)
        host.make_folder(wal or host.root)
        try:
            member = wanted.run()
        except _NotListedError:
            _set_aside(host)
            host.ask_next_start(NextStart.JOIN)
            return ""
        # The hosts that were restored before this one may already serve, and wait for its ID.
        serving = (one for one in host.statuses() if one.is_current)
        if old := next(
            (one for one in serving if not one.member(member.id) or one.has_seen_serve(member.id)), None
        ):
            problem = f"{old.name} still serves, so a restore here would begin a second cluster"
            remedy = "Stop all members first. To replace only this member's data, run: kvorumutl host rejoin"
            raise CtlError(EXIT_ERROR, f"{problem}. {remedy}")
        for path in staged[:2]:
            host.give(path)
        _set_aside(host)
        if wal:
            _move(staged[1].iterdir(), wal)
        _move([wanted.data_dir / layout.MEMBER], host.root)
    return f"to {host.root} for member {member.id:x}"


def _choose_members(wanted: Restore, members: Sequence[MemberInfo], *, is_given: bool) -> str:
    """Return the members of the restored cluster, as ``--initial-cluster`` has them.

    All hosts must choose the same, but their settings differ once a host has been added. So the backup or the
    operator decides.
    """
    listed = {
        (name, str(url)) for name, urls in parse_cluster(wanted.initial_cluster).items() for url in urls
    }
    voters = {(one.name, url) for one in members if one.name and not one.is_learner for url in one.peer_urls}
    if is_given:
        voters = listed
    elif listed.isdisjoint(voters):
        problem = (
            "the backup has no member of this host's settings, so restore every host with one list, such as"
        )
        raise CtlError(EXIT_ERROR, f"{problem}:\n  --initial-cluster={shlex.quote(wanted.initial_cluster)}")
    else:
        names = ", ".join(dict(sorted(voters)))
        print(f"the cluster had the voters {names}; if some are gone, give --initial-cluster on every host")
    if {url for name, url in voters if name == wanted.name} != set(wanted.peer_urls.split(",")):
        raise _NotListedError
    return ",".join(f"{name}={url}" for name, url in sorted(voters))


def force_new_cluster() -> None:
    """Copy the survivor's files, and start it as a cluster of its own."""
    host = this_host()
    with stopped(host):
        if not host.records.has_data:
            raise CtlError(EXIT_ERROR, f"{host.root} has no data; kvorumctl doctor names the best survivor")
        if leader := next((status for status in host.statuses() if status.is_leader), None):
            problem = f"{leader.name} leads a cluster, which a forced start would split"
            raise CtlError(
                EXIT_ERROR,
                f"{problem}. To return to it, run systemctl start kvorum, or else kvorumutl host rejoin",
            )
        for folder, paths in _old_files(host).items():
            shutil.rmtree(copy := folder.with_name("copying"), ignore_errors=True)  # from a killed command
            host.make_folder(copy)
            if subprocess.call(["cp", "-a", "--", *paths, copy]):
                shutil.rmtree(copy)
                raise CtlError(EXIT_ERROR, f"cannot keep a copy of the files in {folder}")
            os.sync()
            copy.rename(folder)
            print(f"copied the files to {folder}")
    try:
        host.ask_next_start(NextStart.FORCE)
        systemctl("start")
    finally:
        host.records.drop_next_start()  # at a later start, the others may have newer writes
    print("The member serves alone. Next, run on each other host:\n  kvorumutl host rejoin")


def rejoin() -> None:
    """Join the running cluster without the member's files, if the cluster can do without them."""
    host = this_host()
    name = host.config.name
    current = [status for status in host.statuses() if status.is_current]
    others = [status for status in current if status.name != name]
    if any(status.name == name and not status.is_damaged for status in current):
        raise CtlError(
            EXIT_ERROR, "this member serves its cluster; to replace its files anyway, stop it first"
        )
    if not majority_among(others):
        problem = (
            "no quorum of members with this --initial-cluster-token responds, so these files may be needed"
        )
        raise CtlError(
            EXIT_ERROR, f"{problem}; start the others or the survivor first, or see kvorumctl doctor"
        )
    if not any(status.admits for status in others):
        problem = "the running members admit no member without --auto-repair"
        raise CtlError(EXIT_ERROR, f"{problem}; give them that flag, or follow the procedure replace-member")
    systemctl("stop")
    with stopped(host):
        _set_aside(host)
        host.ask_next_start(NextStart.JOIN, others)
    print("The member joins the running cluster; journalctl -u kvorum shows its progress.")
    systemctl("start")
    print("Next, where the administrator's folder is:\n  kvorumctl doctor")


def _separate_wal(config: Config) -> Path | None:
    """Return the folder of the log, unless it moves with the member's folder."""
    wal = Path(config.wal_dir)
    return wal if config.wal_dir and not wal.is_relative_to(Path(config.data_dir, layout.MEMBER)) else None


def _old_files(host: LocalHost) -> dict[Path, list[Path]]:
    """Return the member's files by the new folders that will keep them. The directories may have others."""
    found = {host.root: [path for name in _OWN_FILES if exists(path := host.root / name)]}
    if wal := _separate_wal(host.config):
        found[wal] = [*found.get(wal, ()), *matching(wal, "*.wal*")]
    stem = time.strftime("old-%Y%m%d-%H%M%S", time.gmtime())
    name = next(name for number in count() if not exists(host.root / (name := stem + "+" * number)))
    return {folder / name: paths for folder, paths in found.items() if paths}


def _set_aside(host: LocalHost) -> None:
    _require_stopped()
    host.records.drop_next_start()
    for folder, paths in _old_files(host).items():
        host.make_folder(folder)
        _move(paths, folder)
        print(f"moved the old files to {folder}")


def _move(paths: Iterable[Path], folder: Path) -> None:
    for path in list(paths):
        path.rename(folder / path.name)
        sync_path(path.parent)
    sync_path(folder)
