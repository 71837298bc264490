"""``kvorumutl host`` through a cluster's life, on the hosts of the guides."""

import pytest

from tests.system.docs.guides.reader import follow

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.guide]

FOLDERS = """# Test
<!-- given hosts -->
<!-- run host1: mkdir cluster && cd cluster && export ETCDCTL_CLIENT_DIR=$PWD/admin -->
<!-- run host1: voters() { test $(kvorumctl member list | grep -c 'started.*false') = $1; } -->
<!-- run host1: kvorumutl cluster create host1 host2 host3 --archive-url /mnt/backup/kvorum -->
<!-- run host1: sed -i '$a ETCD_ARCHIVE_MAX_LAG=1s' */kvorum.env -->
"""
COPY = "<!-- run host1: for host in host1 host2 host3; do scp -rp $host $host:; done -->\n"
INSTALL = "<!-- run all: kvorumutl host install ~/$HOSTNAME -->\n<!-- until host1: voters 3 -->\n"
WRITE = """<!-- until host1: kvorumctl put colour {0} -->
<!-- let {0}_REVISION host1: kvorumctl get colour -w json | jq .kvs[0].mod_revision -->
<!-- until host1: kvorumutl archive list | grep 'to  revision {0}_REVISION ' -->
"""
EVERY = "host1,host2,host3,host4"


def test_mistakes_are_refused_before_anything_is_written(tmp_path):
    steps = """
```console
[host1]# kvorumutl cluster add host5
Error: host5 does not resolve ...
[host1]# kvorumutl host install host2
Error: host2 is the folder of host2, which is neither the name nor an address of this host, host1...
[host1]# kvorumutl host install .
Error: . has no kvorum.env...
[host1]# edited() { rm -rf x; cp -r host1 x; sed -i "$1" x/kvorum.env; kvorumutl host install x; }
[host1]# edited s/host3/host5/g
Error: host5 does not resolve ...
[host1]# edited s,/mnt/backup,/mnt/missing,
Error: the member could not write its backups: ...
[host1]# edited s,/mnt/backup,/tmp,
Error: ... is hidden by the service's sandbox...
[host1]# D=/etc/systemd/system/kvorum.service.d; mkdir $D; printf '[Service]\\nEnvironmentFile=\\n' >$D/a.conf
[host1]# systemctl daemon-reload; kvorumutl host install host1; rm -r $D; systemctl daemon-reload
Error: kvorum.service does not read /etc/kvorum/kvorum.env...
[host1]# echo ETCD_QUOTA_BACKEND_BYTES=1 >/etc/kvorum/kvorum.env; kvorumutl host install host1
Error: /etc/kvorum/kvorum.env differs from host1/kvorum.env, and is never replaced...
[host1]# rm /etc/kvorum/kvorum.env; find /etc/kvorum /var/lib -type f
[host1]# kvorumutl host force-new-cluster
Error: /var/lib/kvorum/data has no data...
```
"""
    again = """
```console
[host1]# kvorumutl host install host1
Error: this host has a member already...
[host1]# kvorumutl host restore
Error: the member is running; first run: systemctl stop kvorum
[host1]# kvorumutl host rejoin
Error: this member serves its cluster...
[host1]# systemctl stop kvorum; kvorumutl host restore --to-time 2020-01-01T00:00:00Z
Error: ...
[host1]# kvorumutl host restore
...Error: host... still serves, so a restore here would begin a second cluster...
[host1]# ls /var/lib/kvorum/data
member
[host1]# kvorumutl verify
using /var/lib/kvorum/data, as kvorum.service does
all is well...
[host1]# kvorumutl host force-new-cluster
Error: host... leads a cluster...
[host2]# systemctl stop kvorum
[host1]# kvorumutl host rejoin
Error: no quorum ...
[host1]# echo ETCD_MAX_TXN_OPS=typo >>/etc/kvorum/kvorum.env; kvorumutl host force-new-cluster
Error: the settings of kvorum.service are invalid...
[host1]# sed -i '$d' /etc/kvorum/kvorum.env; echo ETCD_AUDIT_LOG=/missing/log >>/etc/kvorum/kvorum.env
[host3]# systemctl stop kvorum
[host1]# kvorumutl host force-new-cluster; ls /var/lib/kvorum/data/next-start
...Error: systemctl start kvorum failed...No such file or directory
```
"""
    follow("mistakes", FOLDERS + COPY + steps + INSTALL + WRITE.format("green") + again, tmp_path)


def test_the_settings_stay_right_after_a_host_is_added_and_all_disks_are_lost(tmp_path):
    steps = f"""{WRITE.format("green")}
<!-- run host1: kvorumctl put later "so that the revision of green ends with three members" -->
<!-- run host1: kvorumutl cluster add host4 && scp -rp host4 host4: -->
<!-- run host4: kvorumutl host install ~/host4 -->
<!-- until host1: voters 4 -->
<!-- run host1: systemctl stop kvorum && rm -r /var/lib/kvorum/data && systemctl start kvorum -->
<!-- until host1: voters 4 -->
<!-- run all: systemctl stop kvorum -->
<!-- run host4: systemctl stop kvorum && kvorumutl host force-new-cluster -->
<!-- run all: kvorumutl host rejoin -->
<!-- until host1: voters 4 -->
<!-- run {EVERY}: rm -r /var/lib/kvorum/data/old-* -->
{WRITE.format("blue")}
<!-- run {EVERY}: systemctl stop kvorum -->
<!-- run {EVERY}: rm -r /var/lib/kvorum/data && systemctl start --no-block kvorum -->
<!-- until {EVERY}: journalctl -u kvorum -n 3 -g 'no member that responds has data' -->
```console
[host1]# systemctl stop kvorum; kvorumutl host install host1
...the archive has the data of a cluster...
```
<!-- run {EVERY}: systemctl stop kvorum -->
<!-- run {EVERY}: kvorumutl host restore --to-revision blue_REVISION | grep 'host1, host2, host3, host4' -->
<!-- run {EVERY}: systemctl start kvorum -->
<!-- until host1: voters 4 && kvorumctl get colour | grep blue -->
<!-- run {EVERY}: systemctl stop kvorum -->
<!-- run {EVERY}: kvorumutl host restore --to-revision green_REVISION -->
<!-- run {EVERY}: systemctl start kvorum -->
<!-- until host1: voters 4 && kvorumctl get colour | grep green -->
<!-- run {EVERY}: kvorumutl status /var/lib/kvorum/data/old-* -->
{WRITE.format("red")}
<!-- let NOW host1: date -u +%FT%T.%3NZ -->
{WRITE.format("black")}
<!-- run {EVERY}: systemctl stop kvorum -->
<!-- run {EVERY}: kvorumutl host restore --to-time NOW && systemctl start kvorum -->
<!-- until host1: voters 4 && kvorumctl get colour | grep red -->
<!-- run host1: kvorumutl archive restore --to-revision blue_REVISION --snapshot-file /mnt/backup/f.db -->
<!-- run {EVERY}: systemctl stop kvorum -->
<!-- let MEMBERS host1: kvorumutl host restore /mnt/backup/f.db 2>&1 | grep -e '^  --initial-cluster=' -->
<!-- run {EVERY}: kvorumutl host restore /mnt/backup/f.db MEMBERS && systemctl start kvorum -->
<!-- until host1: voters 4 && kvorumctl get colour | grep blue -->
<!-- run host1: systemctl stop kvorum -->
<!-- until host1: voters 4 -->
<!-- run host1: kvorumutl host restore /mnt/backup/f.db MEMBERS 2>&1 | grep 'still serves' -->
"""
    follow("life", FOLDERS + COPY + INSTALL + steps, tmp_path)


def test_a_quorum_is_recovered_twice_and_restored_with_a_separate_log(tmp_path):
    separate = "<!-- run host1: sed -i '$a ETCD_WAL_DIR=/var/lib/kvorum/wal' */kvorum.env -->\n"
    recover = """
<!-- run host2,host3: systemctl stop kvorum -->
<!-- run host1: kvorumutl host force-new-cluster 2>&1 | grep 'systemctl stop kvorum' -->
<!-- run host1: systemctl stop kvorum && kvorumutl host force-new-cluster -->
<!-- until host1: voters 1 -->
<!-- run host2,host3: kvorumutl host rejoin -->
<!-- until host1: voters 3 && kvorumctl get colour | grep green -->
"""
    restore = """
<!-- run all: systemctl stop kvorum -->
<!-- run host1,host2: kvorumutl host restore --to-revision blue_REVISION && systemctl start kvorum -->
<!-- run host3: kvorumutl host restore --to-revision blue_REVISION && systemctl start kvorum -->
<!-- until host1: voters 3 && kvorumctl get colour | grep blue -->
<!-- run all: cd /var/lib/kvorum/data && for old in old-*; do
  kvorumutl verify $old --wal-dir ../wal/$old || exit; done -->
"""
    steps = WRITE.format("green") + recover * 2 + WRITE.format("blue") + restore
    follow("quorum", FOLDERS + separate + COPY + INSTALL + steps, tmp_path)
