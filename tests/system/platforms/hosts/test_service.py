"""``install-service``, and upgrades under a running member, in containers with systemd: ``make test-deb``."""

import shutil

import pytest

from tests.system.platforms.hosts import build
from tests.system.platforms.hosts.container import Container
from tests.system.platforms.hosts.test_package import (
    BARE,
    COLOUR,
    CTL,
    RUNTIME,
    SETTINGS,
    from_manual,
    later_release,
    start,
    unit,
    unpack,
)

INSTALL = "~ada/kvorum/install-service"
ARCHIVE = "/var/lib/kvorum/archive"
STATE = "MainPID", "ActiveState", "UnitFileState"
_BUSY = (
    f"ETCD_SNAPSHOT_COUNT=5 ETCD_SNAPSHOT_CATCHUP_ENTRIES=2 ETCD_ARCHIVE_URL=file://{ARCHIVE}"
    " ETCD_ARCHIVE_SNAPSHOT_INTERVAL=10s"
)
# Nothing in the copy that a running member has of its own modules could replace Python's library.
_OTHER_PYTHON = """
    cd usr/lib/kvorum; find lib -name '*.py' -o -name '*.pyc' -o -name '*.so*' | xargs rm
    for name in bin/*; do rm $name; printf '#!/bin/sh\\necho other\\n' >$name; chmod +x $name; done; cd -
"""
_PEER = f"""
    client=http://127.0.0.1:3379 peer=http://127.0.0.1:3380
    until {CTL} member add two --learner --peer-urls=$peer >/tmp/added; do sleep 1; done
    for number in $(seq 8); do {CTL} put number $number; done  # a lone member keeps its log
    env $(grep ^ETCD_ /tmp/added | tr -d '"') kvorum --data-dir=$(mktemp -d) --listen-peer-urls=$peer \\
        --listen-client-urls=$client --advertise-client-urls=$client >/tmp/two.log 2>&1 &
    until {CTL} --endpoints=$client get number --consistency=s | grep -x 8; do kill -0 $!; sleep 1; done
    grep -i 'applied snapshot' /tmp/two.log
    kill $!; wait $! || true
    {CTL} member remove $({CTL} member list | grep ', two,' | cut -d, -f1)
"""


@pytest.fixture(scope="module")
def package():
    return build.package()


@pytest.fixture(params=BARE, ids="debian{}".format)
def host(request, tmp_path):
    build.make(step := BARE[request.param])
    with Container(build.CACHE / step.__name__, tmp_path / "root") as host:
        host.wait_booted()
        yield host


def start_busy(host):
    """Start a member that keeps a backup and a short log. Returns the state of its unit."""
    host.run(rf"printf '%s\n' {_BUSY} >>{SETTINGS}")
    start(host)
    return unit(host, *STATE)


def use_everything(host):
    """Make the member import its late modules, and start each kind of child process."""
    host.run(f"rm -r {ARCHIVE}/*")
    for command in ("snapshot save /tmp/saved.db", "defrag", "scrub", "user add $RANDOM:lovelace"):
        host.run(f"{CTL} {command}")
    request = r"GET /console/ HTTP/1.1\r\nHost: localhost:2379\r\nConnection: close\r\n\r\n"
    assert "app.js" in host.run(f"exec 3<>/dev/tcp/127.0.0.1/2379; printf '{request}' >&3; cat <&3")
    host.run(_PEER)
    host.run(f"until kvorumutl archive verify --restore file://{ARCHIVE}; do sleep 1; done")
    log = host.run("journalctl -u kvorum -o cat")
    assert [word for word in ("Traceback", "ImportError", "ModuleNotFound") if word in log] == []


def test_the_archive_installs_a_service_with_one_command(host, package):
    unpack(host, package)
    host.run("mkdir ~ada/kvorum/default.etcd")
    assert "only root" in host.run(f"runuser -u ada {INSTALL} || echo")
    name = "kvorum-VERSION-linux-ARCH"
    host.run(f"cd ~ada; mv kvorum {name}; tar -cf /srv/{name}.tar.gz {name}")
    assert "Warning" not in host.run(f"cd /srv; umask 077; {from_manual('install-service')}")
    host.run("rm -r ~ada /srv/*")
    assert unit(host, "ActiveState", "UnitFileState") == ["inactive", "disabled"]
    assert host.run(f"id -u kvorum; stat -c '%a %U:%G' {SETTINGS}") == "479\n640 root:kvorum"
    assert host.run("find /opt/kvorum ! -user root -o -name default.etcd -o ! -type l -perm /022") == ""
    start(host)
    host.run(r"printf 'ENDPOINTS=127.0.0.1:2379\nLISTEN=127.0.0.1:3379\n' >/etc/kvorum/grpc-proxy.env")
    assert host.run(f"systemctl start kvorum-grpc-proxy; {COLOUR} --endpoints=127.0.0.1:3379") == "green"


def test_the_archive_is_not_installed_beside_the_package(host, package):
    unpack(host, package)
    host.install(package)
    assert "the Debian package kvorum is installed" in host.run(f"{INSTALL} || test ! -e /opt/kvorum")


def test_a_member_outlives_upgrades_of_the_archive_to_another_python(host, package):
    unpack(host, package)
    host.run(INSTALL)
    before, settings = start_busy(host), host.run(f"cat {SETTINGS}")
    host.run(f"cd /srv; dpkg-deb --extract kvorum.deb .; {_OTHER_PYTHON}")
    for _ in range(3):
        assert "until you restart it" in host.run("/srv/usr/lib/kvorum/install-service")
    assert host.run("kvorum --version") == "other"
    host.run(INSTALL)
    use_everything(host)
    assert (unit(host, *STATE), host.run(f"cat {SETTINGS}")) == (before, settings)
    assert host.run(f"systemctl restart kvorum; {COLOUR}") == "green"
    host.run(INSTALL)
    assert len(host.run("ls /opt/kvorum/releases").split()) == 2


def test_a_watch_outlives_the_release_of_its_member(host, package):
    unpack(host, package)
    host.run(f"""
        see() {{ until grep $1 /srv/seen; do systemctl is-active watch; kvorumctl put key $1; done; }}
        {INSTALL}; systemctl start kvorum
        systemd-run --unit=watch -p StandardOutput=file:/srv/seen /usr/local/bin/kvorumctl watch key
        see first
        used=$(readlink -f /opt/kvorum/current)
        {INSTALL}; systemctl restart kvorum; {INSTALL}; {INSTALL}
        see later
        test -d $used
    """)


def test_a_member_outlives_upgrades_of_the_package_to_another_python(host, package, tmp_path):
    host.install(package)
    before = start_busy(host)
    other = later_release(package, tmp_path / "other", _OTHER_PYTHON)
    host.install(other)
    host.run("apt-get install -y --reinstall /var/tmp/kvorum.deb")
    assert host.run("kvorum --version") == "other"
    host.install(later_release(package, tmp_path / "next", "sed -i '/^Version:/s/$/.1/' DEBIAN/control"))
    use_everything(host)
    assert unit(host, *STATE) == before
    assert host.run(f"systemctl restart kvorum; {COLOUR}") == "green"
    host.run("dpkg-reconfigure -f noninteractive kvorum")
    assert len(host.run(f"ls {RUNTIME}/releases").split()) == 2


@pytest.mark.parametrize("host", [12], indirect=True)
def test_a_member_outlives_the_upgrade_of_the_last_release_and_the_way_back(host, package):
    build.make(build.last_deb)
    (old,) = build.CACHE.glob("last_deb/*.deb")
    host.install(old)
    before = start_busy(host)
    assert "until you restart it" in host.install(package)
    host.run("apt-get autoremove -y")
    use_everything(host)
    assert unit(host, *STATE) == before
    assert host.run(f"systemctl restart kvorum; {COLOUR}") == "green"

    before = unit(host, *STATE)
    shutil.copy(old, host.root / "srv")
    assert f"still runs from {RUNTIME}" in host.run("apt-get install -y --allow-downgrades /srv/*.deb")
    use_everything(host)
    assert unit(host, *STATE) == before
    assert host.run(f"systemctl restart kvorum; rm -r {RUNTIME}; {COLOUR}") == "green"
    assert host.run("dpkg --verify kvorum") == ""
    assert host.run(f"readlink /proc/{unit(host, 'MainPID')[0]}/exe") == "/usr/bin/python3.11"
