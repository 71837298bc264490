"""The examples that ``--help`` and the reference show for the commands of ``kvorumutl``."""

from typing import Final

EXAMPLES: Final = {
    "status": ("kvorumutl status default.etcd",),
    "verify": ("kvorumutl verify default.etcd",),
    "repair": ("kvorumutl repair default.etcd --out repaired.etcd",),
    "dump wal": ("kvorumutl dump wal default.etcd --start-index 100",),
    "dump keys": ("kvorumutl dump keys default.etcd --prefix /app/",),
    "hashkv": ("kvorumutl hashkv default.etcd",),
    "defrag": ("kvorumutl defrag --data-dir default.etcd",),
    "convert": ("kvorumutl convert --data-dir default.etcd --out converted.etcd",),
    "backup": ("kvorumutl backup --data-dir default.etcd --backup-dir copy.etcd",),
    "snapshot status": ("kvorumutl snapshot status backup.db -w table",),
    "snapshot restore": (
        "kvorumutl snapshot restore backup.db --data-dir new --bump-revision 1000000000 --mark-compacted",
    ),
    "archive list": ("kvorumutl archive list s3://backups/kvorum",),
    "archive verify": ("kvorumutl archive verify s3://backups/kvorum --restore",),
    "archive prune": ("kvorumutl archive prune s3://backups/kvorum --retention 168h",),
    "archive restore": (
        "kvorumutl archive restore /mnt/backup --to-revision 12 --bump-revision 1000000000 --mark-compacted",
    ),
    "completion": ("kvorumutl completion bash > kvorumutl.bash",),
}
