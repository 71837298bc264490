"""The gRPC proxy leaves a member that has vanished without closing its connections."""

import re

import pytest

from tests.support import peers
from tests.support.process import kvorum
from tests.system.faults.network.links import Host

pytestmark = pytest.mark.slow


def start_proxy(testbed):
    proxy = Host(testbed.network, "proxy")
    proxy.url = "https://proxy:2379"
    flags = (
        "--listen-addr=0.0.0.0:2379",
        "--endpoints=" + ",".join(host.url for host in testbed.hosts),
        *testbed.authority.ctl_flags(testbed.client_pair),
        *testbed.tls_flags("proxy"),
    )
    proxy.machine.start([*kvorum().command, "grpc-proxy", "start", *flags])
    return proxy


def test_writes_and_a_watch_continue_whichever_member_vanishes(testbed):
    etcdctl = peers.program(peers.ETCDCTL_3_7)
    testbed.form()
    proxy, client = start_proxy(testbed), testbed.client.machine

    def write_and_see(value):
        def put():
            return testbed.ctl("put", "watched", value, hosts=[proxy], program=etcdctl).returncode == 0

        testbed.wait(lambda: all(put() for _ in testbed.hosts), "three writes in a row through the proxy")
        testbed.wait(lambda: f'"{value}"' in client.log.read_text(), f"the event of {value}")

    testbed.wait(lambda: testbed.ctl("get", "key", hosts=[proxy], program=etcdctl).stdout, "the proxy")
    flags = f"--endpoints={proxy.url}", *testbed.authority.ctl_flags(testbed.client_pair)
    client.start([etcdctl, *flags, "watch", "watched", "--rev=1", "--write-out=fields"])
    write_and_see("before")
    for host in testbed.hosts:
        testbed.links.isolate(host)
        write_and_see(f"without-{host.name}")
        testbed.links.heal()
        testbed.wait_writable(host)
    versions = [int(version) for version in re.findall(r'"Version" : (\d+)', client.log.read_text())]
    assert len(versions) >= 10
    assert versions == list(range(1, len(versions) + 1))
