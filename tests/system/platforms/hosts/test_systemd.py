"""The production guide on four Debian hosts with SSH and NFS, and then accidents of that cluster."""

import json
import socket
import ssl
import sys
from contextlib import ExitStack
from functools import partial

import pytest
from h2.connection import H2Connection
from h2.events import DataReceived

from kvorum.client import Client, Tls, prefix
from kvorum.proto.rpc_pb2 import RangeRequest
from tests.support.process import Member, kvorum
from tests.system.deploy.files import DEPLOY, ROOT
from tests.system.docs.guides.reader import follow_on
from tests.system.docs.pages import page
from tests.system.platforms.hosts.build import GATEWAY
from tests.system.platforms.hosts.guest import PATIENCE_SECONDS, Guest, wait_for
from tests.system.platforms.hosts.recorder import recording, retried

GUIDE = "docs/operating/production.md"
ENDPOINTS = [f"https://10.0.0.{number}:2379" for number in (1, 2, 3)]
WITH_ADDRESSES = "create host1,10.0.0.1 host2,10.0.0.2 host3,10.0.0.3"
"""This machine cannot resolve the names of the guests."""
DRILL = "/usr/bin/kvorumutl archive verify --restore"
READY = "curl -sf http://localhost:2381/readyz"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    directory = tmp_path_factory.mktemp("systemd")
    with ExitStack() as stack:
        hosts = [stack.enter_context(Guest(f"host{number}", "host", directory)) for number in (1, 2, 3, 4)]
        hosts[3].write("/etc/exports", "/srv 10.0.0.0/24(rw,no_root_squash,no_subtree_check)\n")
        hosts[3].run("systemctl start nfs-server")
        for host in hosts:
            for path in DEPLOY.glob("monitoring/*.yml"):
                host.write(f"~/kvorum/{path.relative_to(ROOT)}", path.read_text())
        for host in hosts[:3]:
            host.write("/etc/fstab", "host4:/srv /mnt/backup nfs defaults 0 0\n")
            host.run("mkdir /mnt/backup && mount /mnt/backup")
        text = page(GUIDE).replace("create host1 host2 host3", WITH_ADDRESSES)
        follow_on({host.name: host for host in hosts}, GUIDE, text, patience=5)
        yield hosts


@pytest.fixture(scope="module")
def files(hosts, tmp_path_factory):
    """The administrator's certificate."""
    directory = tmp_path_factory.mktemp("root")
    names = {"ca": "ca.crt", "cert": "root.crt", "key": "root.key"}
    for name in names.values():
        (directory / name).write_text(hosts[0].run(f"cat ~/cluster/admin/{name}"))
    return {field: str(directory / name) for field, name in names.items()}


@pytest.fixture
def connect(files):
    return partial(Client, tls=Tls(**files), timeout=60)


def unit(host, name):
    return host.run(f"systemctl show --value -p {name} kvorum")


def voters(connect):
    with connect(ENDPOINTS) as client:
        return {member.name: member.id for member in retried(client.members.list) if not member.is_learner}


def test_the_guide_installs_the_compiled_build_with_its_own_python(hosts):
    assert "Build: compiled" in hosts[0].run("kvorum --version")
    assert hosts[0].run(f"readlink /proc/{unit(hosts[0], 'MainPID')}/exe").startswith("/usr/lib/kvorum")
    assert [unit(host, "NRestarts") for host in hosts[:3]] == ["0"] * 3


def test_prometheus_scrapes_the_members_and_evaluates_the_alerts(hosts):
    host, api = hosts[3], "curl -s http://localhost:9090/api/v1"
    host.run("cp ~/kvorum/deploy/monitoring/*.yml /etc/prometheus && systemctl start prometheus")
    host.until(f"{api}/query -d 'query=sum(etcd_server_has_leader)' | grep '\"3\"'")
    host.until(f"{api}/rules | grep health | grep -v '\"unknown\"'")
    groups = json.loads(host.run(f"{api}/rules"))["data"]["groups"]
    assert {rule["health"] for group in groups for rule in group["rules"]} == {"ok"}
    host.run("systemctl stop prometheus")


def test_the_unit_of_the_grpc_proxy(hosts, tmp_path):
    host, url = hosts[3], f"http://{GATEWAY}:2379"
    with Member(kvorum(), tmp_path / "data", flags=[f"--listen-client-urls={url}"]):
        host.write("/etc/kvorum/grpc-proxy.env", f"ENDPOINTS={url}\n")
        host.run("apt-get install -y ~/kvorum/dist/kvorum_*.deb")
        host.run("systemctl enable --now kvorum-grpc-proxy")
        assert host.run("kvorumctl put colour green") == "OK"
        host.run("systemctl stop kvorum-grpc-proxy && ! systemctl is-failed kvorum-grpc-proxy")


def test_systemd_restarts_a_member_after_a_crash(hosts, connect):
    host, before = hosts[0], voters(connect)
    with recording(connect, ENDPOINTS):
        host.run("systemctl kill -s KILL kvorum")
        wait_for(lambda: (unit(host, "NRestarts"), unit(host, "ActiveState")) == ("1", "active"), "a restart")
    assert voters(connect) == before


def test_a_member_with_a_damaged_database_repairs_itself_in_the_sandbox(hosts, connect):
    host, before = hosts[1], voters(connect)
    with recording(connect, ENDPOINTS):
        host.run("systemctl stop kvorum")
        assert unit(host, "Result") == "success"
        host.run(
            "dd if=/dev/urandom of=/var/lib/kvorum/data/member/snap/db bs=64k count=1 conv=notrunc,nocreat"
        )
        host.run("systemctl start kvorum")
        host.until(READY)
    assert host.run("ls /var/lib/kvorum/data/set-aside")
    assert voters(connect).keys() == before.keys()
    assert unit(host, "NRestarts") == "0"


def test_a_hard_reset_of_all_hosts_and_a_boot_without_a_quorum(hosts, connect):
    first, before = hosts[0], voters(connect)
    with recording(connect, ENDPOINTS, pause=0.01) as recorder:
        recorder.wait_writes(300)
        for host in hosts[:3]:
            host.power_off()
        first.power_on()
        first.until("systemctl is-active multi-user.target && curl -sf http://localhost:2381/livez")
        assert unit(first, "ActiveState") == "activating"
        for host in hosts[1:3]:
            host.power_on()
        for host in hosts[:3]:
            host.until("systemctl is-active kvorum")
    assert voters(connect) == before
    assert [unit(host, "NRestarts") for host in hosts[:3]] == ["0"] * 3
    first.until(f"{DRILL} | grep 'restored revision {max(recorder.revisions.values())} '")


def test_a_shutdown_stops_the_member_before_its_archive_is_unmounted(hosts):
    host = hosts[0]
    host.reboot()
    host.until(READY)
    said = host.run("journalctl -b -1 -o cat -t systemd")
    assert said.index("kvorum.service: Deactivated successfully") < said.index("Unmounting mnt-backup.mount")


def test_a_member_stays_within_memory_max_under_overload(hosts, connect, files):
    """Clients ask for twice as much data as the member may keep in memory, and stop reading."""
    host = hosts[2]
    host.run("systemctl set-property kvorum MemoryMax=200M && systemctl restart kvorum")
    process = unit(host, "MainPID")
    context = ssl.create_default_context(cafile=files["ca"])
    context.load_cert_chain(files["cert"], files["key"])
    with recording(connect, ENDPOINTS) as recorder, connect(ENDPOINTS) as client, ExitStack() as readers:
        for number in range(16):
            retried(partial(client.put, f"big{number}", bytes(500_000)))
        for _ in range(50):
            readers.enter_context(stalled_reader(host, context))
        recorder.wait_writes(20)
        sys.stdout.write(host.run(f"grep -E 'VmHWM|RssAnon' /proc/{process}/status") + "\n")
        assert client.delete(prefix("big")).deleted == 16
    assert unit(host, "MainPID") == process
    assert "oom_kill 0" in host.run("cat /sys/fs/cgroup/system.slice/kvorum.service/memory.events")


def stalled_reader(host, context):
    """Return a connection on which the response to a large range has begun."""
    context.set_alpn_protocols(["h2"])
    plain = socket.create_connection((host.address, 2379), PATIENCE_SECONDS)
    connection, http = context.wrap_socket(plain, server_hostname=host.name), H2Connection()
    request = RangeRequest(key=b"big", range_end=b"bih").SerializeToString()
    target = {
        ":method": "POST",
        ":scheme": "https",
        ":authority": host.name,
        ":path": "/etcdserverpb.KV/Range",
    }
    http.initiate_connection()
    http.send_headers(1, [*target.items(), ("content-type", "application/grpc")])
    http.send_data(1, len(request).to_bytes(5) + request, end_stream=True)
    connection.sendall(http.data_to_send())
    while data := connection.recv(1 << 16):
        if any(isinstance(event, DataReceived) for event in http.receive_data(data)):
            return connection
    raise AssertionError("the member has closed the connection")


def test_systemd_does_not_restart_a_removed_member(hosts, connect):
    host = hosts[2]
    with connect(ENDPOINTS[:2]) as client:
        leaving = voters(connect)[host.name]
        retried(lambda: client.members.remove(leaving) or True)  # refused for 5 s after a peer reconnects
    wait_for(lambda: unit(host, "SubState") == "dead", "the exit")
    host.run("systemctl start kvorum || true")
    assert unit(host, "SubState") in ("dead", "failed")
    assert (unit(host, "NRestarts"), unit(host, "ExecMainStatus")) == ("0", "0")
