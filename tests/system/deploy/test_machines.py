"""Members on machines with IPv6, without it, and with a reduced /proc."""

import sys

import pytest

from tests.support import peers
from tests.support.certificates import Authority
from tests.support.process import etcd37, kvorum

pytestmark = pytest.mark.long

READY = "serving client traffic"
ADVERTISE = "--advertise-client-urls=http://localhost:2379"
WITHOUT_IPV6 = """
import errno, socket, sys
from kvorum.main import main

def refuse(event, arguments):
    if event == "socket.__new__" and arguments[1] == socket.AF_INET6:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

sys.addaudithook(refuse)
sys.exit(main())
"""
"""Kvorum, whose sockets fail as with a kernel without IPv6."""


@pytest.mark.parametrize("program", [kvorum, etcd37])
def test_the_ipv4_wildcard_serves_both_families(network, program, tmp_path):
    machine, authority = network.add("one"), Authority(tmp_path)
    binary, pair = peers.program(*program().command), authority.issue("peer", hosts=["127.0.0.1", "::1"])
    machine.start([
        binary, ADVERTISE, "--listen-client-urls=http://0.0.0.0:2379",
        "--listen-metrics-urls=http://0.0.0.0:2381", "--listen-peer-urls=https://0.0.0.0:2380",
        f"--peer-cert-file={pair.cert}", f"--peer-key-file={pair.key}",
        f"--peer-trusted-ca-file={authority.path}",
    ])  # fmt: skip
    machine.wait_log(READY)
    machine.start([binary, "gateway", "start", "--listen-addr=0.0.0.0:3000"])
    machine.start([binary, "grpc-proxy", "start", "--listen-addr=0.0.0.0:23790"])
    machine.wait_log("ready to proxy")
    machine.wait_log("started gRPC proxy")
    as_peer = "--http1.1", "--insecure", "--cert", pair.cert, "--key", pair.key
    for host in ("127.0.0.1", "[::1]"):
        for port in (2379, 2381, 3000, 23790):
            assert machine.get(f"http://{host}:{port}/health"), (host, port)
        assert machine.get(f"https://{host}:2380/members", *as_peer), "the certificate has this address"
    assert machine.get(f"https://{machine.address}:2380/members", *as_peer) is None
    machine.wait_log(f'"remote-addr":"{machine.address}:')
    assert "::ffff:" not in machine.log.read_text()


def test_an_ipv6_address_may_be_listed_beside_the_wildcard(network):
    machine = network.add("one")
    urls = "http://0.0.0.0:2379,http://[::1]:2379,http://0.0.0.0:3000"
    machine.start([*kvorum().command, ADVERTISE, f"--listen-client-urls={urls}"])
    machine.wait_log(READY)
    for address in ("127.0.0.1:2379", "[::1]:2379", "127.0.0.1:3000", "[::1]:3000"):
        url = f"http://{address}/v2/keys"
        assert machine.get(url, "-H", "Host: rebound.example")
        assert machine.get(url, "-H", "Host: rebound.example", "-H", "Origin: http://rebound.example") is None


@pytest.mark.parametrize(
    "command", [kvorum().command, (sys.executable, "-c", WITHOUT_IPV6)], ids=["disabled", "missing"]
)
def test_wildcards_serve_ipv4_on_a_machine_without_ipv6(network, command):
    machine = network.add("one")
    machine.run("sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6")
    machine.start([*command, ADVERTISE, "--listen-client-urls=http://0.0.0.0:2379,http://[::]:3000"])
    machine.wait_log(READY)
    assert machine.get("http://one:2379/health")
    assert machine.get("http://one:3000/health")


@pytest.mark.parametrize(
    ("files", "has_memory"),
    [
        ("true", False),
        ("mkdir -p self/net; echo '1 (a)' $(seq 50) >self/stat; echo TcpExt: >self/net/netstat", True),
    ],
    ids=["empty", "incomplete"],
)
def test_a_member_runs_with_a_reduced_proc(network, files, has_memory):
    machine = network.add("one")
    machine.run("sh", "-ec", f"mount -t tmpfs none /proc; cd /proc; {files}")
    machine.start(kvorum().command)
    machine.wait_log(READY)
    assert machine.get("http://localhost:2379/v3/kv/put", "-d", '{"key":"aw=="}')
    assert '"blob"' in machine.get("http://localhost:2379/v3/maintenance/snapshot", "-d", "{}")
    metrics = machine.get("http://localhost:2379/metrics")
    assert "\nprocess_cpu_seconds_total " in metrics
    assert ("\nprocess_resident_memory_bytes " in metrics) == has_memory
    assert "process_network_receive_bytes_total" not in metrics
