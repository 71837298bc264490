"""``convert``: create a Kvorum member's directory from an etcd member's.

A member does the same when it starts on an etcd directory (``migrate/import_etcd_member.py``). This command
is for another disk or machine.
"""

from pathlib import Path

from kvorum import layout
from kvorum.migrate.import_etcd_member import (
    Converted,
    MemberFolders,
    TakeoverError,
    convert,
    etcd_folders,
    is_etcd_member,
)
from kvorum.wal.disk import OsDisk


def convert_directory(data_dir: Path, wal_dir: str, out: Path, out_wal_dir: str) -> Converted:
    """Convert a directory. If that fails, ``out`` is removed. After a kill, the call can be repeated.

    Raises:
        TakeoverError: The source has no stopped etcd member, or the target exists.
        BackendError, WalError, OSError: A file is damaged, or the disk failed.
    """
    original = etcd_folders(str(data_dir), wal_dir)
    if layout.converted_folder(data_dir).is_dir():
        raise TakeoverError(f"Kvorum has taken over {data_dir}, and has newer data: copy the whole directory")
    if not is_etcd_member(original):
        raise TakeoverError(f"{data_dir} is not a data directory of etcd")
    target = MemberFolders(
        layout.etcd_member_folder(out), Path(out_wal_dir or layout.etcd_member_folder(out) / "wal")
    )
    if out.exists() and (not out.is_dir() or {*out.iterdir()} - {layout.unfinished(target.member)}):
        raise TakeoverError(f"{out} exists and is not empty")
    if target.wal.exists():
        raise TakeoverError(f"{target.wal} exists")
    fresh = not out.exists()
    OsDisk().make_dirs(str(out))
    try:
        return convert(original, target)
    except BaseException:
        if fresh:
            out.rmdir()
        raise
