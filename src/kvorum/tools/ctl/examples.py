"""The examples and explanations that ``--help`` and the reference show for the commands of ``kvorumctl``."""

from typing import Final

DETAILS: Final = {
    "app add": """\
Run it as root of the cluster, in the directory with the CA's key. It writes the
folder NAME for `--client-dir`, with your endpoints and a certificate for one year,
and creates a user and a role NAME that may read and write the keys with PREFIX.
With `--json-gateway`, the certificate has no common name, and `client.env` has a
random password. If the command is interrupted, repeat it.""",
    "lock": """\
The command gets the lock's key in `ETCD_LOCK_KEY`, and a fencing token in
`ETCD_LOCK_REV`.

If the lock is lost, or only a fifth of `--ttl` is left because no member renews
it, the command gets SIGTERM, and SIGKILL a fifth of `--ttl` later. On Linux, so
do its descendants. The exit status is then 1. Choose a `--ttl` that outlasts
the outages which the command should survive. If kvorumctl itself is killed, Linux
kills the command, but not its descendants. Only the fencing token protects other
owners from those, and from the command of a paused kvorumctl.""",
    "import": """\
The input is an export, the output of `get -w json`, or keys written by hand:
`{"text": {"/app/colour": "green", "/app/port": "8080"}}`. Nothing is written
unless all of it is valid.""",
    "txn": """\
The input has three blocks, and each of them ends with an empty line:

1. Conditions, one on each line.
2. The requests to run if all conditions are true.
3. The requests to run otherwise.

Input that ends before the last empty line is refused, because it may have been
cut off. Some editors remove that line.

A condition has the form `TARGET("KEY") OPERATOR "VALUE"`. The target is
`value`, `version`, `create` or `mod` (the revision that created or last
changed the key), or `lease`. The operator is `=`, `!=`, `<` or `>`. For
example, `create("colour") = "0"` is true if that key does not exist.

A request is a `get`, `put` or `del` command, with its usual flags. Put double
quotes around a key or value that has spaces or begins with a quote, and write
`\\"` for a double quote within it: `put /app/db "{\\"port\\": 8080}"`.""",
}

_TXN: Final = """\
kvorumctl txn <<'END'
value("/app/colour") = "green"

put /app/colour blue

get /app/colour

END"""

EXAMPLES: Final = {
    "put": ("kvorumctl put /app/colour green", "kvorumctl put /app/settings < settings.json"),
    "get": ("kvorumctl get /app/colour", "kvorumctl get /app/ --prefix --keys-only"),
    "del": ("kvorumctl del /app/colour", "kvorumctl del /app/ --prefix"),
    "txn": (_TXN,),
    "compaction": ("kvorumctl compaction 2",),
    "watch": ("kvorumctl watch /app/ --prefix", "kvorumctl watch /app/settings -- ./reload.sh"),
    "lock": ("kvorumctl lock nightly-report ./report.sh",),
    "elect": ("kvorumctl elect scheduler host-1", "kvorumctl elect scheduler --listen"),
    "make-mirror": ("kvorumctl make-mirror --prefix /app/ standby.example.com:2379",),
    "ls": ("kvorumctl ls /app/",),
    "du": ("kvorumctl du /app/ --limit 5",),
    "export": ("kvorumctl export /app/ --text", "kvorumctl export /app/ --output keys.jsonl"),
    "import": ("kvorumctl import < keys.jsonl",),
    "history": ("kvorumctl history /app/colour",),
    "diff": ("kvorumctl diff /app/ --rev 2",),
    "revert": ("kvorumctl revert /app/ --to-revision 2 --dry-run",),
    "audit": ("kvorumctl audit /app/ --prefix --deletions",),
    "slow": ("kvorumctl slow --limit 5",),
    "doctor": ("kvorumctl doctor --endpoints m1.example.com:2379",),
    "scrub": ("kvorumctl scrub --cluster",),
    "top": ("kvorumctl top --once",),
    "move-leader": ("kvorumctl move-leader 8e9e05c52164694d",),
    "defrag": ("kvorumctl defrag --cluster",),
    "endpoint health": ("kvorumctl endpoint health --cluster",),
    "endpoint status": ("kvorumctl endpoint status --cluster -w table",),
    "endpoint hashkv": ("kvorumctl endpoint hashkv --cluster",),
    "member add": ("kvorumctl member add m4 --learner --peer-urls http://m4.example.com:2380",),
    "member remove": ("kvorumctl member remove 8e9e05c52164694d",),
    "member update": ("kvorumctl member update 8e9e05c52164694d --peer-urls http://example.com:2380",),
    "member promote": ("kvorumctl member promote 8e9e05c52164694d --wait",),
    "member list": ("kvorumctl member list -w table",),
    "lease grant": ("kvorumctl lease grant 60",),
    "lease revoke": ("kvorumctl lease revoke 694d77aa9e38260f",),
    "lease timetolive": ("kvorumctl lease timetolive 694d77aa9e38260f --keys",),
    "lease keep-alive": ("kvorumctl lease keep-alive 694d77aa9e38260f",),
    "snapshot save": ("kvorumctl snapshot save backup.db",),
    "snapshot status": ("kvorumctl snapshot status backup.db -w table",),
    "snapshot restore": ("kvorumctl snapshot restore backup.db --data-dir new",),
    "downgrade validate": ("kvorumctl downgrade validate 3.6",),
    "downgrade enable": ("kvorumctl downgrade enable 3.6",),
    "user add": ("kvorumctl user add alice",),
    "user delete": ("kvorumctl user delete alice",),
    "user get": ("kvorumctl user get alice --detail",),
    "user passwd": ("kvorumctl user passwd alice",),
    "user grant-role": ("kvorumctl user grant-role alice editor",),
    "user revoke-role": ("kvorumctl user revoke-role alice editor",),
    "role add": ("kvorumctl role add editor",),
    "role delete": ("kvorumctl role delete editor",),
    "role get": ("kvorumctl role get editor",),
    "role grant-permission": ("kvorumctl role grant-permission editor readwrite /app/ --prefix",),
    "role revoke-permission": ("kvorumctl role revoke-permission editor /app/ --prefix",),
    "app add": ("kvorumctl app add shop /shop/", "kvorumctl app add patroni /service/ --json-gateway"),
    "auth enable": ("kvorumctl auth enable --create-root",),
    "completion": ("kvorumctl completion bash > kvorumctl.bash",),
}
