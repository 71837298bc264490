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
    "snapshot restore": ("kvorumutl snapshot restore backup.db --data-dir new",),
    "archive list": ("kvorumutl archive list s3://backups/kvorum",),
    "archive verify": ("kvorumutl archive verify s3://backups/kvorum --restore",),
    "archive prune": ("kvorumutl archive prune s3://backups/kvorum --retention 168h",),
    "archive restore": ("kvorumutl archive restore /mnt/backup --to-revision 12",),
    "cluster create": ("kvorumutl cluster create host1 host2 host3 --archive-url file:///mnt/backup/kvorum",),
    "cluster add": ("kvorumutl cluster add host4,10.0.0.4",),
    "cert create": ("kvorumutl cert create host1,10.0.0.1 host2,10.0.0.2 host3,10.0.0.3 --certs-dir ca",),
    "cert create-client": (
        "kvorumutl cert create-client root app --certs-dir ca",
        "kvorumutl cert create-client web --no-common-name --certs-dir ca",
    ),
    "cert create-proxy": ("kvorumutl cert create-proxy host4,10.0.0.4 --certs-dir ca",),
    "cert list": ("kvorumutl cert list --certs-dir ca", "kvorumutl cert list /etc/kvorum/tls -w json"),
    "cert renew": (
        "kvorumutl cert renew --certs-dir ca",
        "kvorumutl cert renew /etc/kvorum/tls/server.crt --certs-dir ca --days 90",
        "kvorumutl cert renew --certs-dir ca --ca",
    ),
    "host install": ("kvorumutl host install ~/host1",),
    "host restore": (
        "kvorumutl host restore --to-time '2027-01-09 10:15'",
        "kvorumutl host restore backup.db",
    ),
    "cert rotate-ca": ("kvorumutl cert rotate-ca trust --certs-dir ca",),
    "completion": ("kvorumutl completion bash > kvorumutl.bash",),
}
