"""The package of ``make deb`` on a bare Debian with systemd and without a network: ``make test-deb``."""

import re
import subprocess
from contextlib import ExitStack

import pytest

from tests.system.deploy.files import ROOT
from tests.system.docs.pages import blocks, page
from tests.system.hosts import build
from tests.system.hosts.container import Container

SETTINGS = "/etc/kvorum/kvorum.env"
SITE = "/usr/lib/kvorum/lib/python3.11/site-packages"
PATIENT = "--dial-timeout=120s --command-timeout=120s"
CTL = f"kvorumctl {PATIENT}"
COLOUR = f"{CTL} get colour --print-value-only"


@pytest.fixture(scope="module")
def package():
    (found,) = ROOT.glob("dist/kvorum_*.deb")
    return found


@pytest.fixture
def boot(tmp_path):
    def boot(step=build.bare):
        build.make(step)
        host = stack.enter_context(Container(build.CACHE / step.__name__, tmp_path / "root"))
        host.wait_booted()
        return host

    with ExitStack() as stack:
        yield boot


def unit(host, *names, of="kvorum"):
    return [host.run(f"systemctl show --value -p {name} {of}") for name in names]


def start(host):
    """Start a member with changed settings, and write a key. Returns the text of the settings."""
    host.run(f"echo ETCD_NAME=one >>{SETTINGS}; systemctl enable --now kvorum")
    host.run(f"PATH=/opt/kvorum/bin:$PATH; {CTL} put colour green")
    return host.run(f"cat {SETTINGS}")


def later_release(package, directory, change="true"):
    """Return a package with a higher version and other default settings."""
    script = f"""
        dpkg-deb --raw-extract "$0" {directory}; cd {directory}
        sed -i '/^Version:/s/$/.1/' DEBIAN/control; echo '# new' >>usr/share/kvorum/kvorum.env
        {change}
        dpkg-deb -Znone --build . {directory}.deb
    """
    subprocess.run(["sh", "-ec", script, package], check=True)
    return f"{directory}.deb"


def test_lintian_finds_nothing(package):
    subprocess.run(["lintian", "--fail-on=error,warning", package], check=True)


def test_an_installation_is_complete_and_starts_nothing(boot, package):
    host = boot()
    assert "Warning" not in host.install(package)
    host.run("! command -v cc gcc pip pip3")
    for name in ("kvorum", "kvorum-grpc-proxy"):
        assert unit(host, "ActiveState", "UnitFileState", of=name) == ["inactive", "disabled"]
    assert host.run(f"id -u kvorum; stat -c '%a %U:%G' {SETTINGS}") == "479\n640 root:kvorum"

    modules = "kvorum.member.process.lifecycle, obstore, pyrage, cryptography.x509, dns.resolver, jwt, yaml"
    imports = host.run(f"runuser -u kvorum -- /usr/lib/kvorum/bin/python3 -vc 'import {modules}'")
    assert set(re.findall(rf"code object from '?{SITE}/\S+\.(pyc?)", imports)) == {"pyc"}
    assert "Build: compiled" in host.run("runuser -u kvorum -- kvorum --version")
    licences = host.run("cat /usr/share/doc/kvorum/copyright")
    for name in host.run(f"cd {SITE}; ls -d *.dist-info").split():
        assert re.search(rf"{name}/\S*LICEN| {name.split('-')[0]}: Copyright", licences), name
    for tool in ("kvorumctl", "kvorumutl"):
        complete = f"COMP_WORDS=({tool} snaps); COMP_CWORD=1; _{tool}; echo $COMPREPLY"
        assert host.run(f". /usr/share/bash-completion/completions/{tool}; {complete}") == "snapshot"

    start(host)
    assert host.run(f"readlink /proc/{unit(host, 'MainPID')[0]}/exe") == "/usr/bin/python3.11"
    host.run(r"printf 'ENDPOINTS=127.0.0.1:2379\nLISTEN=127.0.0.1:3379\n' >/etc/kvorum/grpc-proxy.env")
    assert host.run(f"systemctl start kvorum-grpc-proxy; {COLOUR} --endpoints=127.0.0.1:3379") == "green"
    assert host.run("dpkg --verify kvorum") == ""


def test_an_upgrade_leaves_the_running_member_and_its_settings(boot, package, tmp_path):
    """No module of the next release can be imported, so the member and its children must use their own."""
    host = boot()
    host.run("apt-get install -y etcd-client needrestart")
    host.install(package)
    settings, before = start(host), unit(host, "MainPID", "ActiveState", "UnitFileState")
    spoil = f"for file in $(find .{SITE} -type f); do echo 'raise SystemExit(1)' >$file; done"
    assert "until you restart it" in host.install(later_release(package, tmp_path / "spoiled", spoil))
    for command in ("snapshot save /tmp/saved.db", "defrag", "user add ada:lovelace"):
        host.run(f"etcdctl {PATIENT} {command}")
    assert re.search(r"deferred:\n.* kvorum.service", host.run("needrestart -l -r a"))
    host.install(later_release(package, tmp_path / "next", "sed -i '/^Version:/s/$/.1/' DEBIAN/control"))
    assert unit(host, "MainPID", "ActiveState", "UnitFileState") == before
    assert host.run(f"cat {SETTINGS}") == settings
    assert host.run(f"systemctl restart kvorum; {COLOUR}") == "green"


def test_a_move_from_make_install_as_the_manual_describes_it(boot, package):
    host = boot(build.installed)
    move, setup = (block.text for block in blocks(page("docs/operating/install.md")))
    host.run(f"cd ~/kvorum; {setup}\nusermod --uid 480 kvorum")
    settings, before = start(host), unit(host, "MainPID", "UnitFileState")
    host.install(package)
    host.run("apt-get purge -y kvorum")  # the member is not the package's yet
    assert "/etc/systemd/system/kvorum.service runs another installation" in host.install(package)
    assert unit(host, "MainPID", "UnitFileState") == before

    host.run(move)
    assert "/usr/bin/kvorum" in host.run(f"cat /proc/{unit(host, 'MainPID')[0]}/cmdline")
    host.run("test -e /etc/systemd/system/multi-user.target.wants/kvorum.service")
    assert host.run(f"{COLOUR}; id -u kvorum; cat {SETTINGS}") == f"green\n480\n{settings}"
    assert "Warning" not in host.run("dpkg-reconfigure -f noninteractive kvorum")


def test_a_removal_stops_the_member_and_a_purge_keeps_its_data_and_keys(boot, package):
    host = boot()
    host.install(package)
    start(host)
    host.run("cd /etc/kvorum/tls; kvorumutl cert create localhost")
    (process,) = unit(host, "MainPID")
    host.run(f"apt-get remove -y kvorum; test ! -e /proc/{process}; test ! -e /usr/lib/kvorum")
    listing = "id kvorum; find /etc/kvorum /var/lib/kvorum -type f -printf '%u %m ' -exec cksum {} ';'"
    before = host.run(listing)
    host.run("apt-get purge -y kvorum")
    assert host.run("find /etc/systemd /usr -name '*kvorum*'") == ""
    host.install(package)
    assert host.run(listing) == before
    assert unit(host, "ActiveState", "UnitFileState") == ["inactive", "disabled"]
    assert host.run(f"systemctl start kvorum; {COLOUR}") == "green"


def test_beside_the_etcd_and_protobuf_of_debian_and_another_user_with_the_same_id(boot, package):
    host = boot()
    host.run("apt-get install -y etcd-server etcd-client python3-protobuf; useradd --system --uid 479 other")
    host.run(f"systemctl start etcd; etcdctl {PATIENT} put colour red")
    before = unit(host, "MainPID", of="etcd")
    assert "479 is taken" in host.install(package)
    client, peer = "http://127.0.0.1:3379", "http://127.0.0.1:3380"
    urls = (
        f"ETCD_{{LISTEN,ADVERTISE}}_CLIENT_URLS={client} ETCD_{{LISTEN,INITIAL_ADVERTISE}}_PEER_URLS={peer}"
    )
    host.run(rf"printf '%s\n' {urls} >>{SETTINGS}; systemctl start kvorum")
    for command in ("put colour green", "snapshot save /tmp/saved.db"):
        host.run(f"etcdctl {PATIENT} --endpoints={client} {command}")
    assert host.run(f"{COLOUR}; {COLOUR} --endpoints={client}") == "red\ngreen"
    host.run("apt-get purge -y kvorum")
    assert unit(host, "MainPID", of="etcd") == before
