"""Late disks and missing shares, with the package's unit under real systemd: ``make test-deb``."""

import pytest

from tests.support.waiting import wait_until
from tests.system.platforms.hosts import build
from tests.system.platforms.hosts.container import Container

SETTINGS = "/etc/kvorum/kvorum.env"
CTL = "kvorumctl --dial-timeout=120s --command-timeout=120s"
PLACES = (
    ("/var/lib/kvorum/data", "true"),
    ("/data", f"echo ETCD_DATA_DIR=/data/kvorum >{SETTINGS}"),
    ("/mnt/wal", f"echo ETCD_WAL_DIR=/mnt/wal/wal >{SETTINGS}"),
    ("/mnt/linked", "ln -s /mnt/linked /var/lib/kvorum/data"),
    ("/mnt/yaml", f"echo 'data-dir: /mnt/yaml' >/etc/k.yml; echo ETCD_CONFIG_FILE=/etc/k.yml >{SETTINGS}"),
)


@pytest.fixture(params=[12, 13])
def host(request, tmp_path):
    step = {12: build.bare, 13: build.bare13}[request.param]
    build.make(step)
    with Container(build.CACHE / step.__name__, tmp_path / "root") as host:
        host.wait_booted()
        host.install(build.package())
        yield host


def wait_for_status(host, text):
    def is_waiting():
        shown = host.run("systemctl show -p ActiveState -p StatusText kvorum")
        assert "ActiveState=active" not in shown
        return text in shown

    wait_until(is_waiting, text)


def test_a_member_waits_for_its_disk_wherever_its_settings_put_it(host):
    for point, configure in PLACES:
        host.run(f"""
            rm -rf /disk /var/lib/kvorum; install -d -o kvorum /disk /var/lib/kvorum {point}
            : >{SETTINGS}; {configure}
            echo '/disk {point} none bind,nofail' >/etc/fstab; systemctl daemon-reload; mount {point}
            systemctl start kvorum; {CTL} put place {point}; systemctl stop kvorum
            umount {point}; systemctl start --no-block kvorum
        """)
        wait_for_status(host, f"waiting until {point} is mounted")
        assert host.run(f"ls -A {point}") == ""
        host.run(f"mount {point}; systemctl start kvorum")
        assert host.run(f"{CTL} get place --print-value-only") == point
        assert "waiting" not in host.run("systemctl show -p StatusText kvorum")
        host.run(f"systemctl reset-failed kvorum; systemctl stop kvorum; umount {point}")


def test_a_waiting_member_can_be_stopped_and_its_advice_works(host):
    host.run("echo 'LABEL=gone /var/lib/kvorum/data ext4 noauto' >/etc/fstab; systemctl daemon-reload")
    host.run("systemctl start --no-block kvorum")
    wait_for_status(host, "remove it from /etc/fstab and run systemctl daemon-reload")
    assert host.run("systemctl stop kvorum; systemctl show --value -p Result kvorum") == "success"
    host.run("systemctl start --no-block kvorum")
    wait_for_status(host, "waiting until")
    assert host.run(f": >/etc/fstab; systemctl daemon-reload; systemctl start kvorum; {CTL} put a b") == "OK"


def test_a_member_does_not_start_while_its_settings_are_a_link_to_a_missing_file(host):
    host.run(f"ln -sf /mnt/settings {SETTINGS}; ! systemctl start kvorum")
    host.run("echo ETCD_NAME=late >/mnt/settings; systemctl start kvorum")
    assert ", late, " in host.run(f"{CTL} member list")


def test_a_share_that_hangs_does_not_delay_the_start(host):
    """The share is a FUSE mount whose server never answers."""
    script = f"""
        mknod /dev/fuse c 10 229; exec 7<>/dev/fuse; mkdir /backup
        mount -i -t fuse -o fd=7,rootmode=40000,user_id=0,group_id=0,allow_other hang /backup
        echo ETCD_ARCHIVE_URL=/backup/kvorum >{SETTINGS}
        timeout 120 systemctl start kvorum; {CTL} put a b
    """
    assert host.run(script) == "OK"


def test_a_missing_share_does_not_delay_the_start_and_gets_the_last_changes_at_a_shutdown(host):
    """The share's mount waits for a unit that stands for its server."""
    server = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'until test -e /back; do sleep 0.2; done'\n"
    (host.root / "etc/systemd/system/server.service").write_text(server)
    host.run(rf"""
        install -d -o kvorum /share/kvorum; mkdir /mnt/backup
        echo '/share /mnt/backup none bind,_netdev,x-systemd.requires=server.service' >/etc/fstab
        printf 'ETCD_ARCHIVE_URL=file:///mnt/backup/kvorum\nETCD_ARCHIVE_MAX_LAG=10m\n' >{SETTINGS}
        systemctl stop remote-fs.target; systemctl daemon-reload; systemctl start --no-block remote-fs.target
        timeout 120 systemctl start kvorum; {CTL} put colour red
        touch /back; systemctl start remote-fs.target
        until kvorumutl archive list /share/kvorum | grep 'to  revision 2 '; do sleep 1; done
        {CTL} put colour green
    """)
    # As shutdown.target does, this one stops all units in one transaction.
    units = "kvorum.service kvorum-shutdown.service remote-fs.target mnt-backup.mount"
    (host.root / "etc/systemd/system/end.target").write_text(f"[Unit]\nConflicts={units}\nAfter={units}\n")
    host.run("systemctl start end.target; ! mountpoint /mnt/backup")
    assert "to  revision 3 " in host.run("kvorumutl archive list /share/kvorum")
