"""The table of states. Each is a function that stages it on a ``Site``."""

from functools import partial

from tests.support.process import etcd34, etcd37, kvorum
from tests.system.verdicts import accidents, from_soak, healthy, histories, partitions
from tests.system.verdicts.site import Site

HEALTHY = {
    "one-member": partial(Site.form, programs=[kvorum]),
    "three-members": Site.form,
    "tls-and-auth": partial(healthy.secured, user="root"),
    "restricted-user": partial(healthy.secured, user="app"),
    "etcd-3.7": partial(Site.form, programs=[etcd37] * 3),
    "etcd-3.4": partial(Site.form, programs=[etcd34] * 3),
    "mixed": partial(Site.form, programs=[kvorum, etcd37, kvorum]),
    "learner": healthy.with_learner,
    "grpc-proxy": partial(healthy.behind_proxy, kind="grpc-proxy"),
    "gateway": partial(healthy.behind_proxy, kind="gateway"),
    "round-robin-balancer": healthy.behind_balancer,
    "one-endpoint": healthy.one_endpoint,
    "load-with-compaction": healthy.under_load,
    "rolling-restart": healthy.after_rolling_restart,
    "rolling-restart-of-etcd": partial(healthy.after_rolling_restart, program=etcd37),
    "auto-repair-after-wipe": partial(from_soak.repaired, event="wipe"),
    "auto-repair-after-old-copy": partial(from_soak.repaired, event="old copy"),
}
BROKEN = {
    "killed": accidents.killed,
    "paused": accidents.paused,
    "wiped": accidents.wiped,
    "damaged": accidents.damaged,
    "lost-quorum": partial(accidents.killed, count=2),
    "nospace-from-history": partial(accidents.out_of_space, is_live=False),
    "nospace-from-history-on-etcd": partial(accidents.out_of_space, is_live=False, program=etcd37),
    "nospace-from-live-data": partial(accidents.out_of_space, is_live=True),
    "three-clusters-of-one": histories.three_clusters_of_one,
    "three-clusters-behind-balancer": partial(healthy.behind_balancer, stage=histories.three_clusters_of_one),
    "two-clusters-of-three": histories.two_clusters_of_three,
    "copy-runs-twice": histories.copy_runs_twice,
    "forced-beside-majority": histories.forced_beside_majority,
    "restored-on-one-host": accidents.restored_on_one_host,
    "different-snapshots": histories.different_snapshots,
    "old-copy-over-real-data": partial(histories.replaced_directory, serves_real_data=True),
    "real-data-over-empty-cluster": partial(histories.replaced_directory, serves_real_data=False),
    "watch-leak": accidents.watch_leak,
    "connection-leak": accidents.connection_leak,
    "timeouts": partial(accidents.timeouts, sync_seconds=0.7, deadline_seconds=0.5),
    "short-timeouts": partial(accidents.timeouts, sync_seconds=0.05, deadline_seconds=0.03),
    "dead-endpoint": accidents.dead_endpoint,
    "endpoint-of-another-cluster": accidents.endpoint_of_another_cluster,
    "wrong-advertised-url": accidents.wrong_advertised_url,
    "learner-never-started": partial(accidents.never_started, learner=True),
    "voter-never-started": partial(accidents.never_started, learner=False),
    "downgrade-left-enabled": accidents.downgrade_left_enabled,
    "leader-cut-off": partitions.cut_off,
    "all-cut-off": partial(partitions.cut_off, count=3),
    "auto-repair-leader-cut-off": partial(partitions.cut_off, form=from_soak.with_passwords),
    "auto-repair-without-quorum": from_soak.repair_without_quorum,
    "passwords-wiped": partial(from_soak.not_repaired, event="wipe"),
    "passwords-truncated-database": partial(from_soak.not_repaired, event="truncate the database"),
}
STATES = HEALTHY | BROKEN
