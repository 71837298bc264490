"""The ``kvorumutl`` command. Exit codes are those of etcdutl; damage found by ``verify`` is 1.

Each command imports its own modules, because those of all commands would take longer than a small restore.
"""

import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from time import time_ns
from typing import Any, Final
lazy import json
lazy from dataclasses import asdict, replace

from kvorum import ETCD_VERSION, __version__
from kvorum.base.golang import human_bytes
from kvorum.base.presence import exists, is_dir, is_file
from kvorum.config.flags import BOOL, DURATION, INT, LIST, STRING, UINT, Flag
from kvorum.runtime.system.platforms import AddressSpaceError, require_64_bits
from kvorum.storage import layout
from kvorum.tools.cli.arguments import ParsedCommand
from kvorum.tools.cli.completion import script
from kvorum.tools.cli.errors import EXIT_BAD_ARGUMENTS, EXIT_BAD_FEATURE, EXIT_ERROR, CtlError
from kvorum.tools.cli.terminal import ProgressLine, coloured
from kvorum.tools.cli.tool import Command, Group, Tool, program_name
from kvorum.tools.utl.cert.commands import CERT_COMMANDS
from kvorum.tools.utl.examples import EXAMPLES
from kvorum.tools.utl.setup.commands import HOST_COMMANDS, use_service
lazy from kvorum.base.go_json import json_text
lazy from kvorum.base.urls import parse_urls
lazy from kvorum.config.settings import ConfigError
lazy from kvorum.features.archive.catalogue import Target
lazy from kvorum.features.archive.errors import ArchiveError
lazy from kvorum.features.archive.names import cluster_of
lazy from kvorum.member.migrate.member_folders import TakeoverError
lazy from kvorum.member.migrate.new_cluster import BumpError
lazy from kvorum.storage.damage import DamageError
lazy from kvorum.storage.mvcc.errors import BackendError
lazy from kvorum.storage.mvcc.scan import CompactedError, FutureRevisionError
lazy from kvorum.storage.wal.errors import WalError
lazy from kvorum.telemetry.log_outputs import FdOutput
lazy from kvorum.telemetry.logging import CONSOLE, INFO, WARN, Logger, capture_standard_logging
lazy from kvorum.tools.cli.text_table import render
lazy from kvorum.tools.cli.typed_time import parse_time
lazy from kvorum.tools.utl import archive, prune
lazy from kvorum.tools.utl.backup import BackupError, MakeDatabase, Restore, read_backup
lazy from kvorum.tools.utl.convert import convert_directory, convert_to_etcd
lazy from kvorum.tools.utl.datadir import DataDir, DataDirError
lazy from kvorum.tools.utl.directory_backup import back_up_directory
lazy from kvorum.tools.utl.dump_keys import Selection, dump_history, dump_keys
lazy from kvorum.tools.utl.dump_wal import ENTRY_TYPES, Filter, dump_wal
lazy from kvorum.tools.utl.maintenance import check_migration, defragment, hash_file
lazy from kvorum.tools.utl.piped_backup import backup_file, backup_name, is_piped
lazy from kvorum.tools.utl.repair.command import repair_options, run_repair
lazy from kvorum.tools.utl.reservation import describe, reserving
lazy from kvorum.tools.utl.setup import recovery
lazy from kvorum.tools.utl.status import read_status
lazy from kvorum.tools.utl.stopped_member import check_log_alone, check_place, stopped_member
lazy from kvorum.tools.utl.verify import verify_data_dir

type Words = Sequence[str]
type Params = Mapping[str, Any]

_LATEST: Final = "latest"
_JOINS_LATER: Final = (
    "this member is not among the voters of the restored cluster, so it will join that at its start"
)
_COMPACTED: Final = "mvcc: required revision has been compacted"
_FUTURE: Final = "mvcc: required revision is a future revision"
_STOPPED_DIR: Final = Flag("data-dir", STRING, "", "the directory of a stopped member (required)")
_IDENTITY: Final = Flag("archive-identity", LIST, "", "files with age secret keys, for an encrypted archive")
_BUMP_HELP: Final = (
    "skip exactly so many revisions; 0 reuses them, as etcd does  [all that may have been used]"
)
_BUMP: Final = Flag("bump-revision", UINT, "", _BUMP_HELP)


def _call(command: Command, line: ParsedCommand, params: dict[str, Any]) -> int | None:
    """Run a command with its words and flags. Its errors get the texts of etcdutl where it has them."""
    if params["write_out"] not in ("fields", "json", "protobuf", "simple", "table"):
        raise CtlError(EXIT_BAD_FEATURE, "unsupported output format")
    if "archive_identity" in params:
        params["archive_identity"] = ["/dev/stdin" if f == "-" else f for f in params["archive_identity"]]
    level = WARN if command.run is _repair else INFO  # the notes would be about its temporary files
    restore = capture_standard_logging(Logger([FdOutput(2)], level=level, format=CONSOLE))
    try:
        use_service(command, line.words, params)
        if command.run in (
            _verify,
            _repair,
            _defrag,
            _convert,
            _backup,
            _restore,
            _archive_restore,
            _host_restore,
        ):
            require_64_bits()  # before they write anything; the others fail if they open a database
        with _reservation(command, line, params):
            return command.run(line.words, params)
    except CtlError, KeyboardInterrupt:
        raise  # without importing the errors below
    except CompactedError:
        raise CtlError(EXIT_ERROR, _COMPACTED) from None
    except FutureRevisionError:
        raise CtlError(EXIT_ERROR, _FUTURE) from None
    except (
        AddressSpaceError,
        ArchiveError,
        DataDirError,
        BackupError,
        BumpError,
        TakeoverError,
        BackendError,
        WalError,
        DamageError,
    ) as error:
        raise CtlError(EXIT_ERROR, str(error)) from None
    except OSError as error:
        name = f"open {error.filename}: " if error.filename else ""
        raise CtlError(EXIT_ERROR, f"{name}{(error.strerror or str(error)).lower()}") from None
    except ConfigError as error:  # apart from the others, because its import loads ssl
        raise CtlError(EXIT_ERROR, str(error)) from None
    finally:
        restore()


def _reservation(command: Command, line: ParsedCommand, params: Params) -> AbstractContextManager[None]:
    """Return the reservation of the data directory that a command creates, if it creates one."""
    data_dir = wal_dir = ""
    if command.run in (_restore, _archive_restore) and not params.get("snapshot_file"):
        data_dir, wal_dir = str(_restored_dir(params)), params["wal_dir"]
    elif command.run in (_repair, _convert):
        data_dir, wal_dir = params["out"], params["out_wal_dir"]
    elif command.run is _backup:
        data_dir, wal_dir = params["backup_dir"], params["backup_wal_dir"]
    if not data_dir:
        return nullcontext()
    reads_pipe = command.run is _restore and any(map(is_piped, line.words))
    own = {flag.name for flag in (*command.options(), *_common_options())}  # not kvorumctl's --password
    flags = [f"--{name}={text}" for name, text in line.flags if name in own]
    words = ["-"] if reads_pipe else [f"./{word}" if word.startswith("-") else word for word in line.words]
    arguments = [*command.name.split(), *words, *flags]
    return reserving(describe(arguments, data_dir, wal_dir, reads_pipe=reads_pipe))


def _common_options() -> list[Flag]:
    return [
        Flag("write-out", STRING, "simple", "output: fields, json, simple or table", short="w"),
        Flag("timeout", DURATION, "", "wait this long for a member to stop; 0 waits forever"),
    ]


def _directory_options() -> list[Flag]:
    return [Flag("wal-dir", STRING, "", "the member's --wal-dir, if it had one")]


def _path(words: Words, problem: str = "accepts 1 arg(s), received {}", code: int = EXIT_ERROR) -> Path:
    """Return the command's one argument. Raises CtlError for any other number of arguments."""
    if len(words) != 1:
        raise CtlError(code, problem.format(len(words)))
    return Path(words[0])


def _data_dir(path: Path, params: Params) -> DataDir:
    timeout = params["timeout"]
    wait_seconds = 0.0 if timeout == "" else timeout.seconds or float("inf")
    return DataDir(path, params.get("wal_dir", ""), wait_seconds)


def _required(params: Params, *names: str) -> None:
    missing = [f'"{name}"' for name in names if not params[name.replace("-", "_")]]
    if missing:
        raise CtlError(EXIT_ERROR, f"required flag(s) {', '.join(missing)} not set")


def _show(params: Params, values: Mapping[str, object], labels: Words, header: Words, row: Words) -> None:
    """Print one result in the format of ``--write-out``.

    Args:
        params: The command's flags.
        values: The names and values for ``json``.
        labels: The names of the same values for ``fields``.
        header: The names of the columns for ``table``.
        row: The texts of the columns for ``table`` and ``simple``.
    """
    form = params["write_out"]
    if form == "json":
        print(json_text(values))
    elif form == "fields":
        for label, value in zip(labels, values.values(), strict=True):
            print(f'"{label}" : {value}')
    elif form == "table":
        print(render(header, [row]), end="")
    else:
        _only(params, "simple")
        print(", ".join(row))


def _only(params: Params, *formats: str) -> bool:
    """Return whether the format is ``json``. Raises CtlError if it is not among ``formats``."""
    form = params["write_out"]
    if form not in formats:
        raise CtlError(EXIT_BAD_FEATURE, f"{form} not supported as output format")
    return bool(form == "json")


# --- stopped members ----------------------------------------------------------------------------------------


def _status(words: Words, params: Params) -> None:
    status = read_status(_data_dir(_path(words), params))
    shown = asdict(status)
    names = [name.replace("_", " ") for name in shown]
    if params["write_out"] == "simple":
        width = max(map(len, names))
        for name, value in zip(names, shown.values(), strict=True):
            print(f"{name:{width}}  {value}")
    else:
        _show(params, shown, names, names, [str(value) for value in shown.values()])


def _verify(words: Words, params: Params) -> int:
    """Check all files. Returns the exit code."""
    data = _data_dir(_path(words), params)
    as_json = _only(params, "simple", "json")
    with data.stopped(), ProgressLine("Verifying", form="{} records".format) as progress:
        result = verify_data_dir(data, progress.add)
    if exists(mark := data.member / layout.RETIRED_FILE):
        note = f"{mark} says why the member has given up these files; even intact ones may be out of date"
        print(f"note: {note}", file=sys.stderr)
    if result.findings:
        try:
            check_place(data)
        except DataDirError as error:
            print(f"before any repair: {error}", file=sys.stderr)
    if as_json:
        print(json.dumps(asdict(result)))
        return 1 if result.findings else 0
    for finding in result.findings:
        print(coloured(f"{finding.file}: {finding.problem}", "red", sys.stdout))
        print(f"  what to do: {finding.remedy}")
    if result.findings:
        return 1
    print(
        f"all is well: {result.records} records of {result.keys} keys, revision {result.revision};"
        f" log up to index {result.last_index}, of which the database has {result.consistent_index};"
        f" {result.snapshots} snapshots"
    )
    return 0


def _repair(words: Words, params: Params) -> None:
    data = _data_dir(_path(words), params)
    _required(params, "out")
    run_repair(data, params, as_json=_only(params, "simple", "json"))


def _dump_wal_options() -> list[Flag]:
    return [
        *_directory_options(),
        Flag("start-index", INT, "0", "start at this entry"),
        Flag("entry-type", STRING, "Normal,ConfigChange", f"comma-separated, from {', '.join(ENTRY_TYPES)}"),
        Flag("records", BOOL, "false", "print all records with their positions, not only entries"),
        Flag("full", BOOL, "false", "print long entries completely"),
    ]


def _dump_wal(words: Words, params: Params) -> None:
    types = frozenset(filter(None, params["entry_type"].split(",")))
    unknown = sorted(types - frozenset(ENTRY_TYPES))
    if unknown:
        problem = f"unknown entry type {unknown[0]}; valid types are {', '.join(ENTRY_TYPES)}"
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    data = _data_dir(_path(words), params)
    with data.stopped():
        chosen = Filter(params["start_index"], types, params["records"], params["full"])
        dump_wal(data.wal, chosen)
        check_log_alone(data)  # afterwards, because the rest of a damaged log is worth seeing


def _dump_keys_options() -> list[Flag]:
    return [
        *_directory_options(),
        Flag("prefix", STRING, "", "print only keys with this prefix"),
        Flag("rev", INT, "0", "print the keys at this revision"),
        Flag("limit", INT, "0", "print at most this many keys"),
        Flag("keys-only", BOOL, "false", "omit the values"),
        Flag("history", BOOL, "false", "print all changes that are not compacted"),
    ]


def _dump_keys(words: Words, params: Params) -> None:
    as_json = _only(params, "simple") if params["history"] else _only(params, "simple", "json")
    prefix = os.fsencode(params["prefix"])
    chosen = Selection(prefix, params["rev"], params["limit"], params["keys_only"], as_json)
    with stopped_member(_data_dir(_path(words), params)) as member:
        member.apply_up_to(chosen.revision)
        (dump_history if params["history"] else dump_keys)(member.store, chosen)


def _hash_options() -> list[Flag]:
    return [*_directory_options(), Flag("rev", INT, "0", "hash up to this revision  [the current one]")]


def _hashkv(words: Words, params: Params) -> None:
    """Print the hash of the keys in a member's directory or in a backup."""
    path = _path(words)
    data = _data_dir(path, params)
    if own := DataDir.around(path):
        data = replace(data, root=own.root, moved=own.moved)
    if not is_piped(words[0]) and (is_dir(path) or (own and is_dir(data.wal))):
        with stopped_member(data) as member:
            member.apply_up_to(params["rev"])
            result = member.store.hash_kv(params["rev"])
    else:
        with backup_file(words[0]) as source:
            result = hash_file(_existing(source), params["rev"])
    numbers = (result.hash, result.hash_revision, result.compact_revision)
    values = dict(zip(("hash", "hashRevision", "compactRevision"), numbers, strict=True))
    if params["write_out"] == "json":  # scripts also use the names of ``endpoint hashkv``
        values |= {"hash_revision": result.hash_revision, "compact_revision": result.compact_revision}
    labels = ("Hash", "Hash revision", "Compact revision")
    _show(params, values, labels, labels, [str(number) for number in numbers])


def _existing(path: Path) -> Path:
    if not exists(path):
        raise CtlError(EXIT_ERROR, f"stat {path}: no such file or directory")
    return path


def _defrag_options() -> list[Flag]:
    return [_STOPPED_DIR, *_directory_options()]


def _defrag(words: Words, params: Params) -> None:
    _required(params, "data-dir")
    path = params["data_dir"]
    try:
        with ProgressLine(f"Defragmenting {path}"):
            before, after = defragment(_data_dir(Path(path), params))
    except (DataDirError, BackendError, WalError, OSError) as error:
        raise CtlError(EXIT_ERROR, f"Failed to defragment etcd data[{path}] ({error})") from None
    print(f"defragmented {path}: {human_bytes(before)} before, {human_bytes(after)} now")


def _migrate_options() -> list[Flag]:
    return [
        _STOPPED_DIR,
        Flag("target-version", STRING, "", "release of etcd, such as 3.6 (required)"),
        Flag("force", BOOL, "false", "no effect"),
    ]


def _migrate(words: Words, params: Params) -> None:
    """Say that the files of Kvorum are the same for every release."""
    _required(params, "data-dir", "target-version")
    print(check_migration(_data_dir(Path(params["data_dir"]), params), params["target_version"]))


def _convert_options() -> list[Flag]:
    return [
        _STOPPED_DIR,
        *_directory_options(),
        Flag("to-etcd", BOOL, "false", "convert a member of Kvorum to one of etcd"),
        Flag("without-v2", BOOL, "false", "with --to-etcd, accept that etcd 3.7 discards the v2 keys"),
        Flag("out", STRING, "", "the directory to create; without it, --to-etcd converts in place"),
        Flag("out-wal-dir", STRING, "", "a separate directory for the new WAL"),
    ]


def _convert(words: Words, params: Params) -> None:
    in_place = params["to_etcd"] and not params["out"] and not params["out_wal_dir"]
    _required(params, "data-dir", *(() if in_place else ("out",)))
    source, out = Path(params["data_dir"]), Path(params["out"])
    if params["to_etcd"]:
        _convert_to_etcd(_data_dir(source, params), None if in_place else out, params)
        return
    done = convert_directory(source, params["wal_dir"], out, params["out_wal_dir"])
    for bucket in done.left_out:
        print(f"skipped the unknown bucket {bucket}", file=sys.stderr)
    print(
        f"converted member {done.member_id:x} of cluster {done.cluster_id:x}: {done.records} records,"
        f" revision {done.revision}, log up to index {done.last_index}"
    )


def _convert_to_etcd(data: DataDir, out: Path | None, params: Params) -> None:
    with ProgressLine(f"Converting {data.root}"):
        done = convert_to_etcd(data, out, params["out_wal_dir"], discards_v2=params["without_v2"])
    print(
        f"converted member {done.member_id:x} of cluster {done.cluster_id:x}: log up to index"
        f" {done.last_index}, cluster version {done.cluster_version or 'not decided'}"
    )


# --- backups ------------------------------------------------------------------------------------------------


def _bump(params: Params) -> int | None:
    return None if params["bump_revision"] == "" else int(params["bump_revision"])


def _backup_options() -> list[Flag]:
    return [
        Flag("data-dir", STRING, "", "the directory of a running or stopped member (required)"),
        *_directory_options(),
        Flag("backup-dir", STRING, "", "the directory to create (required)"),
        Flag("backup-wal-dir", STRING, "", "a separate directory for the new WAL"),
        Flag("peer-urls", STRING, "", "the new member's peer URLs, needed if the old one was removed"),
        Flag("with-v3", BOOL, "true", "include the data of the v3 API"),
        _BUMP,
    ]


def _backup(words: Words, params: Params) -> None:
    _required(params, "backup-dir", "data-dir")
    data, out = DataDir(Path(params["data_dir"]), params["wal_dir"]), Path(params["backup_dir"])
    try:
        urls = [str(url) for url in parse_urls(filter(None, params["peer_urls"].split(",")))]
    except ValueError as error:
        raise CtlError(EXIT_BAD_ARGUMENTS, f"--peer-urls: {error}") from None
    with ProgressLine(f"Backing up {data.root}"):
        index = back_up_directory(
            data, out, params["backup_wal_dir"], with_v3=params["with_v3"], bump=_bump(params), peer_urls=urls
        )
    print(f"backed up {data.root} to {out}: log up to index {index}")


def _snapshot_status(words: Words, params: Params) -> None:
    _path(words, "snapshot status requires exactly one argument", EXIT_BAD_ARGUMENTS)
    with backup_file(words[0]) as source:
        shown = read_backup(_existing(source))
    _show(
        params,
        shown._asdict(),
        ("Hash", "Revision", "Keys", "Size", "Version"),
        ("hash", "revision", "total keys", "total size", "version"),
        (
            f"{shown.hash:x}",
            str(shown.revision),
            str(shown.totalKey),
            human_bytes(shown.totalSize),
            shown.version,
        ),
    )


def _restore_options() -> list[Flag]:
    return [
        Flag("data-dir", STRING, "", "the directory to create  [NAME.etcd]"),
        Flag("wal-dir", STRING, "", "a separate directory for the new WAL"),
        Flag("name", STRING, "default", "this member's name"),
        Flag("initial-cluster", STRING, "default=http://localhost:2380", "all members of the new cluster"),
        Flag("initial-cluster-token", STRING, "etcd-cluster", "a name for the new cluster"),
        Flag("initial-advertise-peer-urls", STRING, "http://localhost:2380", "this member's peer URLs"),
        Flag("skip-hash-check", BOOL, "false", "accept a file without a checksum, such as a member's db"),
        _BUMP,
        Flag("mark-compacted", BOOL, "true", "mark the revisions before a bump as compacted, as it requires"),
        Flag("initial-memory-map-size", UINT, "0", "no effect"),
    ]


def _restore(words: Words, params: Params) -> None:
    _path(words, "snapshot restore requires exactly one argument", EXIT_BAD_ARGUMENTS)
    target = _restored_dir(params)
    _restoration(Path(words[0]), target, params).check()  # before a pipe is read
    with backup_file(words[0], target, needs_checksum=not params["skip_hash_check"]) as source:
        member = _restoration(source, target, params).run()
    print(f"restored {backup_name(words[0])} to {target} for member {member.id:x}")


def _restored_dir(params: Params) -> Path:
    """Check the flags of a restoration, and return its directory."""
    if _bump(params) != 0 and not params["mark_compacted"]:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--mark-compacted=false requires --bump-revision=0")
    return Path(params["data_dir"] or f"{params['name']}.etcd")


def _restoration(source: Path | MakeDatabase, target: Path, params: Params) -> Restore:
    return Restore(
        source,
        target,
        params["wal_dir"],
        params["name"],
        params["initial_cluster"],
        params["initial_cluster_token"],
        params["initial_advertise_peer_urls"],
        skip_hash_check=params["skip_hash_check"],
        bump_revision=_bump(params),
    )


# --- the archive --------------------------------------------------------------------------------------------


def _url(words: Words) -> str:
    if len(words) != 1:
        raise CtlError(EXIT_BAD_ARGUMENTS, "give the URL of the archive, as --archive-url has it")
    return words[0]


def _archive_list(words: Words, params: Params) -> None:
    archive.print_list(_url(words), as_json=_only(params, "simple", "json"))


def _archive_verify_options() -> list[Flag]:
    drill = "also restore into TMPDIR, and compare the result with a hash that the cluster recorded"
    return [Flag("restore", BOOL, "false", drill), _IDENTITY]


def _archive_verify(words: Words, params: Params) -> int:
    as_json, keys = _only(params, "simple", "json"), params["archive_identity"]
    return 0 if archive.print_check(_url(words), keys, as_json=as_json, restores=params["restore"]) else 1


def _archive_prune(words: Words, params: Params) -> int:
    return prune.run_prune(_url(words), params, as_json=_only(params, "simple", "json"))


def _moment_options() -> list[Flag]:
    return [
        Flag("to-revision", UINT, "", "restore the last state with this revision  [the last change]"),
        Flag("to-time", STRING, _LATEST, "stop at this time, such as '2026-12-29 10:15' or '10 minutes ago'"),
        _IDENTITY,
    ]


def _moment(url: str, params: Params, cluster_id: int = 0) -> archive.PastMoment:
    """Return the moment in the flags. An empty variable in a script must not mean the last change."""
    time = params["to_time"]
    if params["to_revision"] == 0:
        raise CtlError(EXIT_BAD_ARGUMENTS, "--to-revision must be at least 1")
    if params["to_revision"] and time != _LATEST:
        raise CtlError(EXIT_ERROR, "give either --to-revision or --to-time")
    try:
        time_ms = 0 if time == _LATEST else parse_time(time, time_ns() // 1_000_000)
    except ValueError as error:
        raise CtlError(EXIT_ERROR, str(error)) from None
    return archive.find_moment(
        url, Target(params["to_revision"] or 0, time_ms), params["archive_identity"], cluster_id
    )


def _archive_restore_options() -> list[Flag]:
    file = Flag("snapshot-file", STRING, "", "write a file as snapshot save does, in place of a directory")
    return [*_moment_options(), file, *_restore_options()]


def _archive_restore(words: Words, params: Params) -> None:
    file = params["snapshot_file"]
    if file and (params["data_dir"] or params["bump_revision"]):
        raise CtlError(EXIT_BAD_ARGUMENTS, "give --data-dir and --bump-revision when you restore the file")
    if not words:
        problem = "give the URL of the archive, or restore this host's member with kvorumutl host restore"
        raise CtlError(EXIT_BAD_ARGUMENTS, problem)
    moment = _moment(words[0], params)
    if file:
        moment.write_backup(Path(file))
        print(f"wrote {moment.description} to {file}")
    else:
        target = _restored_dir(params)
        restoration = _restoration(moment.make_database, target, params)
        member = replace(restoration, used_revisions=_used_revisions(words[0], _bump(params))).run()
        print(f"restored {moment.description} to {target} for member {member.id:x}")
        if not params["to_revision"] and "," in params["initial_cluster"]:
            print(moment.for_other_hosts, file=sys.stderr)


def _host_restore_options() -> list[Flag]:
    return [
        *_moment_options(),
        Flag("initial-cluster", STRING, "", "all members of the new cluster  [those in the backup]"),
        Flag("initial-cluster-token", STRING, "", "a name for the new cluster  [derived from the backup]"),
        _BUMP,
    ]


def _host_restore(words: Words, params: Params) -> None:
    """Restore the service's member from its archive, from another one, or from a snapshot file."""
    host = recovery.this_host()
    source = words[0] if words else host.config.archive_url
    if not source:
        raise CtlError(EXIT_BAD_ARGUMENTS, "give a snapshot file, or the URL of an archive")
    if not (":" in source or is_piped(source)):
        _existing(Path(source))
    wanted = recovery.restoration(host.config, params, _bump(params))
    with recovery.stopped(host):
        if not (is_piped(source) or is_file(source)):
            moment = _moment(source, params, host.records.history().cluster_id)
            used = _used_revisions(source, _bump(params))
            done = recovery.restore(host, replace(wanted, source=moment.make_database, used_revisions=used))
            description, same = moment.description, moment.same_state
        elif params["to_revision"] or params["to_time"] != _LATEST:
            raise CtlError(EXIT_BAD_ARGUMENTS, "a snapshot file has only one moment; a time needs an archive")
        else:
            with backup_file(source, host.root, needs_checksum=True) as file:
                # As in etcd, the contents of a file do not change the IDs, so old members would be accepted.
                token = params["initial_cluster_token"] or f"restored-{read_backup(file).hash:x}"
                done = recovery.restore(host, replace(wanted, source=file, initial_cluster_token=token))
            description, same = backup_name(source), [source]
    print(f"restored {description} {done}" if done else _JOINS_LATER)
    for name in ("initial_cluster", "initial_cluster_token", "bump_revision"):
        same += [f"--{name.replace('_', '-')}={params[name]}"] * (params[name] != "")
    same += (f"--archive-identity={file}" for file in params["archive_identity"])
    print(f"Every other host must get the same state:\n  kvorumutl host restore {shlex.join(same)}")
    print("Then run on each host:\n  systemctl start --no-block kvorum")


def _used_revisions(url: str, bump: int | None) -> list[tuple[int | None, int]]:
    """Return the last revision of each cluster in an archive, unless the user wants no bump."""
    timelines = [] if bump == 0 else archive.open_timelines(url)
    return [(cluster_of(each.files.name), each.end.revision) for each in timelines if each.end]


def _version(words: Words, params: Params) -> None:
    minor = ETCD_VERSION.rpartition(".")[0]
    print(f"etcdutl version: {ETCD_VERSION}\nAPI version: {minor}\nkvorumutl version: {__version__}")


def _completion(words: Words, params: Params) -> None:
    print(script(words, program_name(NAMES)))


NAMES: Final = ("kvorumutl", "etcdutl")
_C: Final = Command
TOOL: Final = Tool(
    names=NAMES,
    help="Work on the files of a stopped member, and on backups.",
    groups={
        "archive": Group("Inspect, restore and prune the archive of --archive-url."),
        "cert": Group("Create, list and renew TLS certificates."),
        "cluster": Group("Write the certificates and settings of a secure cluster."),
        "dump": Group("Print the content of the files."),
        "host": Group("Set up or recover the member of this host's kvorum.service."),
        "snapshot": Group("Inspect and restore backups."),
    },
    commands=(
        _C("status", "[DIRECTORY]", "Print a member's revision, keys, size, hash and log.", _status,
           _directory_options),
        _C("verify", "[DIRECTORY]", "Check all files, and say what to do about damage.", _verify,
           _directory_options),
        _C("repair", "DIRECTORY", "Repair the data of a member without peers, into a new directory.",
           _repair, lambda: repair_options()),
        _C("dump wal", "[DIRECTORY]", "Print the write-ahead log of a Kvorum or etcd member.", _dump_wal,
           _dump_wal_options),
        _C("dump keys", "[DIRECTORY]", "Print the keys and values.", _dump_keys, _dump_keys_options),
        _C("hashkv", "[DIRECTORY|BACKUP|-]", "Print the hash of the keys, as endpoint hashkv does.", _hashkv,
           _hash_options),
        _C("defrag", "", "Free the disk space of deleted data.", _defrag, _defrag_options),
        _C("migrate", "", "Needed only for etcd's files; see convert.", _migrate, _migrate_options),
        _C("convert", "", "Convert a stopped etcd member's directory for Kvorum, or the reverse.", _convert,
           _convert_options),
        _C("backup", "", "Copy a member with its v2 keys into the directory of a new cluster.", _backup,
           _backup_options),
        _C("snapshot status", "BACKUP|-", "Print a backup's hash, revision, keys and size.",
           _snapshot_status),
        _C("snapshot restore", "BACKUP|-", "Restore a backup into the data directory of a new cluster.",
           _restore, _restore_options),
        _C("archive list", "[URL]", "Print the revisions and times that can be restored.", _archive_list),
        _C("archive verify", "[URL]", "Read all files, and name those that are damaged.", _archive_verify,
           _archive_verify_options),
        _C("archive prune", "URL", "Show or delete expired files, or old timelines.", _archive_prune,
           lambda: prune.prune_options()),
        _C("archive restore", "[URL]", "Restore a data directory or a backup to a point in time.",
           _archive_restore, _archive_restore_options),
        *CERT_COMMANDS,
        *HOST_COMMANDS,
        _C("host restore", "[URL|BACKUP|-]", "Restore the stopped member from its archive, or from a backup.",
           _host_restore, _host_restore_options),
        _C("version", "", "Print the version.", _version),
        _C("completion", "bash|zsh|fish|powershell", "Print a shell completion script.", _completion),
    ),
    options=_common_options,
    call=_call,
    examples=EXAMPLES,
    brief_commands=("snapshot",),
)  # fmt: skip
main: Final = TOOL.main

if __name__ == "__main__":
    sys.exit(main())
