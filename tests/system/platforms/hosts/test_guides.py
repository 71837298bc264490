"""The guides with the Debian packages that they name, under systemd and with SSH: ``make test-deb``."""

import shutil

import pytest

from tests.system.docs.pages import ROOT, blocks
from tests.system.platforms.hosts.debian_hosts import WITH_SSH, Hosts, prepare, sections

DISCOVERY = "docs/operating/discovery.md"
MONITORING = "docs/operating/monitoring.md"
SETTINGS = "/etc/kvorum/kvorum.env"
INSTALL = "apt-get install -y ~/kvorum/dist/*.deb"
_PACKAGES = f"""{WITH_SSH}
    apt-get install -y etcd-client
    apt-get install -y --download-only nginx haproxy prometheus bind9 cron logrotate
"""


@pytest.fixture(scope="module", params=[12, 13], ids="debian{}".format)
def template(request, tmp_path_factory):
    root = prepare(request.param, tmp_path_factory.mktemp("template") / "root", _PACKAGES)
    shutil.copytree(ROOT / "deploy", root / "root/kvorum/deploy", dirs_exist_ok=True)
    return root


@pytest.fixture
def hosts(tmp_path):
    with Hosts(tmp_path / "hosts") as hosts:
        yield hosts


def test_the_production_cluster_with_prometheus_cron_haproxy_and_nginx(hosts, template):
    first, *_, last = [hosts.add(template) for _ in range(4)]
    last.run("apt-get install -y prometheus")
    hosts.follow("docs/operating/load-balancers.md")  # which begins with the production guide
    assert "timed out) while reading" not in last.run("cat /var/log/nginx/error.log")

    (config,) = blocks(sections(MONITORING)["Configure Prometheus"])
    last.write("/etc/prometheus/prometheus.yml", config.text)
    last.run("cp ~/kvorum/deploy/monitoring/alerts.yml /etc/prometheus")
    assert "rules found" in last.run("promtool check config /etc/prometheus/prometheus.yml")
    last.run("systemctl reload prometheus")
    drill = "/usr/bin/kvorumutl archive verify --restore"
    first.write("/etc/cron.d/drill", f"* * * * * root {drill} >>~/drill 2>&1; echo $? >>~/statuses\n")
    first.run("apt-get install -y cron")
    first.until("test -s ~/statuses")
    assert first.run("head -1 ~/statuses") == "0", first.run("cat ~/drill")
    last.until("curl -s localhost:9090/api/v1/query -d query=etcd_server_has_leader | grep host1:2381")


def test_discovery_with_the_records_of_the_guide_in_bind(hosts, template):
    *members, server = [hosts.add(template) for _ in range(4)]
    parts = sections(DISCOVERY)
    (records,) = blocks(parts["DNS discovery"])
    zone = "$TTL 300\n@ SOA host4 root 1 300 300 300 300\n@ NS host4\n"
    zone += "".join(f"host{number} A 10.0.0.{number}\n" for number in range(1, 5))
    server.run("systemctl mask named && apt-get install -y bind9")
    server.write(
        "/etc/bind/named.conf.options",
        'options { directory "/var/cache/bind"; recursion no; dnssec-validation no; };',
    )
    server.write("/etc/bind/named.conf.local", 'zone "example.com" { type primary; file "/etc/bind/zone"; };')
    server.write("/etc/bind/zone", zone + records.text)
    server.run("systemctl unmask named && systemctl start named")
    for host in members:
        host.write("/etc/resolv.conf", "nameserver 10.0.0.4\n")
        host.run(INSTALL)
        settings = (
            "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\nETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380\n"
            f"ETCD_ADVERTISE_CLIENT_URLS=http://{host.name}:2379\n"
            f"ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{host.name}:2380\nETCD_DISCOVERY_SRV=example.com\n"
        )
        host.write(SETTINGS, settings)
        host.run("systemctl start --no-block kvorum")
    for host in members:
        host.run("systemctl start kvorum")
    assert members[0].run("kvorumctl --discovery-srv example.com member list").count(", started, ") == 3

    hosts.follow(DISCOVERY, parts["After the first start"])
    for host in members:
        host.run("systemctl stop kvorum")
    members[0].run("rm -r /var/lib/kvorum/data && ! systemctl start kvorum")


@pytest.mark.parametrize("method", ["create", "nocreate", "copytruncate"])
def test_logrotate_needs_to_send_no_signal_for_the_audit_log(hosts, template, method):
    host, log = hosts.add(template), "/var/lib/kvorum/audit.log"
    host.run(f"{INSTALL} logrotate && echo ETCD_AUDIT_LOG={log} >>{SETTINGS} && systemctl start kvorum")
    host.write("/etc/logrotate.d/kvorum", f"{log} {{\nrotate 1\n{method}\n}}\n")
    host.until(f"etcdctl put earlier value && grep earlier {log}")
    host.run("logrotate --force /etc/logrotate.d/kvorum")
    host.until(f"etcdctl put later value && grep later {log}")
    assert "earlier" in host.run(f"cat {log}.1")
    assert host.run(f"cat {log}").startswith("{")
    assert "later" in host.run("kvorumctl audit")
