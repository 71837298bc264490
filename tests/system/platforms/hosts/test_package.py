"""The package of ``make deb`` on bare Debian 12 and 13, in containers with systemd: ``make test-deb``."""

import re
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from kvorum.config.flag_table import DOCUMENTED
from kvorum.tools.ctl.main import TOOL as KVORUMCTL
from kvorum.tools.utl.main import TOOL as KVORUMUTL
from tests.system.docs.pages import blocks, page
from tests.system.platforms.hosts import build
from tests.system.platforms.hosts.container import Container
from tests.tools.shells import COMPLETED, FILES, SHELLS, typing

SETTINGS = "/etc/kvorum/kvorum.env"
SITE = "/usr/lib/kvorum/lib/python3.*/site-packages"
RUNTIME = "/usr/lib/kvorum-runtime"
BARE = {12: build.bare, 13: build.bare13}
PATIENT = "--dial-timeout=120s --command-timeout=120s"
CTL = f"kvorumctl {PATIENT}"
COLOUR = f"{CTL} get colour --print-value-only"


@pytest.fixture(scope="module", params=BARE, ids="debian{}".format)
def release(request):
    return request.param


@pytest.fixture(scope="module")
def package():
    return build.package()


@pytest.fixture
def boot(tmp_path, release):
    def boot():
        step = BARE[release]
        build.make(step)
        host = stack.enter_context(Container(build.CACHE / step.__name__, tmp_path / "root"))
        host.wait_booted()
        return host

    with ExitStack() as stack:
        yield boot


def unit(host, *names, of="kvorum"):
    return [host.run(f"systemctl show --value -p {name} {of}") for name in names]


def from_manual(word):
    """Return the commands of the installation page that contain a word."""
    (found,) = (block.text for block in blocks(page("docs/operating/install.md")) if word in block.text)
    return found


def download(host, names):
    build.run_online(host.root, f"apt-get update; apt-get install -y {names}")


def start(host):
    """Start a member with changed settings, and write a key. Returns the text of the settings."""
    host.run(f"echo ETCD_NAME=one >>{SETTINGS}; systemctl enable --now kvorum")
    host.run(f"{CTL} put colour green")
    return host.run(f"cat {SETTINGS}")


def unpack(host, package):
    """Put the package's tree into ~ada/kvorum, as a user with a strict umask unpacks the archive."""
    shutil.copy(package, host.root / "srv/kvorum.deb")
    host.run("""
        useradd --create-home ada; cd ~ada; dpkg-deb --extract /srv/kvorum.deb .; mv usr/lib/kvorum .
        chown -R ada: .; chmod -R go= .
    """)


def later_release(package, directory, change="true"):
    """Return a package with a higher version and other default settings."""
    script = f"""
        dpkg-deb --raw-extract "$0" {directory}; cd {directory}
        sed -i '/^Version:/s/$/.1/' DEBIAN/control; echo '# new' >>usr/lib/kvorum/share/kvorum.env
        {change}
        dpkg-deb -Znone --build . {directory}.deb
    """
    subprocess.run(["sh", "-ec", script, package], check=True)
    return f"{directory}.deb"


def test_the_lintian_of_the_release_finds_nothing(boot, package):
    host = boot()
    download(host, "lintian")
    shutil.copy(package, host.root / "srv")
    host.run("runuser -u nobody -- lintian --fail-on=error,warning /srv/*.deb")


def test_an_installation_is_complete_and_starts_nothing(boot, package):
    host = boot()
    assert "Warning" not in host.install(package)
    host.run("! command -v cc gcc pip pip3 python3")
    for name in ("kvorum", "kvorum-grpc-proxy"):
        assert unit(host, "ActiveState", "UnitFileState", of=name) == ["inactive", "disabled"]
    assert host.run(f"id -u kvorum; stat -c '%a %U:%G' {SETTINGS}") == "479\n640 root:kvorum"

    modules = "kvorum.member.process.lifecycle, obstore, pyrage, cryptography.x509, dns.resolver, jwt, yaml"
    imports = host.run(f"runuser -u kvorum -- /usr/lib/kvorum/bin/python3 -vc 'import {modules}'")
    assert set(re.findall(rf"code object from '?{SITE}/\S+\.(pyc?)", imports)) == {"pyc"}
    assert "Build: compiled" in host.run("runuser -u kvorum -- kvorum --version")
    licences = host.run("cat /usr/share/doc/kvorum/copyright")
    host.run("ls $(grep -o '/usr/[^ ,]*[^ ,.]' /usr/share/doc/kvorum/copyright)")
    for name in host.run(f"cd {SITE}; ls -d *.dist-info").split():
        assert re.search(rf"{name}/\S*LICEN| {name.split('-')[0]}: Copyright", licences), name

    start(host)
    assert host.run(f"readlink /proc/{unit(host, 'MainPID')[0]}/exe").startswith(f"{RUNTIME}/releases/")
    host.run(r"printf 'ENDPOINTS=127.0.0.1:2379\nLISTEN=127.0.0.1:3379\n' >/etc/kvorum/grpc-proxy.env")
    assert host.run(f"systemctl start kvorum-grpc-proxy; {COLOUR} --endpoints=127.0.0.1:3379") == "green"
    assert host.run("dpkg --verify kvorum") == ""


def test_man_and_each_shell_find_their_files(boot, package):
    host = boot()
    host.install(package)
    download(host, "man-db bash-completion zsh fish")
    expected = {"kvorum": [*(f"--{flag.name} " for flag in DOCUMENTED), "--members", "--resolver-ttl"]}
    for tool in (KVORUMCTL, KVORUMUTL):
        flags = [f"--{flag.name}" for owner in (tool, *tool.commands) for flag in owner.options()]
        examples = [line for group in tool.examples.values() for one in group for line in one.splitlines()]
        expected[tool.names[0]] = [*flags, *examples, *(command.help for command in tool.commands)]
    for name, texts in expected.items():
        shown = host.run(f"LC_ALL=C.UTF-8 MANWIDTH=200 man {name}")
        assert [text for text in texts if text not in shown] == []

    host.run(f"cd /srv; {FILES}")
    lines = COMPLETED | {"kvorum --config-file=mem": "--config-file=members.txt"}
    for shell in SHELLS:
        setup = ". /usr/share/bash-completion/bash_completion" if shell == "bash" else ""
        assert host.run(f"cd /srv; {typing(shell, setup, lines)}").splitlines() == list(lines.values()), shell


def test_only_the_programs_of_the_user_are_affected_by_the_settings_for_python(boot, package):
    host = boot()
    host.install(package)
    for folder in ("/srv", host.run("/usr/lib/kvorum/bin/python3 -m site --user-site")):
        files = f"{folder}/{{sitecustomize,usercustomize,lmdb,runpy}}.py"
        host.run(f"mkdir -p {folder}; echo 'import os; os._exit(9)' | tee {files}")
    script = f"""
        cd /srv; export PYTHONPATH=/srv PYTHONHOME=/nowhere
        kvorum --data-dir=data >log 2>&1 &
        {CTL} put colour green; {CTL} defrag; {CTL} snapshot save saved.db
        kvorumutl backup --data-dir=data --backup-dir=copy
        {CTL} lock mine printenv PYTHONPATH PYTHONHOME >seen
        ! {CTL} watch colour --rev=1 -- sh -c 'printenv PYTHONPATH PYTHONHOME >>seen; exit 1'
    """
    host.run(script)
    assert host.run("cat /srv/seen").split() == ["/srv", "/nowhere"] * 2


def test_tracing_with_the_libraries_that_the_manual_adds(boot, package):
    host = boot()
    host.install(package)
    download(host, "ca-certificates")
    build.run_online(host.root, f"umask 077; {from_manual('opentelemetry').replace('/opt/', '/usr/lib/')}")
    names = "ETCD_ENABLE_DISTRIBUTED_TRACING=true ETCD_DISTRIBUTED_TRACING_SAMPLING_RATE=1000000"
    host.run(rf"printf '%s\n' {names} >>{SETTINGS}")
    start(host)
    collector = f"""if True:
        import concurrent.futures, grpc, os, queue
        from google import protobuf
        assert protobuf.__file__.startswith("/usr/lib/kvorum/")
        received = queue.Queue()
        export = grpc.unary_unary_rpc_method_handler(lambda request, _: received.put(request) or b"")
        service = "opentelemetry.proto.collector.trace.v1.TraceService"
        handler = grpc.method_handlers_generic_handler(service, dict(Export=export))
        server = grpc.server(concurrent.futures.ThreadPoolExecutor(), [handler])
        server.add_insecure_port("127.0.0.1:4317")
        server.start()
        os.system("{COLOUR}")
        while b"etcdserverpb.KV/" not in received.get(timeout=300):
            pass
    """
    assert "green" in host.run(f"/usr/lib/kvorum/bin/python3 -c '{collector}'")


def test_an_upgrade_leaves_the_running_member_and_its_settings(boot, package, tmp_path):
    host = boot()
    host.run("apt-get install -y needrestart")
    host.install(package)
    settings, before = start(host), unit(host, "MainPID", "ActiveState", "UnitFileState")
    assert "until you restart it" in host.install(later_release(package, tmp_path / "next"))
    host.run("cd /usr/lib/*-linux-gnu; cp -p libc.so.6 upgraded; mv upgraded libc.so.6")
    assert re.search(r"deferred:\n.* kvorum.service", host.run("needrestart -l -r a"))
    assert unit(host, "MainPID", "ActiveState", "UnitFileState") == before
    assert host.run(f"cat {SETTINGS}") == settings
    assert host.run(f"systemctl restart kvorum; {COLOUR}") == "green"


def test_a_move_from_the_archive_as_the_manual_describes_it(boot, package):
    host = boot()
    unpack(host, package)
    host.run("~ada/kvorum/install-service; usermod --uid 480 kvorum")
    settings, before = start(host), unit(host, "MainPID", "UnitFileState")
    host.install(package)
    host.run("apt-get purge -y kvorum")  # the member is not the package's yet
    assert "/systemd/system/kvorum.service runs another installation" in host.install(package)
    assert unit(host, "MainPID", "UnitFileState") == before

    host.run(from_manual("reenable"))
    assert host.run("find /etc/systemd /usr/local /opt -type f -name 'kvorum*'") == ""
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
    host.run(f"apt-get remove -y kvorum; test ! -e /proc/{process}")
    assert host.run("find /usr/lib -name 'kvorum*'") == ""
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
